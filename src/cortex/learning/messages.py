"""Learns facts from the chat messages of an application's user. All access goes through that user's view."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial

from msgspec import structs

from cortex.base import quoting, times, token_count
from cortex.base.request_base import Run
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.errors import CortexError, Invalid, NotFound, RevisionConflict, TooLarge
from cortex.learning import instructions, prompts, quotes
from cortex.learning.known_facts import shorten_text
from cortex.learning.learn_step import check_text
from cortex.learning.model import LanguageModel, UserLearnReport, UserTurn
from cortex.learning.nearness import score_words
from cortex.learning.refusals import PreparedRequest, RefusalKind, RefusalSearch
from cortex.learning.replies import ProposedUserFact, convert_item, look_up_label, parse_reply, report_rejection
from cortex.memory.learned.records import SHOWN_CHARS_MAX
from cortex.memory.model import Fact
from cortex.memory.state_records import RefusalProgress
from cortex.memory.statements.identity import identify_statement
from cortex.ops.facts.learned_messages import (
    LEARN_MESSAGES_MAX,
    FactFromMessage,
    ListUnreadMessages,
    StoreLearned,
    UnreadMessages,
)
from cortex.ops.facts.replacing import REPLACES_MAX

# One call of `learn` asks the model at most this often, unless requests are refused.
LEARN_REQUESTS_MAX = 20
# With the parts of refused requests, it stops after this many, once it has read or set aside a message.
LEARN_PARTS_MAX = 100
# It gives up after this many replies that were out of date when they arrived.
_CONFLICTS_MAX = 3
# The model sees the end of the assistant's message, where its question usually is.
_QUESTION_CHARS = 240


@dataclass
class _ChatRequest:
    """The text for a model, the meaning of its labels, and the revision of each fact in it."""

    text: str = ""
    turns: dict[str, UserTurn] = field(default_factory=dict)
    known: dict[str, Fact] = field(default_factory=dict)
    shown: dict[str, int] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)


async def learn_from_messages(call: Run, model: LanguageModel) -> UserLearnReport:
    report = UserLearnReport()
    work = _MessageWork(call, model, report)
    search = RefusalSearch(work.ask, work.withhold_fact, RefusalProgress(), report.problems, work.skip)
    conflicts = 0
    unread = await call(ListUnreadMessages())
    for _ in range(LEARN_REQUESTS_MAX):
        report.messages_left = unread.total
        unread = structs.replace(
            unread, messages=[entry for entry in unread.messages if entry.message.id not in work.skipped]
        )
        if not unread.messages:
            return report
        try:
            fitting = _ChatRequest()
            await asyncio.to_thread(_add_messages, fitting, unread)
            await search.send_all(work, [turn.id for turn in fitting.turns.values()])
        except CortexError as error:
            conflicts += 1
            if conflicts == _CONFLICTS_MAX or not isinstance(error, RevisionConflict | NotFound):
                report.problems.append(str(error))
                return report
        unread = await call(ListUnreadMessages())
    report.messages_left = unread.total
    return report


@dataclass
class _MessageWork:
    """The messages of one call of `learn`. `refused` has the revision of each fact that the provider refused."""

    call: Run
    model: LanguageModel
    report: UserLearnReport
    task: str = instructions.LEARN_USER
    refused: dict[str, int] = field(default_factory=dict)
    skipped: set[str] = field(default_factory=set)
    requests: int = 0
    has_advanced: bool = False

    async def ask(self, text: str) -> str:
        # An unfinished search is not stored, so a call that stopped earlier would be repeated forever.
        if self.requests >= LEARN_PARTS_MAX and self.has_advanced:
            raise TooLarge(
                f"stopped after {self.requests} requests, because many had to be split", "call `learn` again"
            )
        self.requests += 1
        self.report.tokens += token_count.count(text)
        return await self.model.ask(text)

    async def prepare(self, keys: Sequence[str], reduced: RefusalKind | None) -> PreparedRequest | None:
        unread = await self.call(ListUnreadMessages())
        messages = [entry for entry in unread.messages if entry.message.id in keys]
        if not messages:
            return None
        if reduced:
            messages = [structs.replace(entry, question=None) for entry in messages]
        known = [] if reduced == "size" else [fact for fact in unread.known if fact.id not in self.refused]
        request = await asyncio.to_thread(_build_request, structs.replace(unread, messages=messages, known=known))
        return PreparedRequest(request.text, list(request.known.values()), partial(self._store, request, unread.known))

    async def set_aside(self, key: str) -> None:
        await self._commit(StoreLearned(read=[key]))

    async def skip(self, key: str) -> None:
        self.skipped.add(key)
        self.has_advanced = True

    async def withhold_fact(self, fact: Fact) -> None:
        self.refused[fact.id] = fact.revision

    def describe(self, key: str) -> str:
        return f"message {key}"

    async def _store(self, request: _ChatRequest, known: list[Fact], reply: str) -> None:
        (items,) = parse_reply(reply).read_lists("facts")
        facts = await asyncio.to_thread(_check_items, request, items, known)
        read = [turn.id for turn in request.turns.values()]
        await self._commit(StoreLearned(read=read, shown=request.shown, facts=facts))
        self.report.messages += len(read)
        self.report.problems += request.problems

    async def _commit(self, request: StoreLearned) -> None:
        refused = dict(list(self.refused.items())[-LEARN_MESSAGES_MAX:])
        try:
            stored = await self.call(structs.replace(request, refused=refused))
        except Invalid:
            if not refused:
                raise
            stored = await self.call(request)  # an older server lacks the field, so each call finds these facts again
        self.has_advanced = True
        self.report.messages_left -= len(request.read)
        self.report.learned += [fact for fact in stored.facts if not fact.duplicate]


def _build_request(unread: UnreadMessages) -> _ChatRequest:
    request = _ChatRequest()
    digest = _add_messages(request, unread)
    known = [fact for fact in unread.known if not credentials.find_recognisable(fact.content)]
    scores = score_words([turn.prompt for turn in request.turns.values()], list(map(shorten_text, known))).max(axis=0)
    nearest = (known[column] for column in (-scores).argsort(kind="stable"))
    request.known = prompts.label_facts(prompts.take_facts(nearest, prompts.KNOWN_TOKENS_MAX))
    request.shown |= {fact.id: fact.revision for fact in request.known.values()}
    lines = [f"{label} {fact.valid_from[:10]} {shorten_text(fact)}" for label, fact in request.known.items()]
    request.text = "\n".join([instructions.LEARN_USER, "", instructions.KNOWN_HEADING, *(lines or ["None."]), digest])
    return request


def _add_messages(request: _ChatRequest, unread: UnreadMessages) -> str:
    """Label the oldest messages that fit in a request, and return their text."""
    digest = ""
    room = prompts.DIGEST_TOKENS_MAX
    last_place = None
    for number, one in enumerate(unread.messages, 1):
        message = one.message
        whole = _prepare_text(message)
        text = token_count.cut(whole, prompts.DIGEST_TOKENS_MAX)
        place = (message.thread, message.valid_from[:10])
        lines = "" if place == last_place else f"\n# {times.parse(message.valid_from):%A %Y-%m-%d}\n"
        if one.question is not None:
            lines += f"A {_prepare_text(one.question)[-_QUESTION_CHARS:]}\n"
        lines += f"U{number} {text}\n"
        room -= token_count.count(lines)
        if room < 0 and digest:
            break
        if text != whole:
            request.problems.append(f"message {message.id} is too long, so the model read only its beginning")
        request.turns[f"U{number}"] = UserTurn(id=message.id, at=message.valid_from, prompt=text, typed=())
        request.shown |= {fact.id: fact.revision for fact in filter(None, (message, one.question))}
        digest += lines
        last_place = place
    return digest


def _prepare_text(message: Fact) -> str:
    """Return a message without credentials, and on one line, so that it cannot pass for several."""
    text = message.content.removeprefix(f"{(message.meta or {}).get('role')}: ")
    return quoting.flatten(redact(text, credentials.find_recognisable(text)))


def _check_items(request: _ChatRequest, items: list[object], known: list[Fact]) -> list[FactFromMessage]:
    """Return the new facts of a reply, and add the reasons for rejecting the others to the request's problems."""
    statements = {identify_statement(fact.content) for fact in known}
    replaced: set[str] = set()
    facts = []
    for number, item in enumerate(items, 1):
        with report_rejection(request.problems, "facts", number):
            fact = _check_item(request, item)
            statement = identify_statement(fact.content)
            if statement in statements:
                continue
            if fact.replaces in replaced:
                fact = structs.replace(fact, replaces=None)
            if fact.replaces is not None:
                if len(replaced) == REPLACES_MAX:
                    raise Invalid(f"one reply may replace at most {REPLACES_MAX} facts")
                replaced.add(fact.replaces)
            statements.add(statement)
            facts.append(fact)
    return facts


def _check_item(request: _ChatRequest, item: object) -> FactFromMessage:
    proposed = convert_item(item, ProposedUserFact)
    text = check_text(proposed.text)
    if credentials.find_recognisable(text):
        raise Invalid("its text contains a secret")
    turn = look_up_label(request.turns, proposed.turn, "U")
    if quotes.find_quote(turn, proposed.quote) is None:
        raise Invalid(f"its quote is not in the user's message {turn.id}")
    old = look_up_label(request.known, proposed.replaces, "K") if proposed.replaces else None
    if old is not None and (old.pinned or old.verdict == "verified" or len(old.content) > SHOWN_CHARS_MAX):
        request.problems.append(f"did not replace fact {old.id}: it is pinned, verified or too long for the model")
        old = None
    kind = "preference" if proposed.type == "preference" else "knowledge"
    return FactFromMessage(content=text, type=kind, message=turn.id, replaces=old.id if old else None)
