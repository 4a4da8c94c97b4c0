"""Reads that query the shared and the private database and merge the results."""

from typing import Any

from cortex.memory import private_facts
from cortex.memory.prompts import selection
from cortex.memory.prompts.selection import HookFacts
from cortex.memory.updates.reading import Source
from cortex.ops import fields
from cortex.ops.private.files import BothFiles
from cortex.ops.search import later_facts


async def select_hook_facts(both: BothFiles, request: Any) -> HookFacts:
    shared, private = await both.shared(request), await both.private(request)
    merged = private_facts.merge_hook_facts(shared, private, hides_user=both.keeps_user, by_type=request.prompt is None)

    def read(sources: list[Source], now: str) -> HookFacts:
        if request.anchored:
            return selection.link_anchored(sources, now, merged)
        return selection.add_later(sources, now, merged)

    filters = fields.filters(both.ctx, fields.search_projects(both.ctx, request.project, every=False), [], [])
    return (await later_facts.read_both_files(both.ctx, filters, read) if merged.facts else None) or merged
