"""Runs the ComputeModule classes of cl_ml_tools unchanged, and shows jobs as that library's records."""

from pathlib import Path, PurePosixPath
from typing import Any

from .job import Remote
from .worker import Fatal, current_job, task


def _inside(folder: Path, name: str, is_input: bool) -> str:
    """A path of the old shared disk keeps only its last part, and so does an input that was sent under that."""
    path = PurePosixPath(name)
    if ".." in path.parts:
        raise Fatal(f"the path {name!r} leaves the job's folder")
    is_flat = path.is_absolute() or (is_input and not (folder / path).exists())
    inside = folder / (path.name if is_flat else path)
    inside.parent.mkdir(parents=True, exist_ok=True)
    return str(inside)


def register(module: Any) -> None:
    """Offers an instance of a ComputeModule under its `task_type`."""
    from cl_ml_tools.common.schemas import Job

    @task(module.task_type)
    async def run(**given: Any) -> Any:
        job = current_job()
        for key, folder in (("input_paths", job.input), ("output_paths", job.output)):
            names = given.get(key, [])
            given[key] = [_inside(folder, name, folder == job.input) for name in names]
            if len(set(given[key])) < len(set(names)):
                raise Fatal(f"two of the {key} have the same file name; give them relative paths")
        try:
            params = module.get_schema()(**given)
        except ValueError as error:
            raise Fatal(str(error)) from None
        old = Job(job_id=job.id, task_type=module.task_type, params=given, status="processing")
        outcome = await module.execute(old, params, job.progress)
        if outcome.get("status") != "ok":
            raise RuntimeError(outcome.get("error", "the task has failed"))
        return outcome.get("task_output")


def record(job: Remote) -> dict[str, Any]:
    """Returns a job with the fields and the four states of the old record."""
    info = job.info()
    same = ("params", "status", "progress", "created_at", "started_at", "completed_at")
    output = job._value(info)
    return {
        "job_id": str(job),
        "task_type": info["task"],
        **{field: info[field] for field in (*same, "retry_count", "max_retries", "priority")},
        "task_output": output,
        "output": output,
        "error_message": info["error"],
        "created_by": info["tenant"] or None,
    }
