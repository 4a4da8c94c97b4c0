"""The jobs that the memory's operations send to code memory. Imported only through `reading.load_code_jobs`."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from msgspec import Struct

from cortex.base.anchors import Anchor, AnchorRecord, leave_unchecked
from cortex.code.anchors import jobs
from cortex.code.jobs import Job
from cortex.code.trees.git_layout import real_path
from cortex.code.workspaces import registry
from cortex.code.workspaces.locating import locate_folder
from cortex.errors import CortexError, TimedOut
from cortex.ops.code_jobs import describe_caller, run_job
from cortex.ops.context import Context

R = TypeVar("R", bound=Struct)

# What a job may take beyond `code.deadline_ms`: the worker may have to start.
STARTING_SECONDS = 3


class AnchorJobs:
    """Runs them for one caller. Checking and selecting never fail, so that facts can be read without code memory."""

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx

    async def cite_units(self, names: list[str]) -> list[AnchorRecord]:
        """The records of named units."""
        found = await run_job(self._ctx, jobs.CiteUnits(names=names))
        return list(dict.fromkeys(record for name in names for record in found.records[name]))

    async def cite_mentions(self, names: list[str], *, wait: bool = False) -> list[AnchorRecord]:
        """The records of the names that fit one unit each. Without `wait`, a slow answer raises TimedOut."""
        if not await asyncio.to_thread(self._is_in_workspace):
            return []
        job = jobs.CiteMentions(names=names)
        found = await (run_job(self._ctx, job) if wait else self._run_briefly(job))
        return list(dict.fromkeys(record for records in found.records.values() for record in records))

    async def check(
        self, records: list[AnchorRecord], *, wait: bool = False, renew: bool = False
    ) -> jobs.CheckedAnchors:
        """What became of the records. If code memory cannot say, they are unchecked for that reason."""
        job = jobs.CheckAnchors(records=records, wait=wait, renew=renew)
        try:
            return await (run_job(self._ctx, job) if wait else self._run_briefly(job))
        except CortexError as error:
            return jobs.CheckedAnchors(
                [jobs.CheckedAnchor(one, leave_unchecked(one, error.message)) for one in records]
            )

    async def select_nearby(self, records: list[AnchorRecord]) -> dict[AnchorRecord, Anchor]:
        """The records that cite code on which the caller is working."""
        try:
            return (await self._run_briefly(jobs.SelectAnchors(records=records))).by_record
        except CortexError:
            return {}

    async def list_touched(self, since: str | None) -> list[str]:
        """The units of the caller's tree that differ from a revision, or from HEAD."""
        return (await run_job(self._ctx, jobs.ListTouchedUnits(since=since))).addresses

    def _is_in_workspace(self) -> bool:
        """Decided in this process, so that storing a fact in an unrelated folder or project starts no worker."""
        caller, records = describe_caller(self._ctx.caller), registry.recall_records(self._ctx.settings.code_folder)
        if caller.folder is None:
            return any(record.project == caller.project for record in records)
        return any(map(locate_folder(real_path(Path(caller.folder)), records).belongs_to, records))

    async def _run_briefly(self, job: Job[R]) -> R:
        """These jobs report no progress themselves, so any report comes from a long job that they are waiting for."""

        def leave(_done: int, _total: int, _label: str) -> None:
            raise TimedOut("the workspace is being indexed")

        try:
            async with asyncio.timeout(STARTING_SECONDS + self._ctx.settings.code_deadline_ms / 1000):
                return await run_job(replace(self._ctx, progress=leave), job)
        except TimeoutError:
            raise TimedOut("code memory did not answer in time") from None
