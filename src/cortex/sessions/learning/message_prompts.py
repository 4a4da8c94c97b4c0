"""Builds the prompt for learning from a user's messages, and checks the reply. Nothing is stored in between."""

import asyncio
import base64
import textwrap
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import chain, zip_longest

import msgspec
from msgspec import Struct, structs

from cortex.base import limits, quoting, token_count
from cortex.base.request_base import Run
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.errors import Invalid, RevisionConflict, Unavailable
from cortex.memory.messages.rules import compute_local_date
from cortex.memory.model import Fact
from cortex.memory.ops.facts.learned_messages import (
    LEARN_MESSAGES_MAX,
    FactFromMessage,
    ListUnreadMessages,
    StoreLearned,
    UnreadMessage,
    UnreadMessages,
)
from cortex.memory.ops.facts.replacing import REPLACES_MAX
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.ops.users.requests import ApplyLearningReply, BuildLearningPrompt, LearningOutcome, LearningPrompt
from cortex.memory.statements.identity import identify_statement
from cortex.sessions.learned.messages import name_statement
from cortex.sessions.learned.records import SHOWN_CHARS_MAX
from cortex.sessions.learning import instructions, prompts, quotes
from cortex.sessions.learning.known_facts import shorten_text
from cortex.sessions.learning.learn_step import check_text
from cortex.sessions.learning.model import UserTurn
from cortex.sessions.learning.nearness import score_words
from cortex.sessions.learning.replies import (
    ProposedUserFact,
    convert_item,
    look_up_label,
    parse_reply,
    report_rejection,
)

# The model sees the end of the assistant's message, where its question usually is.
_QUESTION_CHARS = 240
# Each message needs room for the few facts that are nearest to it, so a large memory gets fewer messages in a request.
_KNOWN_TOKENS_PER_MESSAGE = 200
_REQUEST_TOKENS_MAX = prompts.DIGEST_TOKENS_MAX + prompts.KNOWN_TOKENS_MAX

# An embedder reads only the start of a longer text.
_QUERY_CHARS = 600
_HITS_MIN = 10


@dataclass
class _ChatRequest:
    """The text for a model, the meaning of its labels, and the revision of each fact in it."""

    text: str = ""
    turns: dict[str, UserTurn] = field(default_factory=dict)
    known: dict[str, Fact] = field(default_factory=dict)
    shown: dict[str, int] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    # The messages for which the reply had an item with a wrong quote.
    unjudged: set[str] = field(default_factory=set)


class _Ticket(Struct, frozen=True, array_like=True):
    """The ids behind a prompt's labels, and the revisions that it showed.

    It needs no signature: it has no text, and its ids are looked up among the facts of the user who presents it.
    """

    messages: list[str]
    known: list[str]
    shown: dict[str, int]


_TICKET_DECODER = msgspec.json.Decoder(_Ticket)


async def build_prompt(call: Run, asked: BuildLearningPrompt) -> LearningPrompt:
    unread = await call(ListUnreadMessages())
    without = set(asked.without)
    messages = [entry for entry in unread.messages if entry.message.id not in without]
    if asked.only:
        messages = [entry for entry in messages if entry.message.id in asked.only]
    if not messages:
        return LearningPrompt(prompt="", ticket="", messages=[], known=[], unread=unread.total)
    if asked.context != "all":
        messages = [structs.replace(entry, question=None) for entry in messages]
    known = [] if asked.context == "none" else [fact for fact in unread.known if fact.id not in without]
    request = await _build_request(call, messages, known)
    known = list(request.known.values())
    ticket = _Ticket([turn.id for turn in request.turns.values()], [fact.id for fact in known], request.shown)
    return LearningPrompt(
        prompt=request.text,
        ticket=base64.urlsafe_b64encode(msgspec.json.encode(ticket)).decode(),
        messages=ticket.messages,
        known=known,
        unread=unread.total,
    )


async def apply_reply(call: Run, asked: ApplyLearningReply) -> LearningOutcome:
    try:
        ticket = _TICKET_DECODER.decode(base64.urlsafe_b64decode(asked.ticket))
    except ValueError, msgspec.DecodeError, RecursionError:
        raise Invalid("invalid ticket", "pass the `ticket` that came with the prompt") from None
    (items,) = (await asyncio.to_thread(parse_reply, asked.reply)).read_lists("facts")
    unread = await call(ListUnreadMessages())
    request = await asyncio.to_thread(_restore_labels, ticket, unread)
    facts = await asyncio.to_thread(_check_items, request, items, unread.known)
    refused = [*asked.refused.items(), *((message_id, ticket.shown[message_id]) for message_id in request.unjudged)]
    store = StoreLearned(
        read=ticket.messages, shown=ticket.shown, facts=facts, refused=dict(refused[:LEARN_MESSAGES_MAX])
    )
    stored = await call(store)
    learned = [fact for fact in stored.facts if not fact.duplicate]
    return LearningOutcome(learned=learned, messages=len(ticket.messages), problems=request.problems)


def _restore_labels(ticket: _Ticket, unread: UnreadMessages) -> _ChatRequest:
    """Look up the messages and facts of a prompt, so that the reply is checked against the stored texts."""
    request = _ChatRequest()
    known = _select_unchanged(ticket, ticket.known, unread.known)
    request.known = prompts.label_facts(known)
    messages = _select_unchanged(ticket, ticket.messages, [entry.message for entry in unread.messages])
    _add_messages(request, [UnreadMessage(message=message, question=None) for message in messages], known_tokens=0)
    return request


def _select_unchanged(ticket: _Ticket, ids: list[str], facts: list[Fact]) -> list[Fact]:
    unchanged = {fact.id: fact for fact in facts if ticket.shown.get(fact.id) == fact.revision}
    if not unchanged.keys() >= set(ids):
        raise RevisionConflict("the user's memory changed while the model was reading it", "learn again")
    return [unchanged[fact_id] for fact_id in ids]


async def _build_request(call: Run, messages: list[UnreadMessage], known: list[Fact]) -> _ChatRequest:
    request = _ChatRequest()
    known_tokens = await asyncio.to_thread(sum, map(_count_line_tokens, known))
    digest = await asyncio.to_thread(_add_messages, request, messages, known_tokens=known_tokens)
    budget = _choose_known_budget(len(request.turns), known_tokens)
    if budget < known_tokens:
        texts = [turn.prompt for turn in request.turns.values()]
        known = await _rank_facts(call, texts, known, wanted=len(known) * budget // known_tokens)
    sendable = (fact for fact in known if not credentials.find_recognisable(fact.content))
    request.known = await asyncio.to_thread(
        prompts.label_facts, prompts.take_facts(sendable, budget, _count_line_tokens)
    )
    request.shown |= {fact.id: fact.revision for fact in request.known.values()}
    lines = [_write_line(label, fact) for label, fact in request.known.items()]
    request.text = "\n".join([instructions.LEARN_USER, "", instructions.KNOWN_HEADING, *(lines or ["None."]), digest])
    return request


def _write_line(label: str, fact: Fact) -> str:
    return f"{label} {compute_local_date(fact)} {shorten_text(fact)}"


def _count_line_tokens(fact: Fact) -> int:
    return token_count.count(_write_line("K999", fact) + "\n")


def _choose_known_budget(message_count: int, known_tokens: int) -> int:
    return min(known_tokens, max(prompts.KNOWN_TOKENS_MAX, _KNOWN_TOKENS_PER_MESSAGE * message_count))


def _add_messages(request: _ChatRequest, messages: list[UnreadMessage], *, known_tokens: int) -> str:
    """Label the oldest messages that fit in a request with their share of the known facts, and return their text."""
    digest = ""
    tokens = 0
    last_place = None
    for number, one in enumerate(messages, 1):
        message = one.message
        whole = _prepare_text(message)
        text = token_count.cut(whole, prompts.DIGEST_TOKENS_MAX)
        day = compute_local_date(message)
        place = (message.thread, day)
        lines = "" if place == last_place else f"\n# {day:%A %Y-%m-%d}\n"
        if one.question is not None:
            lines += f"A {_prepare_text(one.question)[-_QUESTION_CHARS:]}\n"
        lines += f"U{number} {text}\n"
        tokens += token_count.count(lines)
        room = min(prompts.DIGEST_TOKENS_MAX, _REQUEST_TOKENS_MAX - _choose_known_budget(number, known_tokens))
        if tokens > room and digest:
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
    line = quoting.flatten(redact(text, credentials.find_recognisable(text)))
    return redact(line, credentials.find_recognisable(line))  # joining the lines can put a label before a secret


def _check_items(request: _ChatRequest, items: list[object], known: list[Fact]) -> list[FactFromMessage]:
    """Return the facts of a reply, and add the reasons for rejecting the others to the request's problems."""
    known_ids = {identify_statement(fact.content): fact.id for fact in known}
    firsts: dict[str, FactFromMessage] = {}
    replaced: set[str] = set()
    facts = []
    for number, item in enumerate(items, 1):
        with report_rejection(request.problems, "facts", number):
            fact = _check_item(request, item)
            statement = identify_statement(fact.content)
            if statement in known_ids:
                fact = structs.replace(fact, repeats=known_ids[statement], replaces=None)
            elif statement in firsts:
                fact = structs.replace(firsts[statement], message=fact.message, replaces=fact.replaces)
            if fact.replaces in replaced:
                fact = structs.replace(fact, replaces=None)
            if fact.replaces is not None:
                if len(replaced) == REPLACES_MAX:
                    raise Invalid(f"one reply may replace at most {REPLACES_MAX} facts")
                replaced.add(fact.replaces)
            firsts.setdefault(statement, fact)
            facts.append(fact)
    return facts


def _check_item(request: _ChatRequest, item: object) -> FactFromMessage:
    proposed = convert_item(item, ProposedUserFact)
    text = check_text(proposed.text)
    if credentials.find_recognisable(text):
        raise Invalid("its text contains a secret")
    turn = look_up_label(request.turns, proposed.turn, "U")
    if quotes.find_quote(turn, proposed.quote) is None:
        request.unjudged.add(turn.id)
        raise Invalid(f"its quote is not in the user's message {turn.id}")
    old = look_up_label(request.known, proposed.replaces, "K") if proposed.replaces else None
    if old is not None and (old.pinned or old.verdict == "verified" or len(old.content) > SHOWN_CHARS_MAX):
        request.problems.append(f"did not replace fact {old.id}: it is pinned, verified or too long for the model")
        old = None
    kind = "preference" if proposed.type == "preference" else "knowledge"
    fact = FactFromMessage(content=text, type=kind, message=turn.id, replaces=old.id if old else None)
    if proposed.repeats and not proposed.replaces:
        with suppress(Invalid):  # the fact is stated by its message, whatever it was meant to repeat
            return structs.replace(fact, repeats=look_up_label(request.known, proposed.repeats, "K").id)
    return fact


async def _rank_facts(call: Run, texts: Sequence[str], facts: list[Fact], wanted: int) -> list[Fact]:
    """Return all the facts, so that the nearest to each text are among the first `wanted`.

    "We moved to Porto" has no word of "Lives in Graz", so each text gets a semantic search. The rankings take turns,
    because a change is often less near to the old fact than an ordinary request is to many others.
    """
    queries = list(dict.fromkeys(part for text in texts for part in textwrap.wrap(text, _QUERY_CHARS)))
    # The rankings overlap, so each is longer than its share.
    top_k = min(limits.TOP_K_MAX, max(_HITS_MIN, 2 * wanted // max(1, len(queries))))
    rankings = await _search_by_meaning(call, queries, facts, top_k)
    rankings.append(await asyncio.to_thread(_rank_by_words, texts, facts))
    in_turns = filter(None, chain.from_iterable(zip_longest(*rankings)))
    return list({fact.id: fact for fact in in_turns}.values())


async def _search_by_meaning(call: Run, queries: list[str], facts: list[Fact], top_k: int) -> list[list[Fact]]:
    """Return the nearest facts for each query. There are none if embedding is off or the model is missing."""
    by_statement = {name_statement(fact): fact for fact in facts}
    types = list(dict.fromkeys(fact.type for fact in facts))[: limits.TAGS_MAX]
    rankings = []
    for query in queries:
        search = SearchFacts(query=query, mode="semantic", types=types, top_k=top_k, related=False, use_cache=False)
        try:
            hits = (await call(search)).hits
        except Unavailable as error:
            if error.reason == "no_embedder":
                return []
            raise  # a message is read only once, so it waits for the embedder
        statements = (name_statement(hit.fact) for hit in hits)
        rankings.append([by_statement[name] for name in statements if name in by_statement])
    return rankings


def _rank_by_words(texts: Sequence[str], facts: list[Fact]) -> list[Fact]:
    scores = score_words(texts, list(map(shorten_text, facts))).max(axis=0)
    return [facts[column] for column in (-scores).argsort(kind="stable")]
