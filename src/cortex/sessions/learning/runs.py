"""Executes a planned run with the user's models."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field, replace
from functools import partial

from msgspec import structs

from cortex.base import token_count
from cortex.base.ids import shorten_id
from cortex.errors import Conflict, CortexError, Invalid, TooLarge
from cortex.memory.model import Fact, has_unknown_date
from cortex.memory.state_records import (
    JUDGED_FACTS,
    READ_TURNS,
    JudgedFact,
    LearnRun,
    ReadTurn,
    RefusalProgress,
    RequestLabels,
)
from cortex.sessions.learning import instructions, prompts, quotes
from cortex.sessions.learning.changes import ReplyChanges
from cortex.sessions.learning.known_facts import KNOWN_FACTS_MAX, SendableFacts, count_line_tokens, read_known_facts
from cortex.sessions.learning.learn_step import check_learn_reply
from cortex.sessions.learning.model import LanguageModel, LearnReport, SessionDigest
from cortex.sessions.learning.nearness import Nearness
from cortex.sessions.learning.planning import RunPlan
from cortex.sessions.learning.progress import (
    finish_run,
    list_read_turns,
    list_rename_times,
    list_runs,
    lock_runs,
    make_run,
    save_run,
)
from cortex.sessions.learning.refusals import DivisibleWork, PreparedRequest, RefusalKind, RefusalSearch
from cortex.sessions.learning.replies import ModelReply, ProposedAssessment, convert_item, parse_reply, report_rejection
from cortex.sessions.learning.target import LearnTarget

# A small part of a refused batch still gets this many tokens of known facts.
_PART_KNOWN_TOKENS = 400
# A run with this budget can repeat an earlier run's last refused requests, and still get further.
_RECHECK_TOKENS = 10_000

OnReply = Callable[[LearnReport, int, int], None]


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
        max_tokens = sum(size.tokens for key, size in plan.sizes.items() if key in models) + plan.resend_tokens
        renames = await list_rename_times(target)
        refusals = await _read_refusals(target, recipients)
        if max_tokens >= _RECHECK_TOKENS:
            refusals.alone.clear()  # the provider or the known facts may have changed
        execution = _Execution(target, run, report, Nearness(target), on_reply, total, renames, max_tokens, refusals)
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


async def _read_refusals(target: LearnTarget, recipients: Sequence[str]) -> RefusalProgress:
    for run in reversed(await list_runs(target)):
        if run.refusals is not None and set(run.recipients).intersection(recipients):
            return run.refusals
    return RefusalProgress()


@dataclass
class _Execution:
    """A run in progress."""

    target: LearnTarget
    run: LearnRun
    report: LearnReport
    nearness: Nearness
    on_reply: OnReply | None
    total: int
    renames: set[str]
    max_tokens: int
    refusals: RefusalProgress
    done: int = 0
    failed_recipients: set[str] = field(default_factory=set)
    counted_sessions: set[str] = field(default_factory=set)
    # The result of the current planned request, with any parts into which it is split.
    part: LearnReport = field(init=False)

    async def learn(self, plan: RunPlan, models: Mapping[str | None, LanguageModel]) -> None:
        # Another run may have read some turns while the user looked at the plan.
        read = await list_read_turns(self.target, is_daily=plan.is_daily)
        for batch in plan.batches:
            model = models.get(batch.client)
            sessions = select_turns(batch.sessions, lambda turn_id: turn_id not in read)
            if not sessions:
                self.report.notes.append("Another run has just read the planned sessions. See `cortex status`.")
            if model is None or model.recipient in self.failed_recipients or not sessions:
                continue
            room = batch.tokens - prompts.LEARN_OVERHEAD_TOKENS - prompts.count_digest_tokens(sessions)
            keys = [turn.id for session in sessions for turn in session.turns]
            await self._send(model, _TurnWork(self, sessions, room), keys, self._skip_turn)

    async def tidy(self, model: LanguageModel, room: int) -> None:
        asked: set[str] = set()
        while model.recipient not in self.failed_recipients:
            room = min(room, self.max_tokens - self.run.tokens)
            known = await self.read_known()
            subjects = [fact for fact in known.unjudged if fact.id not in asked]
            request = await prompts.build_tidy_request(subjects, known, self.nearness, room)
            if request is None:
                return
            asked.update(request.labels.subjects)
            await self._send(model, _TidyWork(self, request.labels, room), request.labels.subjects)
            room -= token_count.count(request.text)

    async def read_known(self) -> SendableFacts:
        """Read the known facts, without those that a provider has refused."""
        known = await read_known_facts(self.target)
        current = {fact.id: fact for fact in await self.drop_refused(known.current.values())}
        waiting = {fact.id: fact for fact in await self.drop_refused(known.waiting.values())}
        return replace(known, current=current, waiting=waiting)

    async def drop_refused(self, facts: Iterable[Fact]) -> list[Fact]:
        """Drop refused revisions, and earlier ones, since a fact has only one record."""
        judged = await self.target.private.database.read(JUDGED_FACTS.read_all)
        refused = {fact_id: record.recorded_at for fact_id, record in judged.items() if record.is_refused}
        return [fact for fact in facts if fact.recorded_at > refused.get(fact.id, "")]

    async def withhold_revision(self, fact_id: str, recorded_at: str) -> None:
        record = JudgedFact(run=self.run.run, recorded_at=recorded_at, is_refused=True)
        await self.target.private.database.write(partial(JUDGED_FACTS.write, key=fact_id, value=record))

    async def store(self, labels: RequestLabels, sessions: Sequence[SessionDigest], reply: str) -> None:
        session_ids = {session.id for session in sessions}
        stored = LearnReport(run=self.run.run, sessions=len(session_ids - self.counted_sessions))
        self.run = await store_reply(self.target, self.run, labels, sessions, parse_reply(reply), stored, self.renames)
        self.counted_sessions |= session_ids
        _add_report(self.part, stored)

    async def _skip_turn(self, turn_id: str) -> None:
        record = ReadTurn(run=self.run.run, state="rejected")
        await self.target.private.database.write(partial(READ_TURNS.write, key=turn_id, value=record))

    async def _send(
        self,
        model: LanguageModel,
        work: DivisibleWork,
        keys: Sequence[str],
        skip: Callable[[str], Awaitable[None]] | None = None,
    ) -> None:
        self.part = LearnReport(run=self.run.run)
        before = deepcopy(self.refusals)
        search = RefusalSearch(
            partial(self._ask, model),
            lambda fact: self.withhold_revision(fact.id, fact.recorded_at),
            self.refusals,
            [],
            skip,
        )
        failures = []
        try:
            await search.send_all(work, keys)
        except CortexError as error:
            self.failed_recipients.add(model.recipient)
            failures.append(str(error))
        self.run = structs.replace(self.run, left_out=(*self.run.left_out, *search.problems))
        if self.refusals != before:
            self.run = structs.replace(self.run, refusals=deepcopy(self.refusals))
        self.part.problems += search.problems + failures
        _add_report(self.report, self.part)
        self.done += 1
        if self.on_reply is not None:
            self.on_reply(self.part, self.done, max(self.done, self.total))

    async def _ask(self, model: LanguageModel, text: str) -> str:
        tokens = token_count.count(text)
        if self.run.tokens + tokens > self.max_tokens:
            message = f"a request had to be split, and its parts reached the limit of {self.max_tokens:,} tokens"
            raise TooLarge(message, "the next run continues from there")
        self.run = structs.replace(self.run, tokens=self.run.tokens + tokens)
        self.part.tokens += tokens
        await save_run(self.target, self.run)
        return await model.ask(text)


@dataclass
class _TurnWork:
    """The turns of one planned request, which has `room` tokens for known facts."""

    execution: _Execution
    sessions: Sequence[SessionDigest]
    room: int
    task: str = instructions.LEARN

    async def prepare(self, keys: Sequence[str], reduced: RefusalKind | None) -> PreparedRequest:
        execution = self.execution
        sessions = select_turns(self.sessions, lambda turn_id: turn_id in keys)
        if reduced:
            sessions = [structs.replace(sessions[0], turns=(structs.replace(sessions[0].turns[0], answer=""),))]
        known = await execution.read_known()
        rejected = await execution.drop_refused(await prompts.list_rejected(execution.target, sessions, known))
        rejected = list(prompts.take_facts(rejected, self.room))
        room = 0 if reduced == "size" else self.room - sum(map(count_line_tokens, rejected))
        share = room * len(keys) // sum(len(session.turns) for session in self.sessions)
        room = min(room, max(share, _PART_KNOWN_TOKENS))
        request = await prompts.build_learn_request(sessions, known, rejected, execution.nearness, room)
        facts = [known.current.get(fact_id) or known.waiting[fact_id] for fact_id, _ in request.labels.facts.values()]
        return PreparedRequest(request.text, facts + rejected, partial(execution.store, request.labels, sessions))

    async def set_aside(self, key: str) -> None:
        record = ReadTurn(run=self.execution.run.run, is_refused=True)
        await self.execution.target.private.database.write(partial(READ_TURNS.write, key=key, value=record))

    def describe(self, key: str) -> str:
        session = select_turns(self.sessions, lambda turn_id: turn_id == key)[0]
        return f"the prompt of {session.turns[0].at[:19]}Z in the {session.client} session {session.id}"


@dataclass
class _TidyWork:
    """The facts to judge in one request of up to `room` tokens."""

    execution: _Execution
    labels: RequestLabels
    room: int
    task: str = instructions.TIDY

    async def prepare(self, keys: Sequence[str], reduced: RefusalKind | None) -> PreparedRequest | None:
        known = await self.execution.read_known()
        subjects = {key: known.current[key] for key in keys if key in known.current}
        if reduced == "size":
            known = replace(known, current=subjects)
        request = await prompts.build_tidy_request(list(subjects.values()), known, self.execution.nearness, self.room)
        if request is None:
            return None
        facts = [known.current[fact_id] for fact_id, _ in request.labels.facts.values()]
        return PreparedRequest(request.text, facts, partial(self.execution.store, request.labels, []))

    async def set_aside(self, key: str) -> None:
        await self.execution.withhold_revision(key, dict(self.labels.facts.values())[key])

    def describe(self, key: str) -> str:
        return f"fact {key}"


def _add_report(total: LearnReport, part: LearnReport) -> None:
    for name in ("sessions", "judged", "tokens", "learned", "repeated", "marked", "problems", "notes"):
        setattr(total, name, getattr(total, name) + getattr(part, name))


async def store_reply(
    target: LearnTarget,
    run: LearnRun,
    labels: RequestLabels,
    sessions: Sequence[SessionDigest],
    reply: ModelReply,
    report: LearnReport,
    renames: set[str],
) -> LearnRun:
    """Store the valid items of a reply, and add them to `report`. Return the run with its new counts.

    `renames` is the result of `list_rename_times` from the start of the work.
    """
    changes = ReplyChanges(target, labels, await read_known_facts(target), report)
    if reply.has_prose:
        report.notes.append("Ignored the text around the JSON in the model's reply.")
    if labels.turns:
        await check_learn_reply(changes, reply, sessions)
    else:
        await _check_tidy_reply(changes, reply)
    if await list_rename_times(target) - renames:
        raise Conflict(f"cannot store the reply: the project {target.project} was renamed", "run `cortex learn` again")
    return await changes.commit(run)


async def count_remaining(target: LearnTarget, sessions: Iterable[SessionDigest], report: LearnReport) -> None:
    read = await list_read_turns(target, is_daily=False)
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


async def _check_tidy_reply(changes: ReplyChanges, reply: ModelReply) -> None:
    passing, outdated, repeats = reply.read_lists("passing", "outdated", "repeats")
    report = changes.report
    for name, items, mark_pair in (("outdated", outdated, _mark_outdated), ("repeats", repeats, _mark_repeat)):
        for number, item in enumerate(items, 1):
            with report_rejection(report.problems, name, number):
                await mark_pair(changes, convert_item(item, ProposedAssessment))
    # A fact that stands in for a hidden one stays, or briefings would have neither.
    needed = {assessment.other for assessment in (changes.known.assessments | changes.records.assessments).values()}
    for number, label in enumerate(passing, 1):
        with report_rejection(report.problems, "passing", number):
            if (fact := changes.find_fact(label)) and fact.id not in needed:
                await changes.assess_fact(fact, "passing")
    if report.problems:
        return  # A later run judges the remaining facts again.
    revisions = dict(changes.labels.facts.values())
    for fact_id in changes.labels.subjects:
        changes.records.judged[fact_id] = JudgedFact(run=report.run, recorded_at=revisions[fact_id])
    report.judged = len(changes.labels.subjects)


async def _mark_outdated(changes: ReplyChanges, proposed: ProposedAssessment) -> None:
    if (pair := _find_pair(changes, proposed)) is None:
        return
    fact, later = pair
    if later.valid_from < fact.valid_from:
        # A model would say the same again, so a rejection would keep these facts unjudged in every run.
        changes.report.notes.append(f"Did not mark {shorten_id(fact.id)} as outdated: the other fact is older.")
        return
    if has_unknown_date(fact) or has_unknown_date(later):
        changes.report.notes.append(f"Did not mark {shorten_id(fact.id)} as outdated: it is unknown which is older.")
        return
    if not proposed.keep:
        await changes.assess_fact(fact, "outdated", later.id)
        return
    kept = quotes.locate_kept_words(fact.content, proposed.keep)
    if not kept:
        changes.report.notes.append(f"Ignored the proposed wording of {shorten_id(fact.id)}, because it adds words.")
    await changes.assess_fact(fact, "partly outdated", later.id, kept)


async def _mark_repeat(changes: ReplyChanges, proposed: ProposedAssessment) -> None:
    if pair := _find_pair(changes, proposed):
        await changes.assess_fact(pair[0], "repeat", pair[1].id)


def _find_pair(changes: ReplyChanges, proposed: ProposedAssessment) -> tuple[Fact, Fact] | None:
    fact = changes.find_fact(proposed.fact)
    other = changes.find_fact(proposed.by)
    if fact is None or other is None:
        return None
    assessments = changes.known.assessments | changes.records.assessments
    successor: str | None = other.id
    while successor is not None:
        if successor == fact.id:
            raise Invalid("it would hide a fact in favour of itself")
        assessment = assessments.pop(successor, None)
        successor = assessment.other if assessment else None
    return fact, other
