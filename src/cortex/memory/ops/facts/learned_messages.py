"""The operations behind a user view's `learn`. The caller asks the model in between, so a server needs none."""

from collections import defaultdict
from collections.abc import Iterator
from functools import cache, partial
from typing import Annotated, ClassVar, NamedTuple

from msgspec import Meta, Struct, json, structs

from cortex.base import limits, times
from cortex.base.request_base import Deadline, Instant
from cortex.base.result import Result
from cortex.db.connect import Tx, query_value
from cortex.documents.stored import file_parts
from cortex.errors import Invalid, RevisionConflict
from cortex.ledger.chain import LogAppender
from cortex.memory.facts import lookup
from cortex.memory.facts.application_data import EDITED_AT, PROGRESS_TYPE, RECORD_PERIOD
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.messages import rules
from cortex.memory.model import Fact, RevisionContent, StoredFact
from cortex.memory.ops.facts import replacing, write
from cortex.memory.ops.facts.commands import FactsStored, Hiding, open_spares
from cortex.memory.ops.facts.hiding import plan_hiding
from cortex.memory.ops.facts.threads import require_user
from cortex.memory.ops.facts.write import NewFact, StoredFacts
from cortex.memory.versions.replacements import REPLACED_BY
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Access, Order, Request, Serving, operation
from cortex.sessions.learned import messages, source_messages
from cortex.sessions.learned.records import LEARNED_TAG

# One request to a model has at most this many of the user's messages.
LEARN_MESSAGES_MAX = 50
# Its known facts are chosen from this many, most recently changed first.
LEARN_STATEMENTS_MAX = 10_000
# Two stems of this length count as one word if one begins with the other, as those of "allergic" and "allergy" do.
_STEM_CHARS_MIN = 5

_IS_UNCHANGED = f"SELECT 1 {lookup.FROM} WHERE p.name = ? AND r.fact_id = ? AND r.number = ? AND r.retired_at IS NULL"
_WAS_ERASED = (
    "SELECT 1 FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE p.name = ? AND f.erased_at > ? AND f.id = ?"
    " AND NOT EXISTS (SELECT 1 FROM forgotten_part WHERE mark = ? AND fact_id = f.id)"
)
_IS_READABLE = f"SELECT 1 {lookup.FROM} WHERE p.name = ? AND r.fact_id = ? AND r.retired_at IS NULL"
_WAS_RETRACTED = (
    f"SELECT 1 {lookup.FROM} WHERE p.name = ? AND r.retired_at > ? AND r.content = ? AND NOT EXISTS"
    " (SELECT 1 FROM revision AS n WHERE n.fact_id = r.fact_id AND n.content = r.content"
    f""" AND (n.retired_at IS NULL OR n.meta ->> '$."{rules.WITHDRAWN}"'))"""
)


class UnreadMessage(Result, frozen=True, kw_only=True):
    """A user's message, and the assistant's message to which it replies."""

    message: Fact
    question: Fact | None


class UnreadMessages(Result, frozen=True, kw_only=True):
    """The oldest of the `total` unread messages, and the facts that are `known` about their user."""

    messages: list[UnreadMessage]
    total: int
    known: list[Fact]


class ListUnreadMessages(Request[UnreadMessages], frozen=True, kw_only=True):
    """List the messages that `learn` has not read."""


@operation(
    "message.unread",
    effect="read",
    runs_on="project",
    method="list_unread_messages",
    http=("GET /v1/messages/unread",),
    access=Access(confined=True),
)
async def list_unread(ctx: Context, request: ListUnreadMessages) -> UnreadMessages:
    """List the messages that a user view's `learn` has not read."""
    project = require_user(ctx, "learn from messages")

    def read(tx: Tx) -> UnreadMessages:
        now = compute_effective_now(tx, ctx.now())
        ids = messages.list_unread_ids(tx, project, now)
        oldest = [lookup.get_current(tx, one) for one in ids[:LEARN_MESSAGES_MAX]]
        return UnreadMessages(
            messages=[UnreadMessage(message=one, question=messages.find_question(tx, one, now)) for one in oldest],
            total=len(ids),
            known=messages.list_statements(tx, project, now, LEARN_STATEMENTS_MAX) if ids else [],
        )

    return await ctx.database.read(read)


class FactFromMessage(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A fact that a model found in a message. It `repeats` a known fact, or an earlier one here with the same text."""

    content: fields.Content
    type: fields.Type
    message: fields.FactId
    replaces: fields.FactId | None = None
    repeats: fields.FactId | None = None


class _Repeat(NamedTuple):
    """A fact that is stated again. With `has_own_words`, its text can outlive the other messages that state it."""

    fact: FactFromMessage
    has_own_words: bool


class StoreLearned(Request[StoredFacts], frozen=True, kw_only=True):
    """Store what a model learned from messages."""

    read: Annotated[
        list[fields.FactId],
        Meta(description="Full ids of the messages read.", min_length=1, max_length=LEARN_MESSAGES_MAX),
    ]
    shown: Annotated[
        dict[str, fields.IfRevision],
        Meta(
            description="The revision of each fact that the model saw, by its full id.",
            max_length=2 * LEARN_STATEMENTS_MAX,
        ),
    ] = {}
    facts: Annotated[
        list[FactFromMessage], Meta(description="The facts learned.", max_length=limits.BATCH_FACTS_MAX)
    ] = []
    refused: Annotated[
        dict[str, fields.IfRevision],
        Meta(
            description="The revision of each fact that the model's provider refuses, by its full id.",
            max_length=LEARN_MESSAGES_MAX,
        ),
    ] = {}

    def check(self) -> None:
        if any(fact.message not in self.read for fact in self.facts):
            raise Invalid("a fact names a message that was not read", "add its full id to `read`")
        if sum(fact.replaces is not None for fact in self.facts) > replacing.REPLACES_MAX:
            raise Invalid("too many facts are replaced", f"replace at most {replacing.REPLACES_MAX} at once")


class MessagesLearned(Command[list[StoredFact]], frozen=True, kw_only=True, tag="messages_learned"):
    """The command that stores a reply's facts and its progress, unless what the model saw has changed."""

    order: ClassVar[Order] = "gossip"

    project: str
    read: tuple[str, ...]
    shown: dict[str, int]
    store: FactsStored
    spares: FactsStored
    # The messages that state a deleted fact again, and their replies.
    hiding: Hiding = Hiding()

    def apply(self, tx: Tx, log: LogAppender) -> list[StoredFact]:
        is_unread = set(self.read).issubset(messages.list_unread_ids(tx, self.project, log.ts))
        if not is_unread or not all(query_value(tx, _IS_UNCHANGED, (self.project, *one)) for one in self.shown.items()):
            raise RevisionConflict("the user's memory changed while the model was reading it", "learn again")
        stored = self.store.apply(tx, log)
        log.split_batch()
        open_spares(tx, log, [spare.id for spare in self.spares.apply(tx, log)])
        self.hiding.apply(tx, log)
        return stored


@operation(
    "message.learn",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="store_learned",
    http=("POST /v1/messages/learned",),
    access=Access(confined=True),
    serving=Serving(growing=True),
    example={"read": ["01a0c4f2-7b3e-7c11-9d52-6e8a4f3a9c2e"]},
)
async def store_learned(ctx: Context, request: StoreLearned) -> StoredFacts:
    """Store the facts from a user view's `learn`, and mark their messages as read.

    Nothing is stored if a message has been read meanwhile, or a fact in `shown` has changed.
    """
    project = require_user(ctx, "learn from messages")
    repeats: list[_Repeat] = []
    dismissed: list[Fact] = []

    def build(tx: Tx) -> list[NewFact]:
        turns = (_get_fact(tx, ctx, name) for name in request.read)
        read = [rules.name_reading(messages.find_original_id(tx, turn.id), turn) for turn in turns]
        wanted = []
        for fact in request.facts:
            message = _get_fact(tx, ctx, fact.message)
            if _was_dismissed(tx, ctx, fact.content, message):
                dismissed.extend(source_messages.list_exchange(tx, message, fact.content))
            else:
                wanted.append(fact)
        firsts = []
        for first, others in _group_statements(tx, ctx, wanted):
            if first is not None:
                firsts.append(_build_fact(tx, ctx, first))
            repeats.extend(others)
        return [*firsts, _build_progress(read, request.refused)]

    new = await ctx.database.read(build)
    store = await write.resolve_replaced(
        ctx, write.decide_all(ctx, new, allow_secret=False), [one.replaces for one in new]
    )
    spares = await ctx.database.read(lambda tx: [_build_spare(tx, ctx, repeat, store.facts) for repeat in repeats])
    *stored, _ = await ctx.journal.commit(
        MessagesLearned(
            actor=store.actor,
            at=store.at,
            project=project,
            read=tuple(request.read),
            shown=request.shown,
            store=store,
            spares=write.decide_all(ctx, list(filter(None, spares)), allow_secret=False),
            hiding=await ctx.database.read(lambda tx: plan_hiding(tx, ctx, dismissed)),
        )
    )
    duplicates = sum(fact.duplicate for fact in stored)
    return StoredFacts(facts=stored, stored=len(stored) - duplicates, duplicates=duplicates)


def _group_statements(
    tx: Tx, ctx: Context, facts: list[FactFromMessage]
) -> Iterator[tuple[FactFromMessage | None, list[_Repeat]]]:
    """Yield the fact that first makes each statement, or None for a known one, and its repeats."""
    read_stems = cache(partial(_read_stems, tx, ctx))
    groups = defaultdict(list)
    for fact in facts:
        groups[fact.content, fact.repeats].append(fact)
    for (content, known_id), group in groups.items():
        if known_id is None and len(group) == 1:
            yield group[0], []
            continue
        stated = set().union(*(read_stems(fact.message) for fact in group))
        if known_id is not None:
            known = _get_fact(tx, ctx, known_id)
            has_source = query_value(tx, _IS_READABLE, (known.project, known.source))
            stated |= read_stems(str(known.source) if has_source else known.id)
        stated &= _extract_all_stems(content)
        repeats = [_Repeat(fact, _has_stems(read_stems(fact.message), stated)) for fact in group]
        if known_id is not None:
            yield None, repeats
            continue
        replaced_id = next((fact.replaces for fact in group if fact.replaces), None)
        first, *others = sorted(repeats, key=lambda repeat: not repeat.has_own_words)
        yield structs.replace(first.fact, replaces=replaced_id), others


def _get_fact(tx: Tx, ctx: Context, name: str) -> Fact:
    return lookup.get_current(tx, lookup.resolve(tx, name, ctx.reach))


def _read_stems(tx: Tx, ctx: Context, name: str) -> set[str]:
    """Return the stems of a fact, or of a message and the question to which it replies."""
    fact = _get_fact(tx, ctx, name)
    question = messages.find_question(tx, fact, compute_effective_now(tx, ctx.now()))
    return _extract_all_stems(f"user {fact.content} {question.content if question else ''}")


def _extract_all_stems(text: str) -> set[str]:
    from cortex.memory.search.word_stems import extract_stems  # imported late for fast start-up

    size = limits.LIKENESS_CHARS  # it reads no further
    return set().union(*(extract_stems(text[start : start + size]) for start in range(0, len(text), size // 2)))


def _has_stems(stems: set[str], wanted: set[str]) -> bool:
    def is_variant(one: str, other: str) -> bool:
        return min(len(one), len(other)) >= _STEM_CHARS_MIN and (one.startswith(other) or other.startswith(one))

    return all(any(is_variant(missing, stem) for stem in stems) for missing in wanted - stems)


def _build_fact(tx: Tx, ctx: Context, fact: FactFromMessage) -> NewFact:
    message = _get_fact(tx, ctx, fact.message)
    # The application's own labels carry over, so that a filter finds a fact wherever it finds the message.
    meta = {
        name: value
        for name, value in (message.meta or {}).items()
        if not _describes_message(name) and not _has_secret("meta", {name: value})
    }
    tags = [tag for tag in message.tags if not _has_secret("tags", [tag])]
    new = NewFact(
        content=fact.content,
        type=fact.type,
        tags=list(dict.fromkeys([*tags, LEARNED_TAG]))[: limits.TAGS_MAX],
        source=message.id,
        meta={**meta, messages.LEARNED_FROM: messages.find_original_id(tx, message.id)},
        confidence="inferred",
        valid_from=Instant(message.valid_from),
    )
    new.check()
    if fact.replaces is None:
        return new
    old = _get_fact(tx, ctx, fact.replaces)
    if old.valid_from > message.valid_from:  # an old conversation was added late
        return structs.replace(
            new, valid_until=Deadline(old.valid_from), meta={**(new.meta or {}), REPLACED_BY: old.id}
        )
    return structs.replace(new, replaces=[old.id])


def _build_spare(tx: Tx, ctx: Context, repeat: _Repeat, new: tuple[RevisionContent, ...]) -> NewFact | None:
    """Build the spare for a known fact, or for the `new` one with the same text.

    If it could not take that fact's place, build a record without its text. Deleting the fact then finds the message.
    """
    spare = _build_fact(tx, ctx, repeat.fact)
    can_replace = repeat.has_own_words
    first: Fact | RevisionContent
    if repeat.fact.repeats is None:
        first = next(fact for fact in new if fact.content == spare.content)
        statement = first.id
    else:
        first = _get_fact(tx, ctx, repeat.fact.repeats)
        statement = messages.name_statement(lookup.read_history(tx, first.id)[0])  # a revision can replace `meta`
        if first.key is not None and file_parts.META_KEY not in (first.meta or {}):
            can_replace = False  # the key's next value would not end the repeat
    if first.source == spare.source:
        return None
    meta = {**(spare.meta or {}), messages.REPEATS: statement}
    meta.pop(REPLACED_BY, None)
    if not can_replace:
        meta[rules.SENT_AT] = str(spare.valid_from)
        record = build_record("Stated again", f"repeated {statement} {spare.source}", meta)
        return structs.replace(record, source=spare.source, tags=[*record.tags, LEARNED_TAG])
    end = times.from_micros(times.to_micros(str(spare.valid_from)) + 1)
    return structs.replace(spare, valid_until=Deadline(end), meta={**meta, messages.SPARE: True}, replaces=[])


def _has_secret(field: str, value: object) -> bool:
    """Check a label of a message, which may have been added with `allow_secret`."""
    from cortex.memory.facts.fact_secrets import find_secrets  # imported late for fast start-up

    return bool(find_secrets(field, json.encode(value).decode(), in_application=True))


def _describes_message(meta_key: str) -> bool:
    if meta_key in {rules.UTC_OFFSET, EDITED_AT}:
        return False
    return meta_key in {"role", "name", "imported"} or meta_key.startswith("cortex.")


def _was_dismissed(tx: Tx, ctx: Context, text: str, message: Fact) -> bool:
    """Check whether a fact with this text was forgotten, retracted or corrected after the message was written."""
    from cortex.memory.erasure import forgotten_lines  # imported late for fast start-up

    hashed = forgotten_lines.find_by_hash(tx, file_parts.derive_secret(ctx.node_key) or b"", text, "")
    flag = messages.WITH_MESSAGE
    if any(query_value(tx, _WAS_ERASED, (message.project, message.valid_from, one, flag)) for one in hashed):
        return True
    return bool(query_value(tx, _WAS_RETRACTED, (message.project, message.valid_from, text)))


def _build_progress(read: list[str], refused: dict[str, int]) -> NewFact:
    meta: dict[str, object] = {messages.READ: read}
    if refused:
        meta[messages.REFUSED] = refused
    return build_record("Read by a model", f"read {read[0]}", meta)


def build_record(content: str, key: str, meta: dict[str, object]) -> NewFact:
    """Build a record about messages. It ended long ago, so no search or briefing finds it."""
    valid_from, valid_until = RECORD_PERIOD
    return NewFact(
        content=content,
        type=PROGRESS_TYPE,
        tags=[PROGRESS_TYPE],
        key=key,
        meta=meta,
        valid_from=Instant(valid_from),
        valid_until=Deadline(valid_until),
    )
