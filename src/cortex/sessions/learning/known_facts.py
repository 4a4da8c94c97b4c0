"""The stored facts that may be shown to a model."""

from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, partial

from msgspec import json, structs

from cortex.base import limits, quoting, token_count
from cortex.db.connect import Tx
from cortex.errors import Forbidden, NotFound
from cortex.memory.facts import application_data, lookup, marks
from cortex.memory.gate import audience
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.labels import has_state
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.ops.facts.read import FactPage, ListFacts
from cortex.memory.ops.search.learned import fetch_named, select_briefed
from cortex.memory.ops.sources import Sources
from cortex.memory.recall import ranks
from cortex.memory.state_records import ASSESSMENTS, JUDGED_FACTS, Assessment, JudgedFact
from cortex.sessions.kept import captured, kept_sessions
from cortex.sessions.learned import records
from cortex.sessions.learned.reading import RecordReader
from cortex.sessions.learned.records import SHOWN_CHARS_MAX
from cortex.sessions.learning.target import LearnTarget, list_readings
from cortex.sessions.learning.transcripts.screening import is_sendable
from cortex.settings.project_detection import USER

# A run considers this many of a project's facts, most recently changed first.
KNOWN_FACTS_MAX = 10_000
_SKIPPED_TYPES = (kept_sessions.TYPE, "pattern", *application_data.TYPES)


@dataclass(frozen=True)
class SendableFacts:
    """Facts by id, newest first. `current` omits those that a model has hidden. `waiting` has unsure learned facts."""

    current: dict[str, Fact]
    waiting: dict[str, Fact]
    unjudged: list[Fact]
    assessments: dict[str, Assessment]
    is_complete: bool
    # All learned facts, including those that are not sent.
    learned: list[Fact]
    # The kind of each stored secret, and the ids of the facts of which no revision may be sent.
    secrets: dict[str, str]
    withheld: set[str]


async def read_known_facts(target: LearnTarget) -> SendableFacts:
    """List the facts without a query, since a query would reveal the user's prompts to a server."""
    facts = await list_all_facts(target, ListFacts(project=target.project))
    is_complete = len(facts) < KNOWN_FACTS_MAX
    stored = await list_all_facts(target, ListFacts(project=target.project, retracted=True))
    with suppress(Forbidden):  # the API key is limited to other projects
        facts += await list_all_facts(target, ListFacts(project=USER))
        stored += await list_all_facts(target, ListFacts(project=USER, retracted=True))
    stored += facts
    secrets = await read_secrets(target)
    unvouched = await _find_unvouched(target, stored)
    withheld = {fact.id for fact in stored if fact.id in unvouched or not may_send(fact, secrets)}
    skipped = withheld | await _find_others_facts(target, facts)
    usable = {fact.id: fact for fact in facts if fact.id not in skipped and fact.verdict != "disputed"}

    tags = [records.LEARNED_TAG, captured.CANDIDATE_TAG]
    page = await target.private.call(ListFacts(project=target.project, tags=tags, every=True, limit=limits.PAGE_MAX))
    unsure = [fact for fact in page.facts if captured.is_candidate(fact) and may_send(fact, secrets)]
    # A lapsed assessment counts too: the user has dismissed the fact that took this one's place.
    assessed = await target.private.database.read(ASSESSMENTS.read_all)
    waiting = {fact.id: fact for fact in unsure if fact.id not in assessed}

    judged = await target.private.database.read(JUDGED_FACTS.read_all)
    active = await _read_active_assessments(target, usable)
    hidden = {fact_id for fact_id, assessment in active.items() if assessment.kind != "partly outdated"}
    current = {fact.id: fact for fact in usable.values() if fact.id not in hidden}
    unjudged = [
        fact
        for fact in current.values()
        if fact.project == target.project and _needs_judging(fact, judged.get(fact.id))
    ]
    unjudged.sort(key=lambda fact: captured.LESSON_TAG not in fact.tags)  # briefings omit these until they are judged
    learned = [fact for fact in (*facts, *unsure) if records.LEARNED_TAG in fact.tags]
    return SendableFacts(current, waiting, unjudged, active, is_complete, learned, secrets, withheld)


async def _find_others_facts(target: LearnTarget, facts: list[Fact]) -> set[str]:
    """Return the ids of colleagues' preferences and proposals. They neither repeat nor replace this user's words."""
    ids = [fact.id for fact in facts if audience.is_personal(fact) or has_state(fact, "proposed")]

    def drop_private(tx: Tx) -> list[str]:
        return [fact_id for fact_id in ids if not captured.is_used(tx, fact_id)]

    shared_ids = await target.private.database.read(drop_private)
    return set(shared_ids) - await select_briefed(target.call, target.project, shared_ids)


async def read_secrets(target: LearnTarget) -> dict[str, str]:
    """Return the kind of each secret in the local databases, and in a server's facts of this project and `user`."""
    for ctx in filter(None, (target.private, target.local)):
        await ctx.database.read(target.secrets.scan_database)
    if target.shared is not None:
        return target.secrets.kinds
    facts: list[Fact] = []
    for project in (target.project, USER):
        with suppress(Forbidden):  # the API key is limited to other projects
            listed = await list_all_facts(target, ListFacts(project=project, every=True))
            if len(listed) >= KNOWN_FACTS_MAX:  # replaced facts must not crowd out current ones
                listed += await list_all_facts(target, ListFacts(project=project))
            facts += listed + await list_all_facts(target, ListFacts(project=project, retracted=True))
    for fact in facts:
        target.secrets.scan_fact(fact.type, fact.key, fact.content, fact.source, json.encode(fact.meta).decode())
    return target.secrets.kinds


def may_send(fact: Fact, secrets: dict[str, str]) -> bool:
    if fact.type in _SKIPPED_TYPES or fact.thread is not None:
        return False
    if any(secret in fact.content for secret in secrets):
        return False
    return all(map(is_sendable, list_readings(fact.key, fact.content)))


def shorten_text(fact: Fact) -> str:
    return quoting.abridge(quoting.flatten(fact.content[: 2 * SHOWN_CHARS_MAX]), SHOWN_CHARS_MAX)


def count_line_tokens(fact: Fact) -> int:
    """Return the most tokens that a fact can take in a request, with its label and time."""
    return token_count.count(f"K9999 {fact.valid_from[:16]} {shorten_text(fact)}\n")


async def _read_active_assessments(target: LearnTarget, facts: dict[str, Fact]) -> dict[str, Assessment]:
    """Return the assessments that briefings apply to these facts."""
    sources = Sources(
        (target.shared, target.private) if target.shared else (replace(target.private, server=target.call),)
    )
    named = await fetch_named(sources)

    def read(files: list[FactSource], now: str) -> dict[str, Assessment]:
        reader = RecordReader(files, TimeView(now), named)
        return {fact.id: assessment.record for fact in facts.values() if (assessment := reader.find_assessment(fact))}

    filters = Filters(reader=target.private.describe_reader("asked"), projects=(target.project, USER))
    return await sources.read(filters, read)


def _needs_judging(fact: Fact, judged: JudgedFact | None) -> bool:
    """Skip the sections of documents, which their authors keep up to date."""
    return ranks.find_document(fact) is None and (judged is None or judged.recorded_at != fact.recorded_at)


async def list_all_facts(target: LearnTarget, request: ListFacts) -> list[Fact]:
    facts: list[Fact] = []
    cursor = None
    while len(facts) < KNOWN_FACTS_MAX:
        page: FactPage = await target.call(structs.replace(request, limit=limits.PAGE_MAX, cursor=cursor))
        facts += page.facts
        cursor = page.next
        if cursor is None:
            break
    return facts


async def _find_unvouched(target: LearnTarget, facts: list[Fact]) -> set[str]:
    """Return the ids of the facts that unvouched agents recorded. A name from git does not count."""

    def read(tx: Tx) -> set[str]:
        is_vouched = cache(partial(marks.can_mark, tx))
        actors = {fact.id: fact.actor for fact in facts}
        for fact in facts:
            if fact.actor.startswith("git:"):
                with suppress(NotFound):  # it is private
                    actors[fact.id] = lookup.get_current(tx, fact.id).actor
        return {fact_id for fact_id, actor in actors.items() if not is_vouched(actor)}

    if target.shared is None:
        return set()
    return await target.shared.database.read(read)
