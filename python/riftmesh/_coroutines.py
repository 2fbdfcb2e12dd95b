"""Runs `async` tasks. It is apart from the worker, because importing asyncio would double the start of the others."""

import asyncio
import contextvars
import types
from collections.abc import Coroutine, Generator
from typing import Any

from . import worker
from .worker import Stopping, is_stopping

# Locks and connections belong to the loop that first uses them, so all jobs of a process share one.
_runner = asyncio.Runner()


class _StoppingCoroutine(Stopping, asyncio.CancelledError):
    """A stop that arrives at an `await`, where libraries expect a cancellation."""


@types.coroutine
def _stoppable(coroutine: Coroutine[Any, Any, Any]) -> Generator[Any, Any, Any]:
    """Runs a coroutine, and hands it the cancellation that a stop causes as `Stopping`."""
    thrown: BaseException | None = None
    while True:
        try:
            waited = coroutine.send(None) if thrown is None else coroutine.throw(thrown)
        except StopIteration as end:
            return end.value
        try:
            thrown = yield waited
        except BaseException as error:
            thrown = _StoppingCoroutine() if isinstance(error, asyncio.CancelledError) and is_stopping() else error


async def _await(coroutine: Coroutine[Any, Any, Any]) -> Any:
    if own := asyncio.current_task():
        worker.awaited = own, coroutine
    try:
        return await _stoppable(coroutine)
    finally:
        worker.awaited = None


def run(coroutine: Coroutine[Any, Any, Any]) -> Any:
    try:
        return _runner.run(_await(coroutine), context=contextvars.copy_context())
    except asyncio.CancelledError:
        if is_stopping():
            raise Stopping from None
        raise
