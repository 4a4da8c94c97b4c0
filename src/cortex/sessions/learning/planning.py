"""Plans a run, so that the user can see its size before anything is sent."""

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from cortex.base import times, token_count
from cortex.errors import Invalid
from cortex.sessions.keeping import follow_rewinds
from cortex.sessions.kept.captured import LESSON_TAG
from cortex.sessions.learned.daily import RUN_TOKENS_MIN, to_local_date
from cortex.sessions.learning import prompts
from cortex.sessions.learning.known_facts import SendableFacts, count_line_tokens, read_known_facts, read_secrets
from cortex.sessions.learning.model import Digests, SessionDigest
from cortex.sessions.learning.nearness import Nearness
from cortex.sessions.learning.progress import list_read_turns, list_runs
from cortex.sessions.learning.target import LearnTarget
from cortex.sessions.learning.transcripts.digests import read_digests

DEFAULT_DAYS = 30
# The tidy step gets what the learn step leaves of this budget.
TOKENS_PER_SESSION = 2_400
# The budget of a run that has no new sessions.
TIDY_ONLY_TOKENS = 30_000
# After refusals, a run may send this much more than it planned, or twice its plan.
RESEND_TOKENS = 50_000
# The tidy step gets at least this much if a captured lesson is unjudged, because briefings omit it until then.
LESSON_TIDY_TOKENS = 1_200


class PlannedSize(NamedTuple):
    """The most that one recipient gets."""

    sessions: int
    facts: int
    tokens: int


class PlannedBatch(NamedTuple):
    """The sessions of one request, and the most tokens that the request may have."""

    sessions: list[SessionDigest]
    tokens: int

    @property
    def client(self) -> str:
        return self.sessions[0].client


@dataclass(frozen=True)
class RunPlan:
    """The work of a run. `sizes` has a row for each client's transcripts, and the row None for the tidy step."""

    digests: Digests
    batches: list[PlannedBatch]
    sizes: dict[str | None, PlannedSize]
    is_daily: bool
    # The most that the run may send beyond `sizes`, as parts of refused requests.
    resend_tokens: int


async def read_unread(
    target: LearnTarget, folder: Path, since: str | None = None, clients: Collection[str] = (), is_daily: bool = False
) -> Digests:
    """Digest the turns that no run has read. A daily run also skips those of rejected items and undone runs."""
    now = target.private.now()
    start = times.read_span(since or f"{DEFAULT_DAYS}d", now)[0]
    skip = await list_read_turns(target, is_daily=is_daily)
    return await read_sessions(target, folder, start, clients, skip)


async def read_sessions(
    target: LearnTarget, folder: Path, since: str, clients: Collection[str], skip: Collection[str] = ()
) -> Digests:
    """Digest the transcripts without the stored secrets, which an agent may have recalled and repeated."""
    secrets = await read_secrets(target)
    digests = await asyncio.to_thread(
        read_digests, target.settings, folder, since=since, clients=clients, skip=skip, secrets=secrets
    )
    for outline in digests.outlines:  # no hook may have seen a rewind, and its facts must not be sent
        await follow_rewinds(target.private, outline)
    return digests


async def plan_run(
    target: LearnTarget,
    digests: Digests,
    max_tokens: int | None = None,
    is_daily: bool = False,
    tokens_left: int | None = None,
) -> RunPlan:
    """Divide the work into requests, oldest sessions first, up to `max_tokens`. This sends nothing.

    With `tokens_left`, several runs share `max_tokens` as the budget of a day, and the newest sessions come first.
    """
    if max_tokens is not None and max_tokens < RUN_TOKENS_MIN:
        raise Invalid(f"a limit of {max_tokens:,} tokens is too low", f"allow at least {RUN_TOKENS_MIN:,}")
    known = await read_known_facts(target)
    reserve = 0
    if max_tokens is None or tokens_left is None:
        batches = await _plan_batches(target, digests.sessions, known, max_tokens)
    else:
        # Earlier days' sessions and the tidy step leave half of the budget to the sessions that are still to come.
        reserve = min(max_tokens // 2, max_tokens - RUN_TOKENS_MIN)
        batches = await _plan_today_first(target, digests.sessions, known, max_tokens, tokens_left, reserve)
        max_tokens = tokens_left
    sizes: dict[str | None, PlannedSize] = {}
    for client in dict.fromkeys(batch.client for batch in batches):
        own = [batch for batch in batches if batch.client == client]
        sessions = len({session.id for batch in own for session in batch.sessions})
        sizes[client] = PlannedSize(sessions, len(known.current), sum(batch.tokens for batch in own))
    budget = TOKENS_PER_SESSION * sum(size.sessions for size in sizes.values())
    if is_daily:
        # A day's few sessions leave little room, so a daily run may use what earlier runs did not.
        earlier = [run for run in await list_runs(target) if run.sessions]
        budget += max(0, sum(TOKENS_PER_SESSION * run.sessions - run.tokens for run in earlier))
    elif not batches:
        budget = max_tokens or TIDY_ONLY_TOKENS
    planned = sum(batch.tokens for batch in batches)
    room = budget - planned
    if max_tokens is not None:
        room = min(room, max_tokens - reserve - planned)
    if any(LESSON_TAG in fact.tags for fact in known.unjudged):
        room = max(room, LESSON_TIDY_TOKENS)
    if max_tokens is not None:
        room = min(room, max_tokens - planned)
    if (batches or not is_daily) and (size := await _plan_tidying(target, known, room)):
        sizes[None] = size
    total = sum(size.tokens for size in sizes.values())
    resend_tokens = max(RESEND_TOKENS, total)
    if max_tokens is not None:
        resend_tokens = min(resend_tokens, max_tokens - total)
    return RunPlan(digests, batches, sizes, is_daily, resend_tokens)


async def _plan_today_first(
    target: LearnTarget, sessions: Sequence[SessionDigest], known: SendableFacts, budget: int, left: int, reserve: int
) -> list[PlannedBatch]:
    """Plan within the tokens that are `left` of a day's `budget`. Only today's sessions may use the `reserve`."""
    today = to_local_date(target.private.now())
    newest = sorted(sessions, key=lambda session: session.turns[-1].at, reverse=True)
    count = sum(to_local_date(session.turns[-1].at) >= today for session in newest)
    batches: list[PlannedBatch] = []
    for group, limit in ((newest[:count], left), (newest[count:], left - reserve)):
        room = limit - sum(batch.tokens for batch in batches)
        if room < RUN_TOKENS_MIN:
            break
        try:
            batches += await _plan_batches(target, group, known, room, is_newest_first=True)
        except Invalid:
            if room == budget:  # the request would not fit tomorrow either
                raise
    return batches


async def _plan_batches(
    target: LearnTarget,
    sessions: Sequence[SessionDigest],
    known: SendableFacts,
    max_tokens: int | None,
    *,
    is_newest_first: bool = False,
) -> list[PlannedBatch]:
    if not sessions:
        return []
    rejected = await prompts.list_rejected(target, sessions, known)
    overhead = prompts.LEARN_OVERHEAD_TOKENS + sum(map(count_line_tokens, rejected))
    digest_max = prompts.DIGEST_TOKENS_MAX
    if max_tokens is not None:
        digest_max = min(digest_max, (max_tokens - overhead) * 3 // 4)
    groups: list[list[SessionDigest]] = []
    for client in dict.fromkeys(session.client for session in sessions):
        groups += prompts.split_batches((one for one in sessions if one.client == client), digest_max)
    batches: list[PlannedBatch] = []
    groups.sort(key=lambda group: group[0].turns[0].at)
    if is_newest_first:
        groups.sort(key=lambda group: max(session.turns[-1].at for session in group), reverse=True)
    for group in groups:
        group.sort(key=lambda session: session.turns[0].at)
        needed = overhead + prompts.count_digest_tokens(group)
        known_tokens = prompts.choose_known_budget(group)
        if not batches:  # Later requests also have the facts that this run learns.
            facts = (*known.current.values(), *known.waiting.values())
            known_tokens = min(known_tokens, sum(map(count_line_tokens, facts)))
        tokens = needed + known_tokens
        if max_tokens is not None and sum(batch.tokens for batch in batches) + tokens > max_tokens:
            if batches:
                break
            if needed > max_tokens:
                raise Invalid(f"a limit of {max_tokens:,} tokens is too low", f"allow at least {tokens:,}")
            tokens = max_tokens
        batches.append(PlannedBatch(group, tokens))
    return batches


async def _plan_tidying(target: LearnTarget, known: SendableFacts, room: int) -> PlannedSize | None:
    nearness = Nearness(target, embeds=False)  # Words are enough to estimate the size, and the user is waiting.
    subjects = known.unjudged
    tokens = 0
    while request := await prompts.build_tidy_request(subjects, known, nearness, room - tokens):
        tokens += token_count.count(request.text)
        subjects = [fact for fact in subjects if fact.id not in request.labels.subjects]
    if not tokens:
        return None
    # The facts that the run learns first may be among the nearest.
    return PlannedSize(0, len(known.unjudged) - len(subjects), min(room, 2 * tokens))
