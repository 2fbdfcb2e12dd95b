"""Background threads that exist only while they have work."""

import sys
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")

THREAD_NAME = "riftmesh"


def is_background() -> bool:
    """True in this package's own threads. They run callbacks, which must not wait for what only they can do."""
    return threading.current_thread().name == THREAD_NAME


class Crew:
    """Does work in order, on up to `size` threads.

    Unlike a ThreadPoolExecutor it needs no shutdown, and still takes work after the main thread has ended.
    """

    def __init__(self, size: int, *, delays_exit: bool = False) -> None:
        self._room, self._is_daemon = size, not delays_exit
        # The garbage collector may close a generator that adds work, in a thread that is just doing the same.
        self._lock = threading.RLock()
        self._waiting = deque[Callable[[], object]]()

    def backlog(self) -> int:
        return len(self._waiting)

    def add(self, work: Callable[[], object], *, first: bool = False) -> None:
        with self._lock:
            (self._waiting.appendleft if first else self._waiting.append)(work)
            if self._room <= 0 or sys.is_finalizing():
                return
            self._room -= 1
            thread = threading.Thread(target=self._run, name=THREAD_NAME, daemon=self._is_daemon)
        try:
            thread.start()
        except RuntimeError as error:
            # Python 3.12.0 to 3.12.2 start no thread while a program waits for its last calls.
            if "interpreter shutdown" in str(error):
                return self._run()
            with self._lock:
                self._room += 1
            raise

    def submit(self, function: Callable[..., T], *arguments: object) -> Future[T]:
        future = Future[T]()

        def work() -> None:
            try:
                future.set_result(function(*arguments))
            except BaseException as error:
                future.set_exception(error)

        self.add(work)
        return future

    def _run(self) -> None:
        while True:
            with self._lock:
                if not self._waiting:
                    self._room += 1
                    return
                work = self._waiting.popleft()
            try:
                work()
            except BaseException:
                # The work behind it must still be done.
                sys.excepthook(*sys.exc_info())
