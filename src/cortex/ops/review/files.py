"""The files that a review works on: the shared one, and for its owner also the private one."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from cortex.db.connect import Tx
from cortex.memory.lookup import Filters
from cortex.memory.review import waiting
from cortex.memory.review.rows import RowReader
from cortex.memory.time_view import effective_now
from cortex.memory.updates.reading import Source
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.search.later_facts import read_both_files

T = TypeVar("T")


@dataclass(frozen=True)
class ReviewFiles:
    """The context of each file, in the order of a row's `file`."""

    contexts: tuple[Context, ...]

    @property
    def ctx(self) -> Context:
        """The caller's context. Requests that are invoked on it find a fact in either file."""
        return self.contexts[0]

    def is_private(self, file: int) -> bool:
        """Whether a file is the private one. On a client of a node, that is the only file."""
        return self.contexts[file].settings.is_private_file

    async def read(self, projects: tuple[str, ...] | None, read: Callable[[RowReader], T]) -> T:
        """Call `read` on one snapshot of the files, limited to these projects and the caller's reach."""
        ctx, filters = self.ctx, Filters(projects=projects, reach=self.ctx.reach)
        if len(self.contexts) > 1:
            both: list[T] | None = await read_both_files(
                self.contexts[1], filters, lambda sources, now: [read(RowReader(sources, now))]
            )
            assert both is not None, "the private file of a local memory knows the shared one"
            return both[0]

        def read_one(tx: Tx) -> T:
            return read(RowReader([Source(tx, filters)], effective_now(tx, ctx.now())))

        await ctx.semantic_index.link_before_read(embeds=False)
        return await ctx.database.read(read_one)


async def count_waiting(ctx: Context) -> int:
    """Count the review items of the caller's project, without stale facts."""

    def count(reader: RowReader) -> int:
        return waiting.count_cases(reader.sources, reader.now, reviewer=ctx.caller.actor)

    return await (await open_files(ctx)).read(fields.search_projects(ctx, None, every=False), count)


async def open_files(ctx: Context) -> ReviewFiles:
    """An API key never reaches the private file."""
    has_private = ctx.caller.grant.key is None and ctx.private.exists()
    return ReviewFiles((ctx, await ctx.private.open(ctx)) if has_private else (ctx,))
