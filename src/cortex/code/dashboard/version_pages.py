"""Pages for listing and restoring stored versions of files."""

from starlette.responses import Response

from cortex.code.dashboard.visit import WorkspaceVisit
from cortex.code.vfs.jobs import DiffFiles, RestoreFiles, ShowFileHistory, ShowVersionsStatus
from cortex.errors import Conflict, NotFound

_VERSIONS_SHOWN = 100


async def show_recent_versions(visit: WorkspaceVisit) -> Response:
    history = await visit.run_job(ShowFileHistory(all_trees=visit.tree is None, limit=_VERSIONS_SHOWN))
    return visit.render("versions", history=history, status=await visit.run_job(ShowVersionsStatus()))


async def show_file_history(visit: WorkspaceVisit) -> Response:
    """Show a file's versions and the chosen version's diff. The oldest version is compared with the current one."""
    path = visit.read_text("path")
    number = visit.read_number("version")
    history = await visit.run_job(ShowFileHistory(path=path, limit=_VERSIONS_SHOWN))
    versions = [version for version in history.versions if version.path == path]
    chosen = next((version for version in versions if number in (None, version.version)), None)
    if chosen is None:
        raise NotFound(
            f"that version is not among the recent versions of {path}", "`cortex vfs history` lists them all"
        )
    previous = next((version for version in versions if version.version < chosen.version), None)
    older, newer = (previous, chosen) if previous else (chosen, versions[0])
    differences = fault = None
    try:
        differences = await visit.run_job(DiffFiles(path=path, version=older.version, to_version=newer.version))
    except NotFound as error:  # one version's content was not stored
        fault = error
    return visit.render(
        "history",
        history=history,
        versions=versions,
        chosen=chosen,
        compared=(older, newer),
        differences=differences,
        fault=fault,
    )


async def restore_version(visit: WorkspaceVisit) -> Response:
    """Restore a version, unless the file has changed since its page was shown. `source` is a removed worktree."""
    path = visit.read_text("path")
    job = RestoreFiles(
        path=path,
        version=visit.read_number("version"),
        source=visit.read_text("source") or None,
        expected_version=visit.read_number("expected"),
    )
    if skipped := (await visit.run_job(job)).skipped:
        raise Conflict(f"{path} was not restored: {'; '.join(skipped.values())}")
    return visit.redirect("history", path=path)
