"""The options of a submission."""

import math
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from fractions import Fraction
from typing import Any, TypedDict

from .job import Remote

# Text such as "45m", or seconds.
Time = str | float | timedelta
# A job, an array or a member, or its id. With a name, only that file of its output is taken.
Source = Remote | str | tuple[Remote | str, str]


class Options(TypedDict, total=False):
    """What `submit` and `map` take beside the work. The names are those of `riftmesh job submit`."""

    name: str
    after: Remote | str | Iterable[Remote | str]
    # The jobs whose results and output files it gets. The keys of a dict are subfolders of the input folder.
    input_from: Remote | str | Iterable[Source] | Mapping[str, Source | list[Source]]
    priority: int
    slots: int
    # Text such as "6GB", or MiB.
    memory: str | int
    device: str
    gpus: int
    gpu_memory_mib: int
    node: str
    labels: Sequence[str]
    tenant: str
    time_limit: Time
    attempts: int
    backoff: Time
    backoff_max: Time
    delay: Time
    every: Time
    keep: Time
    gives_way: bool


def submission(options: Options) -> dict[str, Any]:
    """Returns the fields of `POST /v1/tasks` for these options."""
    text: dict[str, Any] = dict(options)
    for key in ("time_limit", "backoff", "backoff_max", "delay", "every", "keep"):
        if text.get(key) is not None:
            text[key] = _duration(text[key])
    if (memory := text.pop("memory", None)) is not None:
        text["memory_mib"] = _mebibytes(memory)
    after = _listed(text.get("after"))
    text["after"] = [id for job in after for id in (job._as_dependencies() if isinstance(job, Remote) else [job])]
    text["labels"] = _listed(text.get("labels"))
    text["input_from"] = list(_inputs(text.get("input_from")))
    return text


def _duration(time: Time) -> str:
    seconds = time.total_seconds() if isinstance(time, timedelta) else time
    return seconds if isinstance(seconds, str) else f"{round(seconds * 1000)}ms"


def _mebibytes(size: str | int) -> int:
    """`cluster/base/src/size.rs` has the same rules."""
    found = re.fullmatch(r"(\d+\.?\d*|\.\d+) *(b|([kmgtpe])(i?)b?)?", str(size).strip().lower(), re.ASCII)
    if found is None:
        raise ValueError(f"memory={size!r}: expected a number of MiB, or a size such as 512MiB or 1.5GB")
    number, unit, prefix, is_binary = found.groups()
    factor = (1024 if is_binary else 1000) ** ("kmgtpe".index(prefix) + 1) if prefix else 1 if unit else 1 << 20
    return math.ceil(Fraction(number) * factor / (1 << 20))


def _listed(given: Any) -> list[Any]:
    """A name and an array can be iterated too, but mean one thing."""
    return [given] if isinstance(given, str | Remote) else list(given or ())


def _inputs(given: Any) -> Iterator[dict[str, Any]]:
    for into, sources in given.items() if isinstance(given, Mapping) else [(None, given)]:
        for source in [sources] if into is not None and isinstance(sources, tuple) else _listed(sources):
            job, name = source if isinstance(source, tuple) else (source, None)
            if isinstance(job, Remote):
                id, index = job._as_source()
            elif found := re.fullmatch(r"(j?\d+)(?:\.(\d+))?", str(job)):
                id, index = found[1], int(found[2]) if found[2] else None
            else:
                raise ValueError(f"`input_from` takes jobs, arrays, members and ids such as j42.7, and not {job!r}")
            # A voter of the last release refuses fields that it does not know, even if they are null.
            fields = {"job": id, "index": index, "name": name, "into": into}
            yield {key: value for key, value in fields.items() if value is not None}
