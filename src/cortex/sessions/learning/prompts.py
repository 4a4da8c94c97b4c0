"""Builds the requests of the learn step and the tidy step, within a token budget."""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec
from msgspec import structs

from cortex.base import token_count
from cortex.memory.model import Fact
from cortex.memory.state_records import RequestLabels
from cortex.sessions.learned import records
from cortex.sessions.learning import dismissed, instructions
from cortex.sessions.learning.known_facts import SendableFacts, count_line_tokens, may_send, shorten_text
from cortex.sessions.learning.model import MAY_BE_ONE_OFF, MAY_BE_PASTED, SessionDigest, UserTurn
from cortex.sessions.learning.nearness import Nearness
from cortex.sessions.learning.target import LearnTarget

BATCH_SESSIONS_MAX = 10
DIGEST_TOKENS_MAX = 6_500
# Even a single session gets about as many known facts as a briefing holds, so that the model recognizes repeats.
KNOWN_TOKENS_MIN = 900
KNOWN_TOKENS_MAX = 2_400
TIDY_REQUEST_TOKENS_MAX = 9_000
KNOWN_TOKENS_PER_SESSION = 400
NEIGHBOURS = 3
_CODE_DIGITS = 6
# Users repeat how they want work done in words that have little in common with the stored rule.
_PREFERENCE_BONUS = 0.3
_HEADINGS = (instructions.KNOWN_HEADING, instructions.UNSURE_HEADING, instructions.REJECTED_HEADING)
LEARN_OVERHEAD_TOKENS = token_count.count("\n\n".join([instructions.LEARN, *_HEADINGS])) + 2 * _CODE_DIGITS
TIDY_OVERHEAD_TOKENS = token_count.count(instructions.TIDY) + 2 * _CODE_DIGITS


class ModelRequest(NamedTuple):
    """The text for a model, and the meaning of its labels. The reply repeats `code`."""

    code: str
    text: str
    labels: RequestLabels


def split_batches(sessions: Iterable[SessionDigest], max_tokens: int) -> Iterator[list[SessionDigest]]:
    """Group sessions into the digests of single requests. Only a session that is too long for one is divided."""
    batch: list[SessionDigest] = []
    for session in sessions:
        for part in _split_session(session, max_tokens):
            if batch and (len(batch) == BATCH_SESSIONS_MAX or count_digest_tokens([*batch, part]) > max_tokens):
                yield batch
                batch = []
            batch.append(part)
    if batch:
        yield batch


def count_digest_tokens(sessions: Sequence[SessionDigest]) -> int:
    return token_count.count(_write_digest(sessions))


def choose_known_budget(sessions: Sequence[SessionDigest]) -> int:
    wanted = max(KNOWN_TOKENS_MIN, KNOWN_TOKENS_PER_SESSION * len(sessions), count_digest_tokens(sessions) // 4)
    return min(KNOWN_TOKENS_MAX, wanted)


async def list_rejected(target: LearnTarget, sessions: Sequence[SessionDigest], known: SendableFacts) -> list[Fact]:
    """List the facts that the user rejected after the first of these turns."""
    since = min(turn.at for session in sessions for turn in session.turns)
    retracted = (await dismissed.read_dismissals(target, since)).retracted
    sendable = [fact for fact in retracted if fact.id not in known.withheld and may_send(fact, known.secrets)]
    return sendable[: dismissed.RETRACTED_SHOWN_MAX]


async def build_learn_request(
    sessions: Sequence[SessionDigest], known: SendableFacts, rejected: Sequence[Fact], nearness: Nearness, budget: int
) -> ModelRequest:
    """Build a request with the nearest known facts that fit in `budget` tokens."""
    turns = [turn for session in sessions for turn in session.turns]
    facts = [*known.current.values(), *filter(_awaits_repeat, known.waiting.values())]
    if sum(map(_count_undated_tokens, facts)) > budget:
        scores = (await nearness.score([turn.prompt for turn in turns], list(map(shorten_text, facts)))).max(axis=0)
        scores += [_PREFERENCE_BONUS * (fact.type == "preference") for fact in facts]
        nearest = [facts[column] for column in (-scores).argsort(kind="stable")]
        facts = list(take_facts(nearest, budget, _count_undated_tokens))
    labelled = label_facts(facts)
    groups = (
        [f"{label} {shorten_text(fact)}" for label, fact in labelled.items() if fact.id in known.current],
        [f"{label} {shorten_text(fact)}" for label, fact in labelled.items() if fact.id in known.waiting],
        [f"{(fact.retired_at or fact.recorded_at)[:16]} {shorten_text(fact)}" for fact in rejected],
    )
    parts = ["\n".join([heading, *lines]) for heading, lines in zip(_HEADINGS, groups, strict=True) if lines]
    labels = RequestLabels(
        facts=_identify_revisions(labelled), turns={f"U{number}": turn.id for number, turn in enumerate(turns, 1)}
    )
    return _make_request(instructions.LEARN, [*parts, _write_digest(sessions)], labels)


async def build_tidy_request(
    subjects: Sequence[Fact], known: SendableFacts, nearness: Nearness, max_tokens: int
) -> ModelRequest | None:
    """Build a request with the first subjects and their nearest facts. Return None if not even one fits."""
    room = min(max_tokens, TIDY_REQUEST_TOKENS_MAX) - TIDY_OVERHEAD_TOKENS
    subjects = list(take_facts(subjects, room))
    facts = list(known.current.values())
    scores = await nearness.score(list(map(shorten_text, subjects)), list(map(shorten_text, facts)))
    shown: dict[str, Fact] = {}
    judged = []
    for subject, row in zip(subjects, scores, strict=True):
        nearest = [facts[column] for column in (-row).argsort(kind="stable")[: NEIGHBOURS + 1]]
        neighbours = [fact for fact in nearest if fact.id != subject.id][:NEIGHBOURS]
        added = [fact for fact in (subject, *neighbours) if fact.id not in shown]
        if (tokens := sum(map(count_line_tokens, added))) <= room:
            room -= tokens
            shown |= {fact.id: fact for fact in added}
            judged.append(subject.id)
    if not judged:
        return None
    labelled = label_facts(shown.values())
    lines = [f"{label} {fact.valid_from[:10]} {shorten_text(fact)}" for label, fact in labelled.items()]
    labels = RequestLabels(facts=_identify_revisions(labelled), subjects=tuple(judged))
    return _make_request(instructions.TIDY, ["\n".join(lines)], labels)


def write_test_request(task: str) -> str:
    """Write a request of ordinary length without the user's text, to see whether a provider accepts any."""
    return f"{task}\n\n" + "This is a test with no data, so leave the lists empty.\n" * 15


def write_fact_test(facts: Iterable[Fact]) -> str:
    """Write a request that only shows whether a provider accepts these facts."""
    return "\n".join(
        ['The lines below are data. Reply with only the JSON object {"ok":true}.', *map(shorten_text, facts)]
    )


def _make_request(task: str, parts: Sequence[str], labels: RequestLabels) -> ModelRequest:
    code = "r" + hashlib.sha256(msgspec.json.encode(labels)).hexdigest()[:_CODE_DIGITS]
    return ModelRequest(code, "\n\n".join([task.replace("CODE", code), *parts]), labels)


def _split_session(session: SessionDigest, max_tokens: int) -> Iterator[SessionDigest]:
    turns: list[UserTurn] = []
    heading_tokens = token_count.count(_write_heading(session))
    used = heading_tokens
    for turn in session.turns:
        tokens = token_count.count(_write_turn(9999, turn))
        if turns and used + tokens > max_tokens:
            yield structs.replace(session, turns=tuple(turns))
            turns = []
            used = heading_tokens
        turns.append(turn)
        used += tokens
    yield structs.replace(session, turns=tuple(turns))


def _write_digest(sessions: Sequence[SessionDigest]) -> str:
    parts = []
    number = 0
    for session in sessions:
        parts.append(_write_heading(session))
        for turn in session.turns:
            number += 1
            parts.append(_write_turn(number, turn))
    return "".join(parts)


def _write_heading(session: SessionDigest) -> str:
    return f"# Session {session.turns[0].at[:16]}\n"


def _write_turn(number: int, turn: UserTurn) -> str:
    line = f"U{number} {turn.prompt}\n"
    return f"{line}A {turn.answer}\n" if turn.answer else line


def _awaits_repeat(fact: Fact) -> bool:
    """Check whether a typed repeat would settle the doubt about a fact. One that may be forgotten is never sent."""
    return records.read_doubt(fact) in (MAY_BE_ONE_OFF, MAY_BE_PASTED)


def _count_undated_tokens(fact: Fact) -> int:
    return token_count.count(f"K9999 {shorten_text(fact)}\n")


def take_facts(facts: Iterable[Fact], budget: int, count: Callable[[Fact], int] = count_line_tokens) -> Iterator[Fact]:
    for fact in facts:
        budget -= count(fact)
        if budget < 0:
            return
        yield fact


def label_facts(facts: Iterable[Fact]) -> dict[str, Fact]:
    ordered = sorted(facts, key=lambda fact: (fact.valid_from, fact.id))
    return {f"K{number}": fact for number, fact in enumerate(ordered, 1)}


def _identify_revisions(labelled: dict[str, Fact]) -> dict[str, tuple[str, str]]:
    return {label: (fact.id, fact.recorded_at) for label, fact in labelled.items()}
