"""The sources of facts that a caller reads: the shared database or a server, and the private database."""

from collections.abc import Callable

from msgspec import Struct

from cortex.db.connect import Tx
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.sources import (
    FactSource,
    build_sources,
    compute_now,
    has_private_user_project,
    keep_readable,
    list_included,
)
from cortex.memory.updates.progress import has_waiting_in
from cortex.ops.context import Context
from cortex.settings.project_detection import USER


class Sources(Struct, frozen=True):
    """The context of each local database, the shared one first. A server's client has only the private one."""

    contexts: tuple[Context, ...]

    @property
    def is_single(self) -> bool:
        """Whether one local database is the only source."""
        return len(self.contexts) == 1 and self.contexts[0].server is None

    @property
    def private(self) -> Context | None:
        """The context of the private database, if it is one of the sources."""
        last = self.contexts[-1]
        return last if last.settings.is_private_file else None

    async def find_hidden_project(self) -> str | None:
        """Return the project whose facts on the server belong to other people, if there is one."""
        return USER if await self.contexts[-1].database.read(has_private_user_project) else None

    async def read[T](
        self, filters: Filters, read: Callable[[list[FactSource], str], T], *, is_brief: bool = False
    ) -> T:
        """Call `read` with a snapshot of each database, in the order of `contexts`, and the effective current time.

        With `is_brief`, a read of the shared database alone uses `Database.read_briefly`.
        """
        first = self.contexts[0]
        if first.hidden_projects:
            filters = filters.change_reader(reach=filters.reach.hide(first.hidden_projects))

        def run(private: Tx | None, shared: Tx | None) -> T:
            sources = build_sources(shared, private, filters)
            return read(sources, compute_now(sources, max(ctx.now() for ctx in self.contexts)))

        if len(self.contexts) > 1:
            return await self.contexts[1].database.read_with(first.database, run)
        if first.settings.is_private_file:
            return await first.database.read(lambda tx: run(tx, None))
        if is_brief:
            return await first.database.read_briefly(lambda tx: run(None, tx))
        return await first.database.read(lambda tx: run(None, tx))

    async def link_new_facts(self, *, embeds: bool) -> None:
        """Spend a short time linking newly stored facts. The private database's index also links the shared one."""
        ctx = self.contexts[-1]
        is_view = ctx.caller.grant.is_user_view
        if is_view and ctx.database.try_read_now(lambda tx: has_waiting_in(tx, ctx.caller.project)) is False:
            return  # a user does not wait for the links of other users
        await ctx.semantic_index.link_before_read(embeds=embeds)


async def find_included(ctx: Context, project: str) -> tuple[str, ...]:
    """Return the projects that a project includes and the caller may read. A server adds them for its client."""
    if ctx.server is not None or ctx.caller.grant.is_user_view:
        return ()
    names = ctx.database.try_read_cached(list_included, project)
    if names is None:
        names = await ctx.database.read(lambda tx: list_included(tx, project))
    return keep_readable(names, ctx.reach, ctx.settings)


async def open_sources(ctx: Context) -> Sources:
    """Open the databases that the caller may read. An API key never gets the private one."""
    if ctx.local_projects is not None:
        return Sources((ctx.local_projects, ctx))
    if ctx.caller.grant.key is None and ctx.private.exists() and not ctx.settings.is_private_file:
        return Sources((ctx, await ctx.private.open(ctx)))
    return Sources((ctx,))
