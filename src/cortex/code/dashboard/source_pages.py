"""Pages for workspaces, their files, code search and stored versions."""

from typing import cast, get_args

from starlette.responses import Response

from cortex.code.answers.questions import ShowCode
from cortex.code.dashboard.visit import WorkspaceVisit, colour_source
from cortex.code.search.jobs import SearchCode, SearchMode
from cortex.code.search.text import list_other_symbols
from cortex.code.vfs.jobs import DiffFiles, ListFiles, ReadFile, RestoreFiles, ShowFileHistory, ShowVersionsStatus
from cortex.code.workspaces.jobs import IndexCode, ListWorkspaces, ShowIndexStatus, ShowWorkspace
from cortex.errors import Conflict, Invalid, NotFound
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest

_HITS_SHOWN = 30
_ITEMS_PER_PAGE = 500
_LINES_PER_PAGE = 1_000
_OUTLINE_TOKENS = 30_000

_VERSIONS_SHOWN = 100


async def show_search(visit: WorkspaceVisit) -> Response:
    request = visit.request
    modes = get_args(SearchMode)
    hits = fault = None
    if query := request.get_query_value("q"):
        search = SearchCode(
            query=query,
            mode=cast("SearchMode", request.get_choice("mode", *modes)),
            language=request.get_query_value("language"),
            path=request.get_query_value("path"),
            limit=_HITS_SHOWN,
        )
        try:
            hits = await visit.run_job(search)
        except (Invalid, NotFound) as error:
            fault = error
    return visit.render("search", hits=hits, fault=fault, modes=modes, list_other_symbols=list_other_symbols)


async def show_folder(visit: WorkspaceVisit) -> Response:
    path = visit.read_text("path")
    offset = visit.read_number("offset") or 0
    listing = await visit.run_job(ListFiles(path=path or "/", offset=offset, limit=_ITEMS_PER_PAGE))
    return visit.render("folder", path=path, listing=listing, next_offset=offset + _ITEMS_PER_PAGE)


async def show_file(visit: WorkspaceVisit) -> Response:
    line = max(1, visit.read_number("line") or 1)
    first = line - (line - 1) % _LINES_PER_PAGE
    last = first + _LINES_PER_PAGE - 1
    file = await visit.run_job(ReadFile(path=visit.read_text("path"), start_line=first, end_line=last))
    outline = None
    if file.language and file.size and file.encoding == "utf-8":
        outline = await visit.run_job(ShowCode(name=f"./{file.path}", mode="outline", max_tokens=_OUTLINE_TOKENS))
    lines = colour_source(file.content, file.path) if file.encoding == "utf-8" else []
    return visit.render("file", file=file, outline=outline, lines=lines, first=first, last=last)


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


async def show_workspaces(request: PageRequest) -> Response:
    return rendering.render_page("code/workspaces.html", request=request, listing=await request.call(ListWorkspaces()))


async def show_workspace(visit: WorkspaceVisit) -> Response:
    status = await visit.run_job(ShowIndexStatus())
    versions = await visit.run_job(ShowVersionsStatus())
    return visit.render("workspace", status=status, versions=versions, workspace=await visit.run_job(ShowWorkspace()))


async def retry_quarantined(visit: WorkspaceVisit) -> Response:
    await visit.run_job(IndexCode(retry=True))
    return visit.redirect()
