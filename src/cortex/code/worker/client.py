"""A process's way to run jobs."""

from collections.abc import Callable
from typing import TypeVar, cast

from msgspec import Struct

from cortex.code.jobs import CodeSettings, Job, JobCaller
from cortex.code.worker.runner import JobRunner
from cortex.progress import Progress, silent
from cortex.settings import Settings

R = TypeVar("R", bound=Struct)


class CodeClient:
    """Runs jobs for any number of threads."""

    def __init__(self, settings: Settings) -> None:
        self._settings = CodeSettings(
            **{name: getattr(settings, f"code_{name}") for name in CodeSettings.__struct_fields__}
        )
        self._runner = JobRunner()

    def run(
        self,
        job: Job[R],
        caller: JobCaller,
        progress: Progress = silent,
        is_cancelled: Callable[[], bool] = lambda: False,
    ) -> R:
        """The result of a job."""
        return cast("R", self._runner.run(job, caller, self._settings, progress, is_cancelled))

    def close(self) -> None:
        """Release what the jobs opened."""
        self._runner.close()
