"""Keeps a run from learning what the user forgot or retracted after saying it.

A forgotten fact leaves at most keyed hashes, and a model may reword it. So whatever does not match such a fact, but was
said before its erasure, is held for `releasing`. All comparisons are local: a server only lists its decisions.
"""

import asyncio
from dataclasses import dataclass
from functools import cached_property, partial
from typing import NamedTuple

from msgspec import structs

from cortex.base.request_base import Instant
from cortex.db.connect import Tx
from cortex.documents.stored import file_parts
from cortex.errors import Forbidden
from cortex.memory.erasure import forgotten_lines
from cortex.memory.facts import text_lines
from cortex.memory.gate.sources import has_private_user_project
from cortex.memory.model import Fact
from cortex.memory.ops.facts.authors import list_own_logs
from cortex.memory.ops.facts.dismissals import ListDismissals
from cortex.memory.state_records import FACT_ORIGINS, USER_REPEATS
from cortex.memory.statements.judge import JudgedText, judge_statements
from cortex.memory.versions import dismissals, histories
from cortex.memory.versions.dismissals import Dismissal, DismissalList
from cortex.ops.context import Context
from cortex.sessions.kept import captured
from cortex.sessions.learned.records import read_quote
from cortex.sessions.learning.model import MAY_BE_ERASED, UserTurn
from cortex.sessions.learning.target import LearnTarget
from cortex.settings.project_detection import USER

# A request shows this many retracted facts to the model, which recognizes them in other words.
RETRACTED_SHOWN_MAX = 20

_REPEATS_ERASED = "In the same prompt, you repeated a fact that was erased later."
_RESEMBLES = "It resembles a fact that was retracted or corrected."


class DismissalCheck(NamedTuple):
    """A dismissed statement is not stored. One with a `doubt` waits in the review."""

    is_dismissed: bool
    doubt: str | None


@dataclass(frozen=True)
class _Decision:
    """A dismissal, with all ids of its statement and the turns in which the user stated or repeated it."""

    dismissal: Dismissal
    ids: set[str]
    origins: set[str]
    repeats: set[str]

    @cached_property
    def wordings(self) -> list[JudgedText]:
        fact = self.dismissal.fact
        if fact is None:
            return []
        quote = read_quote(fact)
        return _prepare_wordings(fact.content, quote.text if quote else "")


@dataclass(frozen=True)
class Dismissals:
    """A snapshot of the decisions, newest first. Read it again after waiting for a model."""

    _target: LearnTarget
    _decisions: list[_Decision]
    _unknown_before: str

    @property
    def retracted(self) -> list[Fact]:
        """The dismissed statements whose text is known, newest first."""
        facts: dict[str, Fact] = {}
        for decision in self._decisions:
            if fact := decision.dismissal.fact:
                facts.setdefault(fact.content, fact)
        return list(facts.values())

    async def judge(self, text: str, quote: str, turn: UserTurn) -> DismissalCheck:
        """Compare a statement and its quote with the decisions that were made after its turn."""
        later = [one for one in self._decisions if (one.dismissal.at or turn.at) >= turn.at]
        hashed = await self._find_by_hash(text, quote) if later else set()
        wordings = _prepare_wordings(text, quote)
        judgements = await asyncio.to_thread(lambda: [_compare(one, wordings, turn, hashed) for one in later])
        if any(one.is_dismissed for one in judgements):
            return DismissalCheck(is_dismissed=True, doubt=None)
        doubts = [one.doubt for one in judgements if one.doubt]
        if turn.at <= self._unknown_before:
            doubts.append(MAY_BE_ERASED)
        doubts.sort(key=lambda doubt: doubt == MAY_BE_ERASED)
        return DismissalCheck(is_dismissed=False, doubt=next(iter(doubts), None))

    async def _find_by_hash(self, text: str, quote: str) -> set[str]:
        hashed: set[str] = set()
        for ctx in filter(None, (self._target.private, self._target.local)):
            if secret := file_parts.derive_secret(ctx.node_key):
                find = partial(forgotten_lines.find_by_hash, secret=secret, text=text, quote=quote)
                hashed |= await ctx.database.read(find)
        return hashed


async def read_dismissals(target: LearnTarget, since: str) -> Dismissals:
    """Read the decisions after `since` against facts of the project and of `user`."""
    database = target.private.database
    now = target.private.now()
    names = {target.project, USER}
    names.update(await database.read(partial(dismissals.list_former_names, project=target.project)))
    keeps_user = await database.read(has_private_user_project)
    shared = []
    for name in sorted(names):
        if name != USER or not keeps_user:
            shared.append(await _read_shared(target, name, since))
        elif target.local is not None:
            shared.append(await _read_former_user(target.local, since))
    if target.local is not None and target.settings.is_connection:  # the decisions from before it was connected
        earlier = names - {USER}
        shared.append(await target.local.database.read(lambda tx: dismissals.list_dismissals(tx, earlier, since, now)))
    names.update(name for listed in shared for name in listed.former_names)

    def read(tx: Tx) -> Dismissals:
        private = dismissals.list_dismissals(tx, names, since, now)
        # A fact that was moved to the private database keeps its id.
        others = [one for listed in shared for one in listed.dismissals if not captured.is_used(tx, one.id)]
        ordered = sorted([*private.dismissals, *others], key=lambda one: one.at or now, reverse=True)
        unknown_before = max(listed.unknown_before or "" for listed in (private, *shared))
        return Dismissals(target, [_trace_turns(tx, one) for one in ordered], unknown_before)

    return await database.read(read)


async def _read_shared(target: LearnTarget, project: str, since: str) -> DismissalList:
    try:
        listed: DismissalList = await target.call(ListDismissals(project=project, since=Instant(since)))
    except Forbidden:  # the user can neither see nor dismiss the facts of that project
        return DismissalList(dismissals=[])
    return listed


async def _read_former_user(shared: Context, since: str) -> DismissalList:
    """Read this machine's decisions from before `user` became private. Its other shared facts are other people's."""

    def read(tx: Tx) -> DismissalList:
        own = {log.id for log in list_own_logs(tx, shared)}

        def is_own(dismissal: Dismissal) -> bool:
            rows = tx.execute("SELECT log FROM transactions WHERE subject = ?", (dismissal.id,)).fetchall()
            return not rows or any(log in own for (log,) in rows)

        listed = dismissals.list_dismissals(tx, [USER], since, shared.now())
        return structs.replace(listed, dismissals=list(filter(is_own, listed.dismissals)))

    return await shared.database.read(read)


def _trace_turns(tx: Tx, dismissal: Dismissal) -> _Decision:
    ids = histories.collect_ids(tx, [dismissal.id, *histories.list_private_ids(tx, dismissal.id)])
    origins = {origin.turn for one in ids if (origin := FACT_ORIGINS.read(tx, one))}
    repeats = {turn_id for fact_id in ids for _, turn_id in USER_REPEATS.read_group(tx, fact_id)}
    return _Decision(dismissal, set(ids), origins, repeats)


def _prepare_wordings(text: str, quote: str) -> list[JudgedText]:
    """Leave out a quote such as "no, stop", which can be about anything."""
    if text_lines.is_distinctive(text_lines.split_words(quote)):
        return [JudgedText(text), JudgedText(quote)]
    return [JudgedText(text)]


def _compare(decision: _Decision, wordings: list[JudgedText], turn: UserTurn, hashed: set[str]) -> DismissalCheck:
    is_repeat = not turn.ids.isdisjoint(decision.repeats)
    is_same = not turn.ids.isdisjoint(decision.origins) or not hashed.isdisjoint(decision.ids)
    grades = {judge_statements(one, other) for one in wordings for other in decision.wordings}
    if is_same or "identical" in grades:
        if decision.dismissal.at is None:  # the turn may be later than the decision
            return DismissalCheck(is_dismissed=False, doubt=_RESEMBLES)
        return DismissalCheck(is_dismissed=True, doubt=None)
    if decision.dismissal.fact is None:
        return DismissalCheck(is_dismissed=False, doubt=_REPEATS_ERASED if is_repeat else MAY_BE_ERASED)
    overlaps = any(_share_words(one, other) for one in wordings for other in decision.wordings)
    if any(grades) or overlaps or is_repeat:
        return DismissalCheck(is_dismissed=False, doubt=_RESEMBLES)
    return DismissalCheck(is_dismissed=False, doubt=None)


def _share_words(one: JudgedText, other: JudgedText) -> bool:
    """Check whether half of the shorter text's words are in the other. Without vectors, the judge misses rewordings."""
    common = len(one.words & other.words)
    return common > 1 and 2 * common >= min(len(one.words), len(other.words))
