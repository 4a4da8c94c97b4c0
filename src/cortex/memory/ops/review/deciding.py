"""The operations that let a person decide review items and let an agent propose decisions."""

import asyncio
from collections.abc import Awaitable, Sequence
from functools import partial

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, Locked
from cortex.ledger.mark_entries import PROPOSAL
from cortex.memory.ops.review import listing
from cortex.memory.ops.review.actions import ACTION_NAMES, allows_bulk, list_actions
from cortex.memory.ops.review.changes import REVISING, CaseChanges, list_endorsed
from cortex.memory.ops.review.commands import NewMark, ReviewRecorded, refuse_unvouched
from cortex.memory.ops.review.files import ReviewFiles, open_files
from cortex.memory.ops.review.model import (
    WHY_NOT_IN_BULK,
    WHY_SHARED_SINGLY,
    ActionName,
    DecideReview,
    ItemOutcome,
    ProposeReview,
    ReviewOutcome,
    explain_single_admission,
)
from cortex.memory.review import undo_log
from cortex.memory.review.cases import ReviewCase
from cortex.memory.review.rows import FactRow
from cortex.memory.review.undo_log import StepKind
from cortex.ops.context import Context
from cortex.ops.operation import Access, Private, Serving, Steps, Tool, operation
from cortex.trust.ops.votes.person import cast_person_votes, check_passphrase, is_person, score_voters


@operation(
    "review.decide",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="review_decide",
    positional=("items", "action"),
    http=("POST /v1/review/decisions",),
    access=Access(confined=True),
    serving=Serving(slow=True),
    steps=Steps(repository="review_decision"),
    private=Private(route="review"),
    example={"items": ["new-8c1d4f3a9c2e-5b07e1"], "action": "keep"},
)
async def decide(ctx: Context, request: DecideReview) -> ReviewOutcome:
    """Apply one action to items of the review queue.

    Keeping or confirming a fact also casts your vote for it. This needs the database's owner or an API key with the
    scope `admin`. For other callers, the action is only a proposal. `replace` takes a possibly related pair only if
    it is the only item, and so does `accept` with a proposal that has a vote against it.
    """
    if not is_person(ctx):
        return await _propose(ctx, request)
    return await run_to_end(_decide(ctx, request))


async def run_to_end(work: Awaitable[ReviewOutcome]) -> ReviewOutcome:
    """Delay cancellation, such as Ctrl-C, until `work` ends. Otherwise a fact could change without its undo step."""
    task = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.wait([task])
        raise


async def _decide(ctx: Context, request: DecideReview) -> ReviewOutcome:
    files = await open_files(ctx)
    await ctx.database.read(partial(refuse_unvouched, actor=ctx.caller.actor))
    cases, outcomes = await _select_cases(files, request)
    if len(set(request.items)) > 1:
        for item_id in [one for one, case in cases.items() if not allows_bulk(case, request.action)]:
            outcomes[item_id] = describe_failure(item_id, _explain_left(cases.pop(item_id), request.action))
    name = await _name_decision(files)
    # In a chain of updates, handle the oldest fact first, while its successor is still current.
    ordered = sorted(cases, key=lambda item_id: cases[item_id].rows[-1].order)
    changes = {item_id: CaseChanges(files, cases[item_id], f"{name}{n:04x}") for n, item_id in enumerate(ordered)}
    notes: list[str] = []
    if ctx.caller.at_terminal and _list_votes([*changes.values()], request.action):
        await check_passphrase(ctx)
    # A vote applies to one revision, so vote after an action that revises the fact. For other actions, vote first, in
    # case the admin key is locked.
    has_voted = request.action in REVISING or await _vote(ctx, [*changes.values()], request.action, notes)
    try:
        for item_id, change in changes.items():
            outcomes[item_id] = await _apply(item_id, change, request)
        done = [change for item_id, change in changes.items() if outcomes[item_id].error is None]
        if request.action in REVISING:
            has_voted = await _vote(ctx, done, request.action, notes)
        notes += await _score_voters(ctx, done, request.action)
    finally:
        await _record_changes(files, [*changes.values()])
    notes += [note for change in changes.values() for note in change.notes]
    listed = [outcomes[item_id] for item_id in dict.fromkeys(request.items)]
    ok = has_voted and not any(outcome.error for outcome in listed)
    return ReviewOutcome(ok=ok, outcomes=listed, notes=list(dict.fromkeys(notes)))


def _explain_left(case: ReviewCase, action: ActionName) -> Invalid:
    if case.is_proposal:
        return Invalid(f"left undecided: {explain_single_admission(case.votes_against)}", "decide it on its own")
    if action == "share":
        return Invalid(f"left undecided: {WHY_SHARED_SINGLY}", "share one fact at a time")
    return Invalid(f"left undecided: {WHY_NOT_IN_BULK}", f"{action} such pairs one at a time")


@operation(
    "review.propose",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="review_propose",
    positional=("items", "action"),
    mcp=Tool("all", title="Propose a review decision", idempotent=True, hidden=("gone",)),
    http=("POST /v1/review/proposals",),
    access=Access(confined=True),
    serving=Serving(growing=True),
    steps=Steps(repository="review_decision"),
    private=Private(route="review"),
    example={"items": ["junk-8c1d4f3a9c2e-5b07e1"], "action": "retract"},
)
async def propose(ctx: Context, request: ProposeReview) -> ReviewOutcome:
    """Suggest an action for items of the review queue. No fact changes until a person confirms it."""
    return await _propose(ctx, request)


async def _propose(ctx: Context, request: DecideReview | ProposeReview) -> ReviewOutcome:
    action = request.action
    if action == "edit":
        raise Invalid("cannot propose an edit", "revise the fact instead; the change then appears in the review")
    files = await open_files(ctx)
    cases, outcomes = await _select_cases(files, request)
    state = ACTION_NAMES.index(action) + 1
    for file, own in enumerate(files.contexts):
        marks = tuple(
            NewMark(PROPOSAL, case.subject, case.rows[-1].project, case.proposal_topic, state)
            for case in cases.values()
            if case.file == file
        )
        if marks:
            await own.journal.commit(ReviewRecorded(actor=ctx.caller.actor, at=ctx.now(), marks=marks))
    summary = f"Proposed `{action}`. A person has to confirm it in the review."
    if ctx.caller.grant.sign_in is not None and not (ctx.caller.for_model or ctx.caller.face == "mcp"):
        summary += " An admin can do that in the server's dashboard, or after `cortex connect URL --admin`."
    listed = [
        outcomes.get(item_id) or ItemOutcome(item=item_id, summary=summary) for item_id in dict.fromkeys(request.items)
    ]
    return ReviewOutcome(ok=not outcomes, outcomes=listed, proposed=True)


async def _select_cases(
    files: ReviewFiles, request: DecideReview | ProposeReview
) -> tuple[dict[str, ReviewCase], dict[str, ItemOutcome]]:
    """Return the cases to which the action applies, and a failure for each other item."""
    action = request.action
    waiting = await listing.find_named_cases(files, request.items, request.gone or {})
    cases = {}
    failures = {}
    for item_id in request.items:
        case = waiting.get(item_id.strip())
        if case is None:
            gone = Conflict(
                "the item is no longer in the queue: it was decided, or one of its facts changed",
                "list the queue again",
            )
            failures[item_id] = describe_failure(item_id, gone)
        elif action not in (names := [one.name for one in list_actions(case)]):
            wrong = Invalid(f"the action {action!r} does not apply to this item", f"use {' or '.join(names)}")
            failures[item_id] = describe_failure(item_id, wrong)
        else:
            try:
                for row in case.rows:
                    files.ctx.caller.grant.refuse_read_only(row.project)
                cases[item_id] = case
            except Forbidden as error:
                failures[item_id] = describe_failure(item_id, error)
    return cases, failures


def describe_failure(item_id: str, error: CortexError, undo: str | None = None) -> ItemOutcome:
    summary = "; ".join(filter(None, (error.message, error.hint)))
    return ItemOutcome(item=item_id, summary=summary, error=error.kind, undo=undo)


async def _name_decision(files: ReviewFiles) -> str:
    """Create a decision name that sorts after all earlier ones, even if the clock went back."""
    last_ms = max([await ctx.database.read(undo_log.read_last_time_ms) for ctx in files.contexts])
    at_ms = min(max(times.to_micros(files.ctx.now()) // 1000, last_ms + 1), 16**undo_log.TIME_DIGITS - 1)
    return f"{at_ms:012x}{files.ctx.new_salt()[:2].hex()}"


async def _apply(item_id: str, change: CaseChanges, request: DecideReview) -> ItemOutcome:
    try:
        summary = await change.apply(request.action, request.text)
    except CortexError as error:
        if isinstance(error, Locked) and request.action in ("true", "false"):
            raise  # Nothing has changed yet, so the CLI can ask for the passphrase and retry.
        return describe_failure(item_id, error, change.name if change.steps else None)
    return ItemOutcome(item=item_id, summary=summary, undo=change.name if change.steps else None)


def _list_votes(changes: Sequence[CaseChanges], action: ActionName) -> dict[str, tuple[CaseChanges, FactRow]]:
    return {
        row.id: (change, row)
        for change in changes
        for row in list_endorsed(change.case, action)
        if not change.files.is_private(row.file)
    }


async def _vote(ctx: Context, changes: Sequence[CaseChanges], action: ActionName, notes: list[str]) -> bool:
    """Cast the person's votes for an action. Return False if that failed."""
    endorsed = _list_votes(changes, action)
    try:
        previous = await cast_person_votes(ctx, dict.fromkeys(endorsed, 1), notes=notes) if endorsed else {}
    except CortexError as error:
        if isinstance(error, Locked) and action not in REVISING:
            raise
        notes.append(
            "; ".join(filter(None, (f"The decision was applied without your vote: {error.message}", error.hint)))
        )
        # A member of a team may review without being trusted to vote.
        return isinstance(error, Forbidden)
    for fact_id, (change, row) in endorsed.items():
        await change.note_vote(row, previous[fact_id])
    return True


async def _score_voters(ctx: Context, changes: Sequence[CaseChanges], action: ActionName) -> list[str]:
    """Score those who voted on accepted or discarded proposals, and return notes. An edit proves neither side right."""
    voted = {change.case.subject: change for change in changes if change.case.votes_for or change.case.votes_against}
    if not voted or action == "edit":
        return []
    is_accepted = action != "discard"
    try:
        scored = await score_voters(ctx, [*voted], 1 if is_accepted else -1)
    except CortexError as error:
        return [f"The decision holds, but nobody was scored for their votes: {error}"]
    for fact_id in scored:
        voted[fact_id].add_step(voted[fact_id].case.rows[0], StepKind.SCORED, int(is_accepted))
    return [f"The voters on {format_count(len(scored), 'proposal')} gained or lost reputation."] if scored else []


async def _record_changes(files: ReviewFiles, changes: Sequence[CaseChanges]) -> None:
    for file, ctx in enumerate(files.contexts):
        marks = tuple(mark for change in changes for own, mark in change.marks if own == file)
        if steps := tuple(step for change in changes for own, step in change.steps if own == file):
            await ctx.journal.commit(ReviewRecorded(actor=ctx.caller.actor, at=ctx.now(), marks=marks, steps=steps))
