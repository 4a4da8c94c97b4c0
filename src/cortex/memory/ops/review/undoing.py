"""The operation that undoes review decisions by reversing their steps."""

import re
from functools import partial
from itertools import groupby
from typing import Any

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.quoting import abridge
from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, Locked, NotFound
from cortex.ledger.mark_entries import DECISION
from cortex.memory.facts import lookup
from cortex.memory.model import Fact
from cortex.memory.ops.facts.copying import FactRestored, UnretractFact
from cortex.memory.ops.facts.pin import UnpinFact
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import ReviseFact
from cortex.memory.ops.review import listing
from cortex.memory.ops.review.changes import STAMP_BITS, compute_server_stamp, read_stamp, read_text_stamp, read_truth
from cortex.memory.ops.review.commands import NewMark, ReviewRecorded, RevisionRepeated
from cortex.memory.ops.review.deciding import describe_failure, run_to_end
from cortex.memory.ops.review.files import ReviewFiles, open_files
from cortex.memory.ops.review.model import ItemOutcome, ReviewOutcome, UndoReview
from cortex.memory.review import decisions, undo_log
from cortex.memory.review.rows import RowReader
from cortex.memory.review.undo_log import DECISION_DIGITS, ITEM_DIGITS, ReviewStep, StepKind
from cortex.memory.state_records import ASSESSMENTS
from cortex.ops.context import Context
from cortex.ops.operation import Access, Private, Serving, operation
from cortex.sessions.kept import captured
from cortex.sessions.kept.kept_sessions import IS_SAVED_SESSION
from cortex.trust.ops.votes.person import is_person, restore_person_vote, score_voters
from cortex.trust.ops.votes.resolve import ResolveFact
from cortex.trust.ops.votes.tally import TRUTHS

_QUOTED_CHARS = 60
_NAME = re.compile(rf"[0-9a-f]{{{DECISION_DIGITS}}}|[0-9a-f]{{{ITEM_DIGITS}}}")


@operation(
    "review.undo",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="review_undo",
    positional=("decisions",),
    http=("POST /v1/review/undo",),
    access=Access(scope="admin", confined=True),
    serving=Serving(slow=True),
    private=Private(route="review"),
)
async def undo(ctx: Context, request: UndoReview) -> ReviewOutcome:
    """Undo review decisions, by default your latest one.

    Their items return to the queue. A retracted fact comes back with its id and votes.
    """
    if not is_person(ctx):
        raise Forbidden("only a person can undo a decision", "use your own terminal, `cortex ui` or an admin API key")
    if wrong := [name for name in request.decisions if not _NAME.fullmatch(name)]:
        raise Invalid(
            f"invalid decision {wrong[0][:60]!r}", "pass a decision's `undo` value, or nothing for the latest"
        )
    return await run_to_end(_undo(ctx, request))


async def _undo(ctx: Context, request: UndoReview) -> ReviewOutcome:
    files = await open_files(ctx)
    steps, missing = await files.read(None, partial(_read_steps, ctx=ctx, names=request.decisions))
    if not steps:
        raise NotFound("there is no decision to undo", "it may have been undone already")
    outcomes = [describe_failure(name, NotFound("there is no such decision to undo", "")) for name in missing]
    items = [(name, list(own)) for name, own in groupby(steps, key=lambda pair: pair[1].name[:ITEM_DIGITS])]
    results = [await _undo_item(files, own) for _, own in items]
    facts = [own[-1][1].fact_id for _, own in items]
    quotes = await files.read(None, lambda reader: [_quote_fact(reader, fact_id) for fact_id in facts])
    for (name, _), fact_id, quote, result in zip(items, facts, quotes, results, strict=True):
        if isinstance(result, CortexError):
            outcomes.append(describe_failure(name, result))
        else:
            summary = " ".join([f"Undid the decision about {shorten_id(fact_id)}{quote}.", *result])
            outcomes.append(ItemOutcome(item=name, summary=summary))
    return ReviewOutcome(ok=not any(outcome.error for outcome in outcomes), outcomes=outcomes)


def _read_steps(reader: RowReader, ctx: Context, names: list[str]) -> tuple[list[tuple[int, ReviewStep]], list[str]]:
    """Read the decisions' steps, latest first, with their database indexes. Also return names with no steps."""
    names = names or [*filter(None, [listing.find_latest_decision(reader, ctx)])]
    steps = {
        (file, step)
        for name in names
        for file, (tx, _) in enumerate(reader.sources)
        for step in undo_log.read_steps(tx, ctx.reach, name)
    }
    known = {step.name[:digits] for _, step in steps for digits in (DECISION_DIGITS, ITEM_DIGITS)}
    return sorted(steps, key=lambda pair: pair[1].name, reverse=True), [name for name in names if name not in known]


async def _undo_item(files: ReviewFiles, steps: list[tuple[int, ReviewStep]]) -> list[str] | CortexError:
    """Undo the steps of one item. Return notes for the user, or the error.

    A step that can never be undone is also marked as closed, so that it does not block earlier decisions.
    """
    notes: list[str] = []
    failure: CortexError | None = None
    closed: list[tuple[int, ReviewStep, NewMark | None]] = []
    try:
        for file, step in steps:
            mark = None
            try:
                mark = await _undo_step(files, files.contexts[file], step, notes)
            except (Conflict, NotFound) as error:
                failure = failure or error
            closed.append((file, step, mark))
    except Locked:
        raise
    except CortexError as error:
        failure = error
    finally:
        for file, ctx in enumerate(files.contexts):
            if own := [(step, mark) for of, step, mark in closed if of == file]:
                marks = tuple(mark for _, mark in own if mark)
                done = tuple(step for step, _ in own)
                command = ReviewRecorded(actor=ctx.caller.actor, at=ctx.now(), marks=marks, steps=done, is_undo=True)
                await ctx.journal.commit(command)
    return notes if failure is None else failure


def _quote_fact(reader: RowReader, fact_id: str) -> str:
    """Quote the start of a fact, unless it is a saved session, whose title may be a prompt."""
    query = f"SELECT iif({IS_SAVED_SESSION}, NULL, content) FROM revision AS r WHERE fact_id = ? ORDER BY number DESC"
    texts = (query_value(tx, f"{query} LIMIT 1", (fact_id,)) for tx, _ in reader.sources)
    return next((f" (“{abridge(text, _QUOTED_CHARS)}”)" for text in texts if isinstance(text, str)), "")


async def _undo_step(files: ReviewFiles, ctx: Context, step: ReviewStep, notes: list[str]) -> NewMark | None:
    """Reverse a step in the database of `ctx`. Return any mark to write, so that the caller can batch the writes."""
    ctx.caller.grant.refuse_read_only(step.project)
    if step.kind == StepKind.MARKED:
        topic = f"{step.argument:012x}"
        state = await ctx.database.read(lambda tx: decisions.read_earlier_state(tx, step.fact_id, topic, step.name))
        return NewMark(DECISION, step.fact_id, step.project, topic, state)
    if ctx.server is not None and not await ctx.database.read(partial(captured.is_used, fact_id=step.fact_id)):
        await _undo_on_server(files, step, notes)
        return None
    fact = await ctx.database.read(lambda tx: lookup.get_current(tx, lookup.resolve(tx, step.fact_id, ctx.reach)))
    if step.kind == StepKind.RETRACTED:
        command = FactRestored(actor=ctx.caller.actor, at=ctx.now(), fact_id=fact.id)
        await _carry_assessment(files, fact, await ctx.journal.commit(command))
        notes.append(f"{shorten_id(fact.id)} was restored.")
    elif step.kind == StepKind.REVISED:
        number, stamp = divmod(step.argument, 1 << STAMP_BITS)
        _refuse_changed(fact, stamp, await ctx.database.read(partial(read_stamp, fact_id=fact.id)))
        actor = ctx.caller.actor
        restored = await ctx.journal.commit(
            RevisionRepeated(actor=actor, at=ctx.now(), fact_id=fact.id, number=number, if_revision=fact.revision)
        )
        history = await ctx.database.read(partial(lookup.read_history, fact_id=fact.id))
        await _carry_assessment(files, history[number - 1], restored)
    elif step.kind == StepKind.PINNED:
        await files.ctx.call(UnpinFact(id=fact.id))
    elif step.kind == StepKind.VOTED:
        earlier, stamp = divmod(step.argument, 1 << STAMP_BITS)
        _refuse_changed(fact, stamp, await ctx.database.read(partial(read_text_stamp, fact_id=fact.id)))
        await restore_person_vote(ctx, fact.id, earlier - 1)
    elif step.kind == StepKind.SCORED:
        notes += await _take_back_points(ctx, step)
    else:
        await _restore_resolution(files, fact, step)
    return None


async def _undo_on_server(files: ReviewFiles, step: ReviewStep, notes: list[str]) -> None:
    """Reverse a step with ordinary requests. A model's assessments are private, so the server knows of no decision."""
    call = files.ctx.call
    fact = await call(ShowFact(id=step.fact_id, history=True))
    if step.kind == StepKind.RETRACTED:
        await _carry_assessment(files, fact, await call(UnretractFact(id=fact.id)))
        notes.append(f"{shorten_id(fact.id)} was restored.")
    elif step.kind == StepKind.REVISED:
        number, stamp = divmod(step.argument, 1 << STAMP_BITS)
        _refuse_changed(fact, stamp, compute_server_stamp(fact))
        earlier = fact.revisions[number - 1]
        changes: dict[str, Any] = {"valid_until": earlier.valid_until, "meta": earlier.meta}
        changes["clear"] = [name for name, value in changes.items() if value is None]
        restored = await call(ReviseFact(id=fact.id, if_revision=fact.revision, content=earlier.content, **changes))
        await _carry_assessment(files, earlier, restored)
    else:
        await call(UnpinFact(id=fact.id))


async def _carry_assessment(files: ReviewFiles, earlier: Fact, restored: Fact) -> None:
    """Give a restored fact the assessment that a model had put on it, so that its item returns to the queue."""

    def carry(tx: Tx) -> None:
        assessment = ASSESSMENTS.read(tx, earlier.id)
        if assessment is not None and assessment.recorded_at == earlier.recorded_at:
            ASSESSMENTS.write(tx, restored.id, structs.replace(assessment, recorded_at=restored.recorded_at))

    if files.is_private(-1):
        await files.contexts[-1].database.write(carry)


def _refuse_changed(fact: Fact, recorded_stamp: int, stamp: int) -> None:
    if recorded_stamp != stamp % (1 << STAMP_BITS):
        raise Conflict(
            f"cannot undo: fact {shorten_id(fact.id)} has changed since the decision", "`cortex history` shows how"
        )


async def _take_back_points(ctx: Context, step: ReviewStep) -> list[str]:
    try:
        await score_voters(ctx, [step.fact_id], 0, before=1 if step.argument else -1)
    except CortexError as error:
        return [f"Its voters' scores were not taken back: {error}."]
    return []


async def _restore_resolution(files: ReviewFiles, fact: Fact, step: ReviewStep) -> None:
    is_true, earlier = divmod(step.argument, 3)
    if read_truth(fact) != (1 if is_true else -1):
        raise Conflict(
            f"cannot undo: the resolution of fact {shorten_id(fact.id)} has changed since the decision",
            "use `cortex resolve`",
        )
    await files.ctx.call(ResolveFact(id=fact.id, truth=TRUTHS.get(earlier - 1, "open")))
