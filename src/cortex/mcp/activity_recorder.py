"""Recording of an MCP connection's replies in the activity record."""

import time
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct, structs

from cortex.base import times, token_count
from cortex.base.anchors import CodeFact, SessionChange
from cortex.base.request_base import get_project
from cortex.errors import CortexError
from cortex.mcp.client_folder import bind_project
from cortex.mcp.connection import McpConnection
from cortex.memory.model import (
    ChainFact,
    ChangedFact,
    Fact,
    NearbyFact,
    SlotValue,
    StoredFact,
    WrittenFact,
    is_resolved_false,
)
from cortex.memory.ops.facts.write import StoredFacts
from cortex.memory.recall.briefings import Briefing
from cortex.memory.search.search import Hit
from cortex.ops.context import Caller, Context
from cortex.sessions.activity import keeping
from cortex.sessions.activity.client_names import identify_client
from cortex.sessions.activity.events import FactRef, RecordedEvent, SentReply, list_sent_spans, make_fact_ref
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.episodes.model import Episode, WorkPattern
from cortex.settings import Settings

_SHORT_ID = slice(-8, None)
# A client's first prompt may come this long before its MCP session is ready.
_START_SECONDS = 60


class ReplySummary(NamedTuple):
    """The size of a reply, the facts that it shows, and those that its call changed."""

    tokens: int
    shown: tuple[FactRef, ...]
    changed: tuple[FactRef, ...]


class _RecentSummaries:
    """A cache of the current second's result summaries. A busy server sends the same cached result many times."""

    def __init__(self) -> None:
        self._second = ""
        self._summaries: dict[tuple[int, int], ReplySummary] = {}

    def summarize(self, response: object, result: dict[str, Any], project: str, second: str) -> ReplySummary:
        if second != self._second:
            self._second = second
            self._summaries = {}
        # The key holds only a hash of the text, because the text may quote a fact that is later forgotten.
        text = result["content"][0]["text"]
        key = id(result), hash((project, text))
        if (summary := self._summaries.get(key)) is None:
            changed = _list_changed(response)
            own = {ref.id for ref in changed}
            shown = tuple(ref for ref in _list_shown(response, result, project) if ref.id not in own)
            summary = self._summaries[key] = ReplySummary(token_count.count(text), shown, tuple(changed))
        return summary


_recent = _RecentSummaries()


class ActivityRecorder:
    """A recorder of the replies to one client's tool calls, resource reads and prompts."""

    def __init__(self, settings: Settings, connection: McpConnection) -> None:
        self._record = ActivityRecord.locate(settings)
        self._settings = settings
        self._connection = connection
        self._hooks_since = time.time() - _START_SECONDS

    def _choose_record(self, caller: Caller, request: Struct) -> ActivityRecord:
        """Use the record of the server that answered, as hooks do. Its ids are looked up only there."""
        with suppress(CortexError):  # requests report a damaged list of connections
            bound = bind_project(self._settings, get_project(request) or caller.project, is_owner=caller.grant.is_owner)
            if bound is not self._settings:
                return ActivityRecord.locate(bound)
        return self._record

    def add_reply(
        self, ctx: Context, handshake_name: str, tool: str, request: Struct, response: object, result: dict[str, Any]
    ) -> ReplySummary | None:
        """Record a reply before sending it, so that a later store that repeats it is detected. Never raises.

        Return its summary, unless the client's prompt hook will read it from the record and send the corrections.
        """
        caller = ctx.caller
        record = self._choose_record(caller, request)
        client = identify_client(caller.actor, handshake_name)
        has_key = caller.grant.key is not None
        # A caller with an API key may be on another machine.
        record.set_flag("used", caller.actor if has_key else client)
        keeps = not (has_key and self._settings.serve_activity == "off")
        if not keeps:
            record.set_flag("remote", caller.actor)
        elif not has_key:
            keeps = keeping.is_recording(record, client, caller.project)
        at = times.now()
        project = get_project(request) or caller.project
        summary = _recent.summarize(response, result, project, second=at[: len("2026-03-01T09:00:00")])
        event = RecordedEvent(
            at=at,
            kind="tool",
            client=client,
            agent=caller.actor,
            project=caller.project,
            source=self._connection.id,
            processes=self._connection.processes,
            has_key=has_key,
            tool=tool,
            tokens=summary.tokens,
            shown=summary.shown,
            changed=summary.changed,
            person=caller.grant.person if has_key else None,
            person_name=caller.grant.key_name or "",
        )
        if keeps:
            record.append(event)
        if summary.shown and ctx.sent is not None and ctx.records_replies:
            session = event.source[_SHORT_ID] if keeps else ""
            recipient = structs.replace(event, at="", project="", source=session, tokens=0, shown=(), changed=())
            ctx.sent.add(SentReply(recipient, summary.shown), at)
        is_hooked = keeps and any(record.has_prompt_hook(client, pid, self._hooks_since) for pid in event.processes)
        return None if is_hooked else summary


def _refer_to(fact: Fact, reply: str = "", project: str = "") -> FactRef:
    """Refer to a fact. If the reply shows that it no longer holds, it needs no correction."""
    ref = make_fact_ref(fact, reply, project)
    has_ended = fact.retired_at is not None or (fact.valid_until is not None and fact.valid_until <= times.now())
    if has_ended or fact.verdict == "disputed" or is_resolved_false(fact):
        return structs.replace(ref, project="")
    return ref


def _list_changed(response: object) -> list[FactRef]:
    """Return the facts that a call stored, revised, retracted, pinned or replaced."""
    if isinstance(response, StoredFacts):
        return [ref for fact in response.facts for ref in _list_changed(fact)]
    if isinstance(response, Episode):  # only `episode record` returns a single episode
        return [FactRef(response.id)]
    if not isinstance(response, ChangedFact):
        return []
    ended = [FactRef(old.id) for old in response.replaced] if isinstance(response, WrittenFact) else []
    return ended if isinstance(response, StoredFact) and response.duplicate else [_refer_to(response), *ended]


def _list_shown(response: object, result: dict[str, Any], project: str) -> list[FactRef]:
    # Structured content has the facts' complete texts.
    reply = "" if "structuredContent" in result else result["content"][0]["text"]
    if isinstance(response, Briefing):
        return [make_fact_ref(fact, reply, project) for fact in response.facts]
    refs: dict[str, FactRef] = {}
    _collect_facts(response, reply, project, refs)
    # A reply that was truncated to its budget lacks some of the response's facts.
    missing = {fact_id for fact_id in refs if fact_id[_SHORT_ID] not in result["content"][0]["text"]}
    if missing and "structuredContent" in result:
        structured = msgspec.json.encode(result["structuredContent"]).decode()
        missing = {fact_id for fact_id in missing if fact_id not in structured}
    return [ref for ref in refs.values() if ref.id not in missing]


def _collect_facts(value: object, reply: str, project: str, refs: dict[str, FactRef]) -> None:
    """Add every fact whose text appears in a response, at any depth."""
    if isinstance(value, Fact):
        previous = refs.get(value.id)
        if previous is None or previous.revision < value.revision:
            refs[value.id] = _refer_to(value, reply, project)
    elif isinstance(value, NearbyFact | ChainFact | CodeFact):
        refs.setdefault(value.id, FactRef(value.id, spans=list_sent_spans(reply, value.id, value.content)))
    elif isinstance(value, SlotValue | Episode | SessionChange | WorkPattern):
        refs.setdefault(value.id, FactRef(value.id))
    for part in _list_parts(value):
        if part and not isinstance(part, (str, int, float)):
            _collect_facts(part, reply, project, refs)


def _list_parts(value: object) -> Iterable[object]:
    # Most calls are searches, so take a fast path that skips fields without facts.
    if type(value) is Fact:
        return ()
    if isinstance(value, Hit):
        return value.fact, value.later, value.context
    if isinstance(value, Struct):
        return structs.astuple(value)
    if isinstance(value, dict):
        return value.values()
    return value if isinstance(value, list | tuple) else ()
