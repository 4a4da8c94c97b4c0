"""A preview of the briefing that the start hook gives a new agent session, without recording it as delivered."""

from msgspec import structs

from cortex.base import limits
from cortex.base.quoting import escape_tags
from cortex.memory.anchors import stored
from cortex.memory.anchors.briefing import BriefingAnchors, choose_nearby
from cortex.memory.prompts.selection import HookFacts
from cortex.memory.recall.arranging import Arrangement
from cortex.memory.recall.briefings import Briefing, build_briefing
from cortex.ops.anchors.reading import check_facts, load_code_jobs
from cortex.ops.search.hook_facts import SelectHookFacts
from cortex.server.dashboard.request import PageRequest


async def preview_briefing(request: PageRequest, project: str) -> Briefing:
    """Build the briefing as the start hook does, but keep facts from the client's own files, as no client is known."""
    ctx = request.context
    budget = min(ctx.settings.recall_tokens, limits.HOOK_RECALL_TOKENS)
    await ctx.semantic_index.link_before_read(embeds=False)
    selected = await request.call(SelectHookFacts(project=project, max_tokens=budget))
    anchored, anchors = HookFacts(facts=[]), BriefingAnchors()
    if ctx.code.has_workspaces(ctx.settings):
        anchored = await request.call(SelectHookFacts(project=project, anchored=True))
    if records := stored.collect_records(anchored.facts):
        anchors.nearby = choose_nearby(anchored.facts, await load_code_jobs(ctx).select_nearby(records))
    anchors.states = await check_facts(ctx, [*anchors.nearby, *selected.facts])
    briefing = build_briefing(
        anchors.attach_states(anchors.add_nearby(selected.facts, frozenset(selected.unvouched))),
        max_tokens=budget,
        now=ctx.now(),
        apart=selected.unvouched,
        notes=selected.notes + anchored.notes,
        links=Arrangement(
            facts=[*anchored.facts, *selected.facts], later=anchored.later | selected.later, repeats=selected.repeats
        ),
        unread=selected.unread,
    )
    return structs.replace(briefing, text=escape_tags(briefing.text))
