"""Executes a planned run with the user's models."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from msgspec import structs

from cortex.base import token_count
from cortex.errors import Conflict, CortexError
from cortex.learning import prompts
from cortex.learning.changes import ReplyChanges
from cortex.learning.known_facts import KNOWN_FACTS_MAX, count_line_tokens, read_known_facts
from cortex.learning.learn_step import check_learn_reply
from cortex.learning.model import LanguageModel, LearnReport, SessionDigest
from cortex.learning.nearness import Nearness
from cortex.learning.planning import RunPlan
from cortex.learning.progress import finish_run, list_read_turns, list_rename_times, lock_runs, make_run, save_run
from cortex.learning.prompts import ModelRequest
from cortex.learning.replies import ModelReply, parse_reply
from cortex.learning.target import LearnTarget
from cortex.learning.tidy_step import check_tidy_reply
from cortex.memory.state_records import LearnRun, RequestLabels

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
        execution = _Execution(target, run, report, Nearness(target), on_reply, total, await list_rename_times(target))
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
    renames: set[str]
    done: int = 0
    failed_recipients: set[str] = field(default_factory=set)
    counted_sessions: set[str] = field(default_factory=set)

    async def learn(self, plan: RunPlan, models: Mapping[str | None, LanguageModel]) -> None:
        # Another run may have read some turns while the user looked at the plan.
        read = await list_read_turns(self.target, is_daily=plan.is_daily)
        for batch in plan.batches:
            model = models.get(batch.client)
            sessions = select_turns(batch.sessions, lambda turn_id: turn_id not in read)
            if model is None or model.recipient in self.failed_recipients or not sessions:
                continue
            room = batch.tokens - prompts.LEARN_OVERHEAD_TOKENS - prompts.count_digest_tokens(sessions)
            known = await read_known_facts(self.target)
            rejected = list(prompts.take_facts(await prompts.list_rejected(self.target, sessions, known), room))
            room -= sum(map(count_line_tokens, rejected))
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
            self.run = await store_reply(self.target, self.run, request.labels, sessions, reply, part, self.renames)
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
        await check_tidy_reply(changes, reply)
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
