"""The shared and the private database, as targets for a request."""

from collections.abc import Awaitable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from msgspec import Struct

from cortex.base.request_base import Request, Run, get_project, spans_all_projects
from cortex.errors import NotFound
from cortex.memory.facts import lookup
from cortex.ops.context import Context
from cortex.settings import Settings
from cortex.settings.project_detection import USER, check_name


class RunOnDatabase(Protocol):
    """A function that runs a request on the database of a context, without any step of the pipeline."""

    def __call__[R: Struct](self, ctx: Context, request: Request[R], /) -> Awaitable[R]:
        """Run the request."""


@dataclass(frozen=True)
class BothFiles:
    """The two targets of a request.

    `shared` runs it on the shared database or a server. `private` runs it on the private database, whose context is
    `ctx`. `routed` lets the request's own route choose.
    """

    shared: Run
    routed: Run
    run_on: RunOnDatabase
    ctx: Context
    # The user's settings. Those of `ctx` name neither the shared database nor the server.
    settings: Settings
    keeps_user: bool
    # The context of the shared database, or None if that is on a server.
    shared_ctx: Context | None

    @property
    def is_remote(self) -> bool:
        return self.shared_ctx is None

    def private[R: Struct](self, request: Request[R], /) -> Awaitable[R]:
        return self.run_on(self.ctx, request)

    def is_private_project(self, project: str | None) -> bool:
        """Check whether the entire project is stored in the private database. None means the caller's project."""
        return self.keeps_user and (self.ctx.caller.project if project is None else check_name(project)) == USER

    def is_only_private(self, request: Struct) -> bool:
        """Check whether a request concerns only a private project, so that the shared database can be skipped."""
        return not spans_all_projects(request) and self.is_private_project(get_project(request))

    def is_hidden(self, project: str) -> bool:
        """Check whether a project's shared facts are hidden because they belong to other people."""
        return self.keeps_user and project == USER

    async def find_private(self, name: str, *, forgotten: bool = False) -> str | None:
        """Return the full id of a private fact. With `forgotten`, an erased one counts: its id is still private."""
        resolve = partial(lookup.resolve, name=name, reach=self.ctx.reach)
        with suppress(NotFound):
            return await self.ctx.database.read(resolve)
        if forgotten:
            with suppress(NotFound):
                return await self.ctx.database.read(partial(resolve, forgotten=True))
        return None

    async def resolve_private(self, name: str) -> str | None:
        """Like `find_private`, but raise Conflict if a short id also matches a shared fact."""
        from cortex.memory.ops.facts.private_ids import resolve_private  # imported late for fast start-up

        return await resolve_private(self.ctx, self.shared, name)
