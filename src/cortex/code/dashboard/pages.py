"""Routing for `/code`, `/code/WORKSPACE` and `/code/WORKSPACE/PAGE`."""

from collections.abc import Awaitable, Callable

from jinja2 import PackageLoader
from starlette.responses import Response

from cortex.code.dashboard import graph_pages, session_pages, source_pages
from cortex.code.dashboard.visit import WorkspaceVisit
from cortex.errors import NotFound
from cortex.server.dashboard.rendering import TEMPLATE_LOADERS
from cortex.server.dashboard.request import PageRequest
from cortex.server.dashboard.routes import CODE_PAGES

_PAGES: dict[tuple[str, str], Callable[[WorkspaceVisit], Awaitable[Response]]] = {
    ("GET", ""): source_pages.show_workspace,
    ("POST", "retry"): source_pages.retry_quarantined,
    ("GET", "search"): source_pages.show_search,
    ("GET", "folder"): source_pages.show_folder,
    ("GET", "file"): source_pages.show_file,
    ("GET", "unit"): graph_pages.show_unit,
    ("GET", "dependencies"): graph_pages.show_dependencies,
    ("GET", "cycles"): graph_pages.show_cycles,
    ("GET", "versions"): source_pages.show_recent_versions,
    ("GET", "history"): source_pages.show_file_history,
    ("POST", "restore"): source_pages.restore_version,
    ("GET", "sessions"): session_pages.show_sessions,
    ("GET", "session"): session_pages.show_session,
    ("POST", "extend"): session_pages.extend_session,
    ("POST", "abandon"): session_pages.abandon_session,
    ("GET", "merge"): session_pages.preview_merge,
    ("POST", "merge"): session_pages.merge_session,
    ("POST", "resolve"): session_pages.resolve_conflict,
    ("POST", "unlock"): session_pages.release_lock,
}
TEMPLATE_LOADERS.append(PackageLoader("cortex.code.dashboard"))


@CODE_PAGES.fill
async def answer_request(method: str, request: PageRequest) -> Response:
    if "workspace" not in request.path:
        return await source_pages.show_workspaces(request)
    page = _PAGES.get((method, request.path.get("page", "")))
    if page is None:
        raise NotFound("page not found", "open Code from the menu")
    return await page(WorkspaceVisit(request, request.path["workspace"], request.query.get("tree") or None))
