"""The worker's side of the task `python`. Functions travel as pickles, so both sides must trust each other."""

import binascii
import contextlib
import functools
import os
import pickle
import sys
import traceback
from collections.abc import Callable
from typing import Any

from . import _pickles
from ._json import Encoded
from ._sources import Sources
from .worker import Failure, Fatal, RunningJob, Stopping, current_job, is_stopping

VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"
# The package of the last release sends a large call as this file.
CALL_FILE = "call.pickle"
# The output of a call that has raised.
EXCEPTION_FILE = "exception.pickle"


def name_of(function: object) -> str:
    while isinstance(function, functools.partial):
        function = function.func
    if type(function).__name__ == "BatchedCalls" and (calls := getattr(function, "items", None)):
        # That is how joblib wraps its users' functions.
        return name_of(calls[0][0])
    return str(getattr(function, "__name__", type(function).__name__))


def _results_of(job: RunningJob, futures: list[Any]) -> Callable[[int], Any]:
    """A future is the position of its source in `input_from` with its index there, or else the pickle of its result."""
    sources = functools.cache(lambda position: dict(job._results(job.input_from[position])))

    def result(number: int) -> Any:
        place = futures[number]
        if isinstance(place, list):
            return _pickles.loads(sources(place[0])[place[1]]()["returned"])
        return _pickles.load(place, lambda: job.input)

    return result


def run(
    sources: Sources,
    /,
    python: str,
    call: Any = None,
    mapped: Any = None,
    futures: list[Any] | None = None,
    folder: str | None = None,
) -> Encoded:
    """Runs `call`, which is a function with its arguments, or else the rows of arguments for the function `mapped`."""
    if python != VERSION:
        raise Fatal(f"the function is from Python {python}, and this worker runs Python {VERSION}")
    job, process = current_job(), os.getpid()
    sources.enter_project(folder)
    if futures:
        _pickles.result_of.set(_results_of(job, futures))
    try:
        if call is None:
            loaded = pickle.loads((job.input / CALL_FILE).read_bytes())
        else:
            loaded = _pickles.load(call, lambda: job.input)
        function = loaded[0] if mapped is None else _pickles.load(mapped, lambda: job.input)
    except (ImportError, AttributeError) as error:
        cure = "install its module and cloudpickle on both sides, or send it with `executor(folder=...)`"
        raise Fatal(f"cannot load the function: {error}; {cure}") from error
    except (Exception, SystemExit) as error:
        raise Fatal(f"cannot unpickle the call: {error!r}") from error
    try:
        value = function(*loaded[1], **loaded[2]) if mapped is None else [function(*row) for row in loaded]
        return Encoded(b'{"returned":"%s"}' % binascii.b2a_base64(_pickles.dumps(value), newline=False))
    except BaseException as error:
        if isinstance(error, Stopping) or is_stopping() or os.getpid() != process:
            raise
        # The caller gets the traceback even of an exception that has no pickle.
        with contextlib.suppress(Exception):
            (job.output / EXCEPTION_FILE).write_bytes(_pickles.dumps(error))
        text = traceback.format_exc()
        # Lists of jobs show an error's last line.
        cause = traceback.format_exception_only(error)[-1 if isinstance(error, SyntaxError) else 0].splitlines()[0]
        raise Failure(f"{text}{name_of(function)} raised {cause:.120}") from None
