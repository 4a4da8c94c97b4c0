"""Importing the team memory of a followed clone."""

from cortex.ingest.following.source_run import SourceRun
from cortex.ingest.team import refresh


async def import_team_memory(run: SourceRun) -> None:
    update = await refresh.update_from_clone(run.access.call, run.source, run.state, run.stamps.add_file)
    run.state.problems |= update.problems
    run.state.outdated = update.outdated
