"""python -m riftmesh [--list] SOURCE...

The command of a [task.NAME] table. A SOURCE is a file or a module with @task functions, or MODULE:CLASS for a
ComputeModule of cl_ml_tools. The task `python` needs none. --list prints the tasks' names.
"""

import functools
import importlib
import importlib.util
import io
import os
import sys
from pathlib import Path

from ._sources import Sources
from .worker import PYTHON_TASK, TASKS, serve


def load(source: str) -> None:
    """Imports a source, which registers its tasks."""
    if not source.endswith(".py"):
        name, _, member = source.partition(":")
        module = importlib.import_module(name)
        if member:
            from . import cl

            cl.register(getattr(module, member)())
        return
    path = Path(source).resolve()
    # A process pool imports the file again by its own name, but that name must not hide another module.
    is_free = path.stem.isidentifier() and path.stem not in sys.modules
    if is_free and (other := importlib.util.find_spec(path.stem)) and other.origin:
        is_free = Path(other.origin).resolve() == path
    sys.path.insert(0 if is_free else len(sys.path), str(path.parent))
    spec = importlib.util.spec_from_file_location(path.stem if is_free else f"riftmesh_task_{path.stem}", path)
    assert spec is not None and spec.loader is not None
    sys.modules[spec.name] = module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)


def main(arguments: list[str]) -> str | None:
    """Returns the reason for a failure."""
    name = os.environ.get("RIFTMESH_TASK")
    if name is None and "--list" not in arguments:
        return __doc__
    # `job logs --follow` should show each line when it is printed.
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    sources = Sources()
    for source in arguments:
        if source != "--list":
            load(source)
    if name is None or "--list" in arguments:
        print("\ntasks:", *TASKS)
        return None
    function = TASKS.get(name)
    if function is None and name == PYTHON_TASK:
        from . import functions

        function = functools.partial(functions.run, sources)
    if function is None:
        return f"there is no @task({name!r}) in {' '.join(arguments)}; there are: {', '.join(TASKS) or 'none'}"
    serve(function, sources)
    return None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
