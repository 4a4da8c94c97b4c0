"""Importing the team memory of a followed clone."""

from cortex.documents.following.source_run import RETRY_SECONDS, SourceRun
from cortex.documents.team import refresh
from cortex.errors import Forbidden


async def import_team_memory(run: SourceRun) -> None:
    mode: refresh.UpdateMode = "alone"
    if run.is_published:
        mode = "shared" if run.is_synced else "offline"
    try:
        update = await refresh.update_from_clone(run.access.call, run.source, run.state, mode, run.stamps.add_file)
    except Forbidden:
        # Others keep the facts current, and this clone still compares them with its files. The API key may be replaced.
        run.stamps.expire_after(RETRY_SECONDS)
        return
    run.state.problems |= update.problems
    run.state.outdated = update.outdated
