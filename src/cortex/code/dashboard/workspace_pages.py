"""The list of workspaces, and one workspace with its trees and the state of its index."""

from starlette.responses import Response

from cortex.code.dashboard.visit import WorkspaceVisit
from cortex.code.vfs.jobs import ShowVersionsStatus
from cortex.code.workspaces.jobs import IndexCode, ListWorkspaces, ShowIndexStatus, ShowWorkspace
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest


async def show_workspaces(request: PageRequest) -> Response:
    return rendering.render_page("code/workspaces.html", request=request, listing=await request.call(ListWorkspaces()))


async def show_workspace(visit: WorkspaceVisit) -> Response:
    status = await visit.run_job(ShowIndexStatus())
    versions = await visit.run_job(ShowVersionsStatus())
    return visit.render("workspace", status=status, versions=versions, workspace=await visit.run_job(ShowWorkspace()))


async def retry_quarantined(visit: WorkspaceVisit) -> Response:
    await visit.run_job(IndexCode(retry=True))
    return visit.redirect()
