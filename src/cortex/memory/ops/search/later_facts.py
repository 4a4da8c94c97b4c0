"""Finds the later fact that may update a search hit or a displayed fact, in one or both databases."""

from collections.abc import Sequence

from cortex.memory.gate.filters import Filters
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.ops.sources import open_sources
from cortex.memory.updates import reading
from cortex.memory.updates.reading import Source
from cortex.memory.versions import replacements
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.settings.project_detection import USER


def find_later(sources: Sequence[Source], view: TimeView, facts: Sequence[Fact]) -> dict[str, list[Fact]]:
    return reading.find_later(list(map(reading.widen_filters, sources)), view, facts, unlikely=True)


def find_for_fact(sources: Sequence[Source], view: TimeView, fact: Fact) -> list[Fact]:
    """Find the later facts for a shown fact. Omit the fact that replaced it, which is shown separately."""
    successor = replacements.read_link(fact)
    later = [one for one in find_later(sources, view, [fact]).get(fact.id, []) if one.id != successor]
    if fact.key is None or len(sources) > 1:
        return later
    # Also omit other values of its fact key. They are linked only through other facts, which may be inaccessible.
    return [one for one in later if (one.project, one.key) != (fact.project, fact.key)]


async def find_in_sources(ctx: Context, fact: Fact, known_at: str | None) -> list[Fact]:
    """Run `find_for_fact` on all the caller's databases."""
    sources = await open_sources(ctx)
    await sources.link_new_facts(embeds=False)
    scope = build_fact_scope(sources.contexts[-1], fact, known_at)
    return await sources.read(scope, lambda files, now: find_for_fact(files, fields.view(None, known_at, now), fact))


def build_fact_scope(ctx: Context, fact: Fact, known_at: str | None) -> Filters:
    """Build filters that limit later facts to the projects that are recalled together with this fact."""
    names = (ctx.caller.project if fact.project == USER else fact.project, *(() if ctx.hides_user else (USER,)))
    return fields.filters(ctx, "asked", names).read_at(known_at)
