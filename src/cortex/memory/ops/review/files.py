"""The databases that a review covers: the shared one and, for its owner, the private one."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from cortex.errors import Unauthenticated, Unavailable
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.sources import FactSource, hide_copies
from cortex.memory.model import Fact
from cortex.memory.ops.search.learned import fetch_named
from cortex.memory.ops.sources import Sources, open_sources
from cortex.memory.review import waiting
from cortex.memory.review.rows import RowReader
from cortex.ops import fields
from cortex.ops.context import Context


@dataclass(frozen=True)
class ReviewFiles:
    """The context of each database, indexed by a row's `file`."""

    contexts: tuple[Context, ...]
    # On a server's client, the server's facts that a model has assessed or named in an assessment.
    named: Mapping[str, Fact]

    @property
    def ctx(self) -> Context:
        """The caller's context. Requests run on it find a fact in either database."""
        return self.contexts[0]

    def is_private(self, file: int) -> bool:
        """Check whether a database is the private one. A client of a remote server has only that one."""
        return self.contexts[file].settings.is_private_file

    async def read[T](self, projects: tuple[str, ...] | None, read: Callable[[RowReader], T]) -> T:
        """Call `read` on one snapshot of the databases, limited to these projects and the caller's project access."""
        sources = Sources(self.contexts)
        await sources.link_new_facts(embeds=False)
        filters = Filters(reader=self.ctx.describe_reader("maintenance"), projects=projects)
        open_reader = partial(RowReader, named=self.named, has_server=self.ctx.server is not None)

        def read_own(files: list[FactSource], now: str) -> T:
            return read(open_reader([FactSource(tx, hide_copies(tx, wide)) for tx, wide in files], now))

        return await sources.read(filters, read_own)


async def count_waiting(ctx: Context) -> waiting.CaseCounts:
    """Count the review items in the caller's project, excluding stale facts."""

    def count(reader: RowReader) -> waiting.CaseCounts:
        return waiting.count_cases(reader.sources, reader.now, reviewer=ctx.caller.actor)

    return await (await open_files(ctx)).read(fields.search_projects(ctx, None, every=False), count)


async def open_files(ctx: Context) -> ReviewFiles:
    """Open the databases that the caller may review. An API key never gets the private one."""
    sources = await open_sources(ctx)
    named = {}
    with suppress(Unauthenticated, Unavailable):  # Private items can be decided in an outage, which a listing reports.
        named = await fetch_named(sources, with_assessed=True)
    return ReviewFiles(sources.contexts, named)
