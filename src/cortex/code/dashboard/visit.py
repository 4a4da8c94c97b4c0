"""A page request that is bound to one workspace and tree. Its jobs, links and templates all use that tree."""

from dataclasses import dataclass

from msgspec import Struct
from msgspec.structs import replace
from starlette.responses import RedirectResponse, Response

from cortex.code.jobs import TreeJob, WorkspaceJob
from cortex.dispatch.catalog import BY_NAME
from cortex.errors import Invalid
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest


@dataclass(frozen=True)
class WorkspaceVisit:
    """A page request for a workspace. `tree` is None for the main tree."""

    request: PageRequest
    workspace: str
    tree: str | None

    async def run_job[R: Struct](self, job: WorkspaceJob[R]) -> R:
        tree = {"tree": self.tree} if isinstance(job, TreeJob) else {}
        return await self.request.call(replace(job, workspace=self.workspace, **tree))

    def may(self, operation: str) -> bool:
        return self.request.may(BY_NAME[operation])

    def read_text(self, name: str) -> str:
        """Return a query parameter, or "". It is not stripped, because paths may end in spaces."""
        return self.request.query.get(name, "")

    def read_number(self, name: str) -> int | None:
        text = self.read_text(name)
        try:
            return int(text) if text else None
        except ValueError:
            raise Invalid(f"{name} is not a whole number", "use the links on the page") from None

    def link(self, *page: str, **query: object) -> str:
        """Return the URL of a page of this workspace, in the same tree unless `query` names another."""
        return rendering.build_link("code", self.workspace, *page, **{"tree": self.tree, **query})

    def redirect(self, *page: str, **query: object) -> Response:
        return RedirectResponse(self.link(*page, **query), 303)

    def render(self, template: str, http_status: int = 200, **values: object) -> Response:
        return rendering.render_page(f"code/{template}.html", http_status, request=self.request, visit=self, **values)
