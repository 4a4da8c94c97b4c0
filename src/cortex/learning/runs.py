"""Plans a run, and executes it with the user's models."""

import asyncio
import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec import structs

from cortex.base import times, token_count
from cortex.base.ids import shorten_id
from cortex.base.system.file_lock import hold_lock
from cortex.errors import Conflict, CortexError, Invalid, Unavailable
from cortex.learning import prompts
from cortex.learning.changes import ReplyChanges
from cortex.learning.known_facts import KNOWN_FACTS_MAX, SendableFacts, count_line_tokens, read_known_facts
from cortex.learning.learn_step import check_learn_reply
from cortex.learning.model import Digests, LanguageModel, LearnReport, SessionDigest
from cortex.learning.nearness import Nearness
from cortex.learning.prompts import ModelRequest
from cortex.learning.replies import ModelReply, parse_reply
from cortex.learning.target import LearnTarget
from cortex.learning.tidy_step import check_tidy_reply
from cortex.learning.transcripts.digests import read_digests
from cortex.memory.learned import records, status
from cortex.memory.learned.records import LearnRun, ReadTurn, RequestLabels
from cortex.memory.learned.status import locate_run_lock

DEFAULT_DAYS = 30
# The tidy step gets what the learn step leaves of this budget.
TOKENS_PER_SESSION = 2_000
# The budget of a run that has no new sessions.
TIDY_ONLY_TOKENS = 30_000

OnReply = Callable[[LearnReport, int, int], None]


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

    @property
    def is_empty(self) -> bool:
        return not self.sizes


async def read_unread(
    target: LearnTarget, folder: Path, since: str | None = None, clients: Collection[str] = (), is_daily: bool = False
) -> Digests:
    """Digest the turns that no run has read. A daily run also skips those of rejected items and undone runs."""
    now = target.private.now()
    start = times.read_span(since or f"{DEFAULT_DAYS}d", now)[0]
    skip = await _list_read_turns(target, is_daily=is_daily)
    return await asyncio.to_thread(read_digests, target.settings, folder, since=start, clients=clients, skip=skip)


async def plan_run(
    target: LearnTarget, digests: Digests, max_tokens: int | None = None, is_daily: bool = False
) -> RunPlan:
    """Divide the work into requests, oldest sessions first, up to `max_tokens`. This sends nothing."""
    if max_tokens is not None and max_tokens < TOKENS_PER_SESSION:
        raise Invalid(f"a limit of {max_tokens:,} tokens is too low", f"allow at least {TOKENS_PER_SESSION:,}")
    known = await read_known_facts(target)
    batches = await _plan_batches(target, digests.sessions, known, max_tokens)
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
    room = min(budget, max_tokens or budget) - sum(batch.tokens for batch in batches)
    if (batches or not is_daily) and (size := await _plan_tidying(target, known, room)):
        sizes[None] = size
    return RunPlan(digests, batches, sizes, is_daily)


async def _plan_batches(
    target: LearnTarget, sessions: Sequence[SessionDigest], known: SendableFacts, max_tokens: int | None
) -> list[PlannedBatch]:
    if not sessions:
        return []
    rejected = await prompts.list_rejected(target, sessions)
    overhead = prompts.LEARN_OVERHEAD_TOKENS + sum(map(count_line_tokens, rejected))
    digest_max = prompts.DIGEST_TOKENS_MAX
    if max_tokens is not None:
        digest_max = min(digest_max, (max_tokens - overhead) * 3 // 4)
    groups: list[list[SessionDigest]] = []
    for client in dict.fromkeys(session.client for session in sessions):
        groups += prompts.split_batches((one for one in sessions if one.client == client), digest_max)
    batches: list[PlannedBatch] = []
    for group in sorted(groups, key=lambda one: one[0].turns[0].at):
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
    nearness = Nearness(target)
    subjects = known.unjudged
    tokens = 0
    while request := await prompts.build_tidy_request(subjects, known, nearness, room - tokens):
        tokens += token_count.count(request.text)
        subjects = [fact for fact in subjects if fact.id not in request.labels.subjects]
    if not tokens:
        return None
    # The facts that the run learns first may be among the nearest.
    return PlannedSize(0, len(known.unjudged) - len(subjects), min(room, 2 * tokens))


async def execute_run(
    target: LearnTarget, plan: RunPlan, models: Mapping[str | None, LanguageModel], on_reply: OnReply | None = None
) -> LearnReport:
    """Send the planned requests, and store what is valid in each reply. The caller must have the user's consent.

    Work without a model is skipped, and a model that fails is not asked again.
    """
    with lock_runs(target):
        recipients = tuple(dict.fromkeys(models[key].recipient for key in plan.sizes if key in models))
        run = structs.replace(make_run(target), recipients=recipients, is_daily=plan.is_daily)
        report = LearnReport(run=run.run, problems=[*plan.digests.problems], notes=[*plan.digests.notes])
        total = sum(batch.client in models for batch in plan.batches) + (None in plan.sizes and None in models)
        execution = _Execution(target, run, report, Nearness(target), on_reply, total)
        try:
            await execution.learn(plan, models)
            if None in plan.sizes and None in models:
                await execution.tidy(models[None], plan.sizes[None].tokens)
            await count_remaining(target, plan.digests.sessions, report)
        except CortexError as error:
            report.problems.append(str(error))
        if execution.run.tokens or report.problems:
            await finish_run(target, execution.run, report)
        return report


@dataclass
class _Execution:
    """A run in progress."""

    target: LearnTarget
    run: LearnRun
    report: LearnReport
    nearness: Nearness
    on_reply: OnReply | None
    total: int
    done: int = 0
    failed_recipients: set[str] = field(default_factory=set)
    counted_sessions: set[str] = field(default_factory=set)

    async def learn(self, plan: RunPlan, models: Mapping[str | None, LanguageModel]) -> None:
        # Another run may have read some turns while the user looked at the plan.
        read = await _list_read_turns(self.target, is_daily=plan.is_daily)
        for batch in plan.batches:
            model = models.get(batch.client)
            sessions = select_turns(batch.sessions, lambda turn_id: turn_id not in read)
            if model is None or model.recipient in self.failed_recipients or not sessions:
                continue
            rejected = await prompts.list_rejected(self.target, sessions)
            room = batch.tokens - prompts.LEARN_OVERHEAD_TOKENS - prompts.count_digest_tokens(sessions)
            room -= sum(map(count_line_tokens, rejected))
            known = await read_known_facts(self.target)
            request = await prompts.build_learn_request(sessions, known, rejected, self.nearness, room)
            await self._ask(model, request, sessions)

    async def tidy(self, model: LanguageModel, room: int) -> None:
        asked: set[str] = set()
        while model.recipient not in self.failed_recipients:
            known = await read_known_facts(self.target)
            subjects = [fact for fact in known.unjudged if fact.id not in asked]
            request = await prompts.build_tidy_request(subjects, known, self.nearness, room)
            if request is None:
                return
            asked.update(request.labels.subjects)
            room -= token_count.count(request.text)
            await self._ask(model, request, [])

    async def _ask(self, model: LanguageModel, request: ModelRequest, sessions: Sequence[SessionDigest]) -> None:
        tokens = token_count.count(request.text)
        self.run = structs.replace(self.run, tokens=self.run.tokens + tokens)
        await save_run(self.target, self.run)
        session_ids = {session.id for session in sessions}
        part = LearnReport(run=self.run.run, tokens=tokens, sessions=len(session_ids - self.counted_sessions))
        try:
            reply = parse_reply(await model.ask(request.text))
            self.run = await store_reply(self.target, self.run, request.labels, sessions, reply, part)
            self.counted_sessions |= session_ids
        except CortexError as error:
            self.failed_recipients.add(model.recipient)
            part = LearnReport(run=self.run.run, tokens=tokens, problems=[str(error)])
        for name in ("sessions", "judged", "tokens", "learned", "repeated", "marked", "problems", "notes"):
            setattr(self.report, name, getattr(self.report, name) + getattr(part, name))
        self.done += 1
        if self.on_reply is not None:
            self.on_reply(part, self.done, max(self.done, self.total))


async def store_reply(
    target: LearnTarget,
    run: LearnRun,
    labels: RequestLabels,
    sessions: Sequence[SessionDigest],
    reply: ModelReply,
    report: LearnReport,
) -> LearnRun:
    """Store the valid items of a reply, and add them to `report`. Return the run with its new counts."""
    changes = ReplyChanges(target, labels, await read_known_facts(target), report)
    if reply.has_prose:
        report.notes.append("Ignored the text around the JSON in the model's reply.")
    if labels.turns:
        await check_learn_reply(changes, reply, sessions)
    else:
        await check_tidy_reply(changes, reply)
    return await changes.commit(run)


async def count_remaining(target: LearnTarget, sessions: Iterable[SessionDigest], report: LearnReport) -> None:
    read = await _list_read_turns(target, is_daily=False)
    report.sessions_left = len(select_turns(sessions, lambda turn_id: turn_id not in read))
    known = await read_known_facts(target)
    report.facts_left = len(known.unjudged)
    if not known.is_complete:
        report.notes.append(f"Only the project's newest {KNOWN_FACTS_MAX:,} facts were considered.")


def select_turns(sessions: Iterable[SessionDigest], is_wanted: Callable[[str], bool]) -> list[SessionDigest]:
    """Return the sessions with only the turns whose ids are wanted."""
    selected = []
    for session in sessions:
        turns = tuple(turn for turn in session.turns if is_wanted(turn.id))
        selected.append(structs.replace(session, turns=turns))
    return [session for session in selected if session.turns]


def make_run(target: LearnTarget) -> LearnRun:
    ctx = target.private
    return LearnRun(run=shorten_id(ctx.new_id()), project=target.project, started_at=ctx.now())


async def save_run(target: LearnTarget, run: LearnRun) -> None:
    await target.private.database.write(partial(records.write_record, name=run.run, record=run))


async def finish_run(target: LearnTarget, run: LearnRun, report: LearnReport) -> None:
    failure = report.problems[-1] if report.problems else None
    await save_run(target, structs.replace(run, ended_at=target.private.now(), failure=failure))
    if report.learned and target.settings.embedder_kind == "local":
        await target.private.semantic_index.try_embed_pending()  # Hooks find facts by meaning, but embed none.


async def list_runs(target: LearnTarget) -> list[LearnRun]:
    """List the project's runs, oldest first."""
    return await target.private.database.read(partial(status.list_project_runs, project=target.project))


@contextmanager
def lock_runs(target: LearnTarget) -> Iterator[None]:
    """Keep other processes from learning. The system releases the lock if this process is killed."""
    path = locate_run_lock(target.settings)
    try:
        handle = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        raise Unavailable(f"cannot open {path} ({error.strerror})", "make its folder writable") from None
    with ExitStack() as stack:
        stack.callback(os.close, handle)
        try:
            # `status` holds the lock for a moment, to tell a live run from a killed one.
            stack.enter_context(hold_lock(handle, path, seconds=1))
        except Unavailable:
            raise Conflict("another `cortex learn` is running", "try again when it has finished") from None
        yield


async def _list_read_turns(target: LearnTarget, *, is_daily: bool) -> set[str]:
    turns = await target.private.database.read(partial(records.list_records, kind=ReadTurn))
    return {turn_id for turn_id, turn in turns.items() if is_daily or turn.state == "read"}
