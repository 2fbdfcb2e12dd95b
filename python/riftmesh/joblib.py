"""A joblib backend, with which scikit-learn runs on a cluster unchanged.

with joblib.parallel_config(backend=ClusterBackend(cluster), n_jobs=-1):
    search.fit(X, y)
"""

from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, Unpack

from joblib.parallel import AutoBatchingMixin, ParallelBackendBase, SequentialBackend

from ._options import Options
from ._uploads import PathLike
from .cluster import Cluster
from .executor import FunctionExecutor
from .worker import PYTHON_TASK


class ClusterBackend(AutoBatchingMixin, ParallelBackendBase):  # type: ignore[misc]
    """Sends joblib's batches to the task `python`."""

    supports_retrieve_callback = True
    # Whoever names this backend and no number wants the cluster.
    default_n_jobs = -1

    def __init__(
        self,
        cluster: Cluster | None = None,
        *,
        folder: PathLike | None = None,
        logs: bool | None = None,
        **options: Unpack[Options],
    ) -> None:
        super().__init__()
        self._cluster = cluster or Cluster()
        self._executor = FunctionExecutor(self._cluster, options, folder, logs)

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 in Parallel has no meaning")
        if n_jobs is not None and n_jobs > 0:
            return n_jobs
        # With one job joblib runs everything here, which only `n_jobs=1` asks for.
        return max(2, self._cluster.offers().get(PYTHON_TASK, 0))

    def configure(self, n_jobs: int | None = 1, parallel: Any = None, **settings: Any) -> int:
        if settings.get("initializer"):
            raise ValueError("a cluster's processes are shared, so they take no `initializer`; set up in the function")
        self.parallel = parallel
        return self.effective_n_jobs(n_jobs)

    def get_nested_backend(self) -> tuple[Any, None]:
        return SequentialBackend(nesting_level=1), None

    def submit(self, func: Callable[[], Any], callback: Callable[[Future[Any]], None] | None = None) -> Future[Any]:
        future = self._executor.submit(func)
        if callback is not None:
            future.add_done_callback(callback)
        return future

    def retrieve_result_callback(self, out: Future[Any]) -> Any:
        return out.result()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        self._executor.cancel_calls(spare_running=False)

    def terminate(self) -> None:
        self._executor.forget_arguments()
        self.reset_batch_stats()
