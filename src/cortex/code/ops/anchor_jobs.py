"""The jobs that fact operations send to code memory."""

import asyncio
from dataclasses import replace
from pathlib import Path

from msgspec import Struct

from cortex.base.anchors import Anchor, AnchorRecord, CheckedAnchors
from cortex.base.letter_case import fold_case
from cortex.code.anchors import jobs
from cortex.code.jobs import Job
from cortex.code.ops.running import describe_caller, run_job
from cortex.code.workspaces import registry
from cortex.code.workspaces.locating import locate_folder
from cortex.errors import CortexError, TimedOut
from cortex.git.git_layout import real_path
from cortex.memory.ops.anchor_states import ANCHOR_JOBS, AnchorJobs, mark_unchecked
from cortex.ops.context import Context

# Extra time that a job gets on top of `code.deadline_ms`, because the worker may have to start first.
STARTING_SECONDS = 3


@ANCHOR_JOBS.fill
class WorkerAnchorJobs(AnchorJobs):
    """Runs anchor jobs for one caller.

    `check` and `select_nearby` never fail, so facts stay readable when code memory is unavailable.
    """

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._tree = ctx.caller.tree

    async def cite_units(self, names: list[str]) -> list[AnchorRecord]:
        cited = await run_job(self._ctx, jobs.CiteUnits(tree=self._tree, names=names))
        return list(dict.fromkeys(record for name in names for record in cited.records[name]))

    async def cite_mentions(self, names: list[str], *, wait: bool = False) -> list[AnchorRecord]:
        """Return anchor records for the names that match exactly one symbol.

        Without `wait`, a slow job raises TimedOut.
        """
        if self._tree is None and not await asyncio.to_thread(self._is_in_workspace):
            return []
        job = jobs.CiteMentions(tree=self._tree, names=names)
        cited = await (run_job(self._ctx, job) if wait else self._run_with_deadline(job))
        return list(dict.fromkeys(record for records in cited.records.values() for record in records))

    async def check(self, records: list[AnchorRecord], *, wait: bool = False, renew: bool = False) -> CheckedAnchors:
        """Return each anchor's state. If code memory fails, mark all as unchecked, with the error as the reason."""
        job = jobs.CheckAnchors(tree=self._tree, records=records, wait=wait, renew=renew)
        try:
            return await (run_job(self._ctx, job) if wait else self._run_with_deadline(job))
        except CortexError as error:
            return mark_unchecked(records, error.message)

    async def select_nearby(self, records: list[AnchorRecord]) -> dict[AnchorRecord, Anchor]:
        try:
            return (await self._run_with_deadline(jobs.SelectAnchors(tree=self._tree, records=records))).by_record
        except CortexError:
            return {}

    async def list_touched(self, since: str | None) -> list[str]:
        """List the symbols in the caller's tree that differ from the git revision `since`, or from HEAD."""
        return (await run_job(self._ctx, jobs.ListTouchedUnits(tree=self._tree, since=since))).addresses

    def _is_in_workspace(self) -> bool:
        """Check for a workspace in this process, so that storing a fact outside one does not start the worker."""
        caller = describe_caller(self._ctx.caller)
        records = registry.recall_records(self._ctx.settings.code_folder)
        if caller.folder is None:
            return any(fold_case(record.project) == fold_case(caller.project) for record in records)
        return any(map(locate_folder(real_path(Path(caller.folder)), records).belongs_to, records))

    async def _run_with_deadline[R: Struct](self, job: Job[R]) -> R:
        """Run a job, and raise TimedOut if it is slow or queued behind another job.

        Anchor jobs report no progress, so any progress report comes from a long job that blocks this one.
        """

        def abort_on_progress(_done: int, _total: int, _label: str) -> None:
            raise TimedOut("the workspace is being indexed")

        try:
            async with asyncio.timeout(STARTING_SECONDS + self._ctx.settings.code_deadline_ms / 1000):
                return await run_job(replace(self._ctx, progress=abort_on_progress), job)
        except TimeoutError:
            raise TimedOut("code memory did not respond in time") from None
