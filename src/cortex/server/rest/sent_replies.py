"""The entry that a REST response gets in the server's record of sent facts."""

import re
from collections.abc import Mapping

from msgspec import Struct

from cortex.base.user_projects import is_user_project
from cortex.memory.model import Fact
from cortex.memory.ops.search.hook_request import SelectHookFacts
from cortex.memory.ops.search.search import SearchResult
from cortex.memory.prompts.hook_query import HookFacts
from cortex.memory.recall.briefings import Briefing, Recalled
from cortex.ops.context import Context
from cortex.server.headers import FOR_MODEL, HOOK
from cortex.sessions.activity.events import CORRECTION_TOOL, EventKind, FactRef, RecordedEvent, SentReply

_HOOK_HEADER = re.compile(r"([a-z0-9-]{1,64})(?: ([0-9a-f]{8}))?")


def describe_reply(ctx: Context, headers: Mapping[str, str], request: Struct, answer: Struct) -> SentReply | None:
    """Return the entry for a briefing, a hook's reply or a search result. Return None if nothing is to be recorded."""
    if not ctx.records_replies:
        return None
    facts: list[Fact | Recalled]
    kind: EventKind = "tool"
    tool = ""
    if isinstance(answer, SearchResult):
        tool = "search"
        facts = [fact for hit in answer.hits for fact in (hit.fact, *hit.later, *hit.context)]
    elif isinstance(answer, Briefing):
        tool = "recall"
        facts = list(answer.facts)
    elif isinstance(answer, HookFacts) and isinstance(request, SelectHookFacts):
        if request.received and request.prompt == "" and FOR_MODEL in headers:
            tool = CORRECTION_TOOL
        else:
            kind = _classify_hook(request)
        corrected = [correction.new for correction in answer.corrections if correction.new is not None]
        facts = [*answer.facts, *answer.named.values(), *corrected]
    else:
        return None
    refs = tuple(FactRef(one.id, one.revision, one.recorded_at) for one in facts if not is_user_project(one.project))
    if not refs:
        return None
    hook = _HOOK_HEADER.fullmatch(headers.get(HOOK, ""))
    agent, session = hook.groups("") if hook else (ctx.caller.actor, "")
    recipient = RecordedEvent(
        at="",
        kind=kind,
        client=agent,
        agent=agent,
        project="",
        source=session,
        has_key=True,
        tool=tool,
        person=ctx.caller.grant.person,
        person_name=ctx.caller.grant.key_name or "",
        is_shown=False,
    )
    return SentReply(recipient, refs)


def _classify_hook(request: SelectHookFacts) -> EventKind:
    if request.anchored:
        return "edit"
    return "briefing" if request.prompt is None else "prompt"
