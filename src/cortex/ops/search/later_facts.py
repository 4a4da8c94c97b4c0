"""Finds newer facts on the same subject as a search hit or a displayed fact, in one or both databases."""

from collections.abc import Callable, Sequence
from typing import TypeVar

from msgspec import structs

from cortex.db.connect import Tx
from cortex.memory import replacements
from cortex.memory.lookup import Filters
from cortex.memory.model import Fact
from cortex.memory.sources import has_private_user_project
from cortex.memory.time_view import TimeView, compute_effective_now
from cortex.memory.updates import reading
from cortex.memory.updates.reading import Source
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.settings.project_detection import USER

T = TypeVar("T")


def find_later(sources: Sequence[Source], view: TimeView, facts: Sequence[Fact]) -> dict[str, list[Fact]]:
    return reading.find_later(list(map(reading.widen_filters, sources)), view, facts, reworded=True)


def find_for_fact(sources: Sequence[Source], view: TimeView, fact: Fact) -> list[Fact]:
    """Find the later facts for a shown fact. Omit the fact that replaced it, which is shown separately."""
    successor = replacements.read_link(fact)
    later = [one for one in find_later(sources, view, [fact]).get(fact.id, []) if one.id != successor]
    if fact.key is None or len(sources) > 1:
        return later
    # Also omit other values of its fact key. They are linked only through other facts, which may be inaccessible.
    return [one for one in later if (one.project, one.key) != (fact.project, fact.key)]


async def find_in_both_files(private: Context, fact: Fact, known_at: str | None) -> list[Fact] | None:
    """Run `find_for_fact` on both databases. Return None if the shared facts are on a server."""
    return await read_both_files(
        private,
        build_fact_scope(private, fact, known_at),
        lambda sources, now: find_for_fact(sources, fields.view(None, known_at, now), fact),
    )


def build_fact_scope(ctx: Context, fact: Fact, known_at: str | None) -> Filters:
    """Build filters that limit later facts to the projects that are recalled together with this fact."""
    names = (ctx.caller.project if fact.project == USER else fact.project, *(() if ctx.hides_user else (USER,)))
    return Filters(projects=names, reach=ctx.reach).without_false(known_at)


async def read_both_files(private: Context, filters: Filters, read: Callable[[list[Source], str], T]) -> T | None:
    """Call `read` with the shared and the private database, and the effective current time.

    Return None if the shared facts are on a server, because links cannot point there.
    """
    shared = private.semantic_index.shared_database
    if shared is None:
        return None
    await private.semantic_index.link_before_read(embeds=False)

    def run(own: Tx, other: Tx) -> T:
        shared_filters = filters
        if has_private_user_project(own):
            names = filters.projects or [str(name) for (name,) in other.execute("SELECT name FROM project")]
            shared_filters = structs.replace(filters, projects=tuple(name for name in names if name != USER))
        now = max(compute_effective_now(tx, private.now()) for tx in (own, other))
        return read([Source(other, shared_filters), Source(own, filters)], now)

    return await private.database.read_with(shared, run)
