"""The two places that a request can go to."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from cortex.base.ids import plain
from cortex.errors import Conflict, NotFound, Unavailable
from cortex.memory import lookup
from cortex.ops.context import Context
from cortex.settings.project_detection import USER, check_name

Run = Callable[[Any], Awaitable[Any]]

_FULL_ID_DIGITS = 32


@dataclass(frozen=True)
class BothFiles:
    """`shared` runs a request on the shared file or a node, `private` on the private file, which `ctx` is of."""

    shared: Run
    private: Run
    ctx: Context
    keeps_user: bool
    is_remote: bool
    # The context of the shared file, unless that is on a node.
    shared_ctx: Context | None = None

    def is_private_project(self, given: str | None) -> bool:
        """Whether the whole project lives in the private file. None is the caller's project."""
        return self.keeps_user and (self.ctx.caller.project if given is None else check_name(given)) == USER

    def is_only_private(self, request: Any) -> bool:
        """Whether a request that names a project, or all of them, has nothing to do in the shared file."""
        return not getattr(request, "all_projects", False) and self.is_private_project(request.project)

    def is_hidden(self, project: str) -> bool:
        """Whether the shared facts of a project are other people's."""
        return self.keeps_user and project == USER

    async def find_private(self, name: str) -> str | None:
        """The full id of the private fact that `name` stands for, if there is one."""
        try:
            return await self.ctx.database.read(partial(lookup.resolve, name=name, reach=self.ctx.reach))
        except NotFound:
            return None

    async def resolve_private(self, name: str) -> str | None:
        """As `find_private`, but raises Conflict if a short id also fits a shared fact."""
        fact_id = await self.find_private(name)
        if fact_id is not None and len(plain(name)) < _FULL_ID_DIGITS:
            from cortex.ops.facts.read import ShowFact  # a search should not wait for this import

            with suppress(NotFound, Unavailable):  # private facts stay usable while the node is away
                if (other := (await self.shared(ShowFact(id=name))).id) != fact_id:
                    raise Conflict(f"{name!r} fits two facts, {fact_id} and {other}", "give more digits")
        return fact_id
