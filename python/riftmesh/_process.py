"""What a forked child must not share with its parent."""

import os
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class PerProcess(Generic[T]):
    """A value that each process makes for itself.

    A forked child has its parent's sockets, its locks as they were held, and none of its other threads. The process id
    decides, because servers that fork from C run no hooks of `os.register_at_fork`.
    """

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._values: dict[int, T] = {}

    def get(self) -> T:
        process = os.getpid()
        if process not in self._values:
            # Of two threads that come first, both get the same value.
            self._values.setdefault(process, self._make())
            # An ancestor's id may be given to a descendant.
            self._values = {process: self._values[process]}
        return self._values[process]
