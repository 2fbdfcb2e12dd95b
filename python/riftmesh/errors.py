"""The errors that a client raises."""


class RiftmeshError(Exception):
    """The base of this package's errors."""


class Unavailable(RiftmeshError, ConnectionError):
    """No voter has answered in time. A submission may have happened, and is safe to repeat under its name."""


class Refused(RiftmeshError):
    """The cluster has refused a request, with the HTTP status `status`."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class InTheWay(RiftmeshError, FileExistsError):
    """`fetch` has found a file with other contents where one of the job's belongs."""


class TaskError(RiftmeshError):
    """A job has failed for good. `traceback` is the end of its error on the worker."""

    def __init__(self, job: str, traceback: str) -> None:
        super().__init__(job, traceback)
        self.job = job
        self.traceback = traceback

    def __str__(self) -> str:
        separator = "\n" if "\n" in self.traceback.strip() else " "
        return f"{self.job} has failed:{separator}{self.traceback.rstrip()}"
