"""Notices that the code of a warm process has changed on disk, and starts the process anew."""

import contextlib
import importlib.util
import os
import sys
import sysconfig
import time
from importlib.machinery import ExtensionFileLoader, ModuleSpec, SourceFileLoader
from types import CodeType, ModuleType
from typing import NoReturn

# Checking installed packages takes at most the inverse of this share of the time, since they have thousands of files.
REST_FACTOR = 50
# The variable that names the descriptor of the job with which a restarted process begins.
HANDOVER = "_RIFTMESH_NEXT_JOB"

Stamp = tuple[int, int, int, int] | None


def _stamp(path: str) -> Stamp:
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns


def _has_outdated_cache(source: str) -> bool:
    """Python goes by size and whole seconds, so it takes the old bytecode after a quick edit of one character."""
    try:
        cache = importlib.util.cache_from_source(source)
        if 0 < os.stat(source).st_mtime_ns - os.stat(cache).st_mtime_ns < 10**9:
            with contextlib.suppress(OSError):
                os.unlink(cache)
            return os.path.exists(cache)
    except FileNotFoundError:
        pass
    return False


class Outdated(BaseException):
    """The job needs a new process."""


class Sources:
    """The files of all modules that this process imports, except the standard library's, as they were when read."""

    def __init__(self) -> None:
        self._environment, self._folder = dict(os.environ), os.getcwd()
        self._standard = sysconfig.get_path("stdlib") + os.sep
        self._own: dict[str, Stamp] = {}
        self._installed: dict[str, Stamp] = {}
        self._modules, self._rests_until = 0, 0.0
        self._sent = os.path.join(self._folder, "input", "")
        # The digest of the folder that the jobs of this process have come with, once there has been one job.
        self._project: tuple[str | None] | None = None
        self._watch_loaders()

    def enter_project(self, digest: str | None) -> None:
        """Lets the job import from the folder that it has come with, and work in it."""
        if self._project is None:
            self._project = (digest,)
            if digest:
                sys.path.insert(0, os.path.dirname(self._sent))
        elif self._project != (digest,):
            raise Outdated
        if digest:
            os.chdir(self._sent)

    def _watch_loaders(self) -> None:
        """A file is noted before it is read, because it may be edited while the job that has imported it runs."""
        get_code, create_module = SourceFileLoader.get_code, ExtensionFileLoader.create_module

        def get_noted_code(loader: SourceFileLoader, fullname: str) -> CodeType | None:
            if self._note(loader.path) and _has_outdated_cache(loader.path):
                return loader.source_to_code(loader.get_data(loader.path), loader.path)
            return get_code(loader, fullname)

        def create_noted_module(loader: ExtensionFileLoader, spec: ModuleSpec) -> ModuleType:
            self._note(loader.path)
            return create_module(loader, spec)

        SourceFileLoader.get_code = get_noted_code  # type: ignore[assignment, method-assign]
        ExtensionFileLoader.create_module = create_noted_module  # type: ignore[assignment, method-assign]

    def _note(self, path: str) -> bool:
        path = os.path.abspath(path)
        is_installed = "-packages" + os.sep in path
        if path.startswith(self._standard) and not is_installed:
            return False
        # Each job gets new copies of these files, for which the digest stands.
        if self._project and self._project[0] and path.startswith(self._sent):
            return False
        stamps = self._installed if is_installed else self._own
        if path not in stamps and (stamp := _stamp(path)):
            stamps[path] = stamp
        return True

    def note_modules(self) -> None:
        """Adds the modules that have come through other loaders, such as those in archives."""
        if len(sys.modules) != self._modules:
            self._modules = len(sys.modules)
            for module in list(sys.modules.values()):
                # Reading an attribute in the usual way would load a lazy module.
                spec = object.__getattribute__(module, "__dict__").get("__spec__") if _is_module(module) else None
                if isinstance(spec, ModuleSpec) and spec.has_location and spec.origin:
                    self._note(getattr(spec.loader, "archive", spec.origin))

    def forget_deleted(self) -> None:
        """Leaves out the files that libraries make only to import them."""
        self._own = {path: stamp for path, stamp in self._own.items() if os.path.exists(path)}

    def have_changed(self) -> bool:
        if _any_differs(self._own):
            return True
        if time.monotonic() < self._rests_until:
            return False
        began = time.thread_time()
        differs = _any_differs(self._installed)
        self._rests_until = time.monotonic() + (time.thread_time() - began) * REST_FACTOR
        return differs

    def restart(self, job: bytes) -> NoReturn:
        """Leaves the job to a new process. That keeps this one's id and channel, so the node notices nothing."""
        import multiprocessing
        import tempfile

        for child in multiprocessing.active_children():
            child.kill()
            child.join()
        os.chdir(self._folder)
        with tempfile.TemporaryFile() as file:
            file.write(job)
            file.seek(0)
            os.set_inheritable(file.fileno(), True)
            environment = self._environment | {HANDOVER: str(file.fileno())}
            os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], environment)


def handed_over() -> list[bytes]:
    """Returns the job that the process before this one has left, if any."""
    if HANDOVER not in os.environ:
        return []
    with open(int(os.environ.pop(HANDOVER)), "rb") as file:
        return [file.read()]


def _is_module(module: object) -> bool:
    return issubclass(type(module), ModuleType)


def _any_differs(stamps: dict[str, Stamp]) -> bool:
    return any(_stamp(path) != stamp for path, stamp in stamps.copy().items())
