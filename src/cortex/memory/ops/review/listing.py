"""The operation that lists the review queue, and the lookup of cases by item id."""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec import structs

from cortex.base.anchors import Anchor
from cortex.base.plurals import format_count
from cortex.errors import Invalid, NotFound
from cortex.ledger.mark_entries import PROPOSAL
from cortex.memory.anchors import gone, stored
from cortex.memory.facts import lookup
from cortex.memory.gate import audience
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.model import Fact
from cortex.memory.ops.anchor_states import check_facts
from cortex.memory.ops.review.actions import ACTION_NAMES, TITLES, list_actions
from cortex.memory.ops.review.files import ReviewFiles, open_files
from cortex.memory.ops.review.model import (
    ITEM_ID,
    AdmissionProgress,
    GoneNames,
    ListReview,
    ReviewFact,
    ReviewGroup,
    ReviewItem,
    ReviewProposal,
    ReviewQueue,
)
from cortex.memory.review import decisions, undo_log, updates, waiting
from cortex.memory.review.cases import KINDS, ReviewCase, make_case
from cortex.memory.review.rows import FactRow, RowReader
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Private, Steps, Tool, operation
from cortex.sessions.learned.evidence import find_quote
from cortex.settings.project_detection import USER
from cortex.trust.admission import people, policy, proposals
from cortex.trust.admission.describing import explain_need_of_maintainer
from cortex.trust.ops.votes.person import is_person
from cortex.trust.votes import standing, vote_target
from cortex.trust.votes.check_results import Evidence, parse_reason
from cortex.trust.votes.log import get_log


@operation(
    "review.list",
    effect="read",
    runs_on="project",
    method="review",
    positional=(),
    mcp=Tool("all", title="List the review queue", hidden=("gone",)),
    http=("GET /v1/review", "POST /v1/review"),
    access=Access(confined=True),
    steps=Steps(follows_renames=True, repository="review_queue"),
    private=Private(route="review"),
)
async def list_queue(ctx: Context, request: ListReview) -> ReviewQueue:
    """List the facts that a person should review, most harmful first.

    Covers disputes, possibly related pairs, stale facts, duplicates and junk. Each item has its facts and the possible
    actions. Changes nothing.
    """
    if not ctx.semantic_index.links_before_reads:
        await ctx.semantic_index.linking.hurry(during_stores=True)
    # `cortex store` links facts only by word overlap, and semantic links are much better.
    await ctx.semantic_index.link_before_read(embeds=True)
    files = await open_files(ctx)
    projects = fields.search_projects(ctx, request.project, every=request.all_projects)

    def scan(reader: RowReader) -> tuple[waiting.WaitingCases, list[tuple[FactRow, Fact]]]:
        scanned = waiting.scan_files(reader, ctx.caller.actor, request.before)
        rows = dict.fromkeys([*scanned.anchored, *_read_holding(reader, request.gone or {})])
        return scanned, [(row, reader.read_fact(row)) for row in rows]

    scanned, anchored = await files.read(projects, scan)
    stale, states, notes = await _find_stale(ctx, anchored, request.gone or {})
    cases = waiting.arrange_cases([*scanned.cases, *stale])
    counts = Counter[str](case.kind for case in cases)
    page = [case for case in cases if not request.kinds or case.kind in request.kinds][request.offset :][
        : request.limit
    ]

    def read_page(reader: RowReader) -> tuple[list[ReviewItem], Counter[str], str | None]:
        # Another process may have forgotten a fact since the scan.
        unchanged = [case for case in page if all(reader.get_anywhere(row.id) == row for row in case.rows)]
        pending = Counter[str](case.kind for case in waiting.select_pending(reader, cases))
        return (
            [_make_item(files, reader, case, states) for case in unchanged],
            pending,
            find_latest_decision(reader, ctx),
        )

    items, pending, latest = await files.read(projects, read_page)
    return ReviewQueue(
        items=items,
        waiting=len(cases),
        pending=pending.total(),
        groups=make_groups(counts, pending),
        older=scanned.older,
        may_decide=is_person(ctx),
        latest_decision=latest,
        notes=notes,
    )


def make_groups(counts: Counter[str], pending: Counter[str]) -> list[ReviewGroup]:
    kinds = (kind for kind in KINDS if counts[kind])
    return [ReviewGroup(kind=kind, title=TITLES[kind], count=counts[kind], pending=pending[kind]) for kind in kinds]


def find_latest_decision(reader: RowReader, ctx: Context) -> str | None:
    latest = (next(undo_log.read_steps(tx, ctx.reach, actor=ctx.caller.actor), None) for tx, _ in reader.sources)
    return max((step.name[: undo_log.DECISION_DIGITS] for step in latest if step), default=None)


async def find_named_cases(files: ReviewFiles, item_ids: Sequence[str], gone_names: GoneNames) -> dict[str, ReviewCase]:
    """Find the cases that are still in the queue, by item id. Raises Invalid for a malformed id."""
    ctx = files.ctx
    named = [parse_item_id(item_id) for item_id in item_ids]

    projects: set[str] = set()

    def read(reader: RowReader) -> tuple[list[ReviewCase], list[tuple[FactRow, Fact]]]:
        subjects = [(kind, fact_id) for kind, ending in named for fact_id in _resolve_ending(reader, ctx, ending)]
        rows = [row for _, fact_id in subjects if (row := reader.get(fact_id))]
        rows += [
            row for kind, fact_id in subjects if kind == "update" for row in updates.list_wordings(reader, fact_id)
        ]
        subject_ids = [fact_id for _, fact_id in subjects]
        cases = [*waiting.find_disputed(reader, rows), *waiting.find_cases(reader, rows, ctx.caller.actor, subject_ids)]
        stale = [row for row in rows if ("stale", row.id) in subjects and waiting.may_be_stale(row)]
        stale += _read_holding(reader, gone_names)
        projects.update(reader.list_projects())
        return cases, [(row, reader.read_fact(row)) for row in stale]

    cases, anchored = await files.read(None, read)
    stale, _, _ = await _find_stale(ctx, anchored, gone_names)
    by_id = {case.id: case for case in (*cases, *stale)}
    # Item ids can differ in a single project's listing, which omits rewordings in other projects. Try each project.
    for project in sorted(projects) if len(projects) > 1 else ():
        if all(item_id.strip() in by_id for item_id in item_ids):
            break
        cases, _ = await files.read((project, USER), read)
        by_id |= {case.id: case for case in cases}
    return by_id


def parse_item_id(item_id: str) -> tuple[str, str]:
    match = ITEM_ID.fullmatch(item_id.strip())
    if match is None:
        raise Invalid(f"{item_id[:60]!r} is not the id of a review item", "`cortex review --json` lists the ids")
    return match[1], match[2]


def _resolve_ending(reader: RowReader, ctx: Context, ending: str) -> list[str]:
    fact_ids = [fact_id for fact_id in reader.server_facts if fact_id.endswith(ending)]
    for tx, _ in reader.sources:
        with suppress(NotFound):  # The fact is in the other database, or was forgotten.
            fact_ids.append(lookup.resolve(tx, ending, ctx.reach))
    return fact_ids


def _read_holding(reader: RowReader, gone_names: GoneNames) -> list[FactRow]:
    reader.load(gone_names)
    return [row for row in map(reader.get, gone_names) if row and row.holds and not row.is_proposal]


async def _find_stale(
    ctx: Context, anchored: list[tuple[FactRow, Fact]], gone_names: GoneNames
) -> tuple[list[ReviewCase], stored.AnchorStates, list[str]]:
    """Return the cases of facts whose code changed, the anchor states, and a note if some could not be checked."""
    states = await check_facts(ctx, [fact for _, fact in anchored])
    cases = []
    reasons = []
    for row, fact in anchored:
        anchors = stored.attach_states(fact, states).anchors
        outdated = [anchor for anchor in anchors if anchor.is_outdated]
        names = gone_names.get(row.id, [])
        if outdated or names:
            cases.append(_make_stale_case(row, outdated, names))
        else:
            reasons += [anchor.reason for anchor in anchors if anchor.state == "unchecked"][:1]
    return (
        cases,
        states,
        [f"Cannot check the code of {format_count(len(reasons), 'fact')}: {one}." for one in reasons[:1]],
    )


def _make_stale_case(row: FactRow, outdated: list[Anchor], names: list[str]) -> ReviewCase:
    reasons = []
    if outdated:
        reasons.append(f"Its code changed: {'; '.join(one.describe() for one in outdated)}.")
    if names:
        reasons.append(f"It names something that is {gone.describe_names(names)}.")
    case = make_case("stale", row, " ".join(reasons))
    version = (case.version, [(one.address, one.diff) for one in outdated], *names)
    return case._replace(version=version, gone=tuple(names))


def _make_item(files: ReviewFiles, reader: RowReader, case: ReviewCase, states: stored.AnchorStates) -> ReviewItem:
    def describe(role: str, row: FactRow, fact: Fact | None = None) -> ReviewFact:
        shown = stored.attach_states(fact or reader.read_fact(row), states)
        is_private = files.is_private(row.file) and not row.is_on_server
        return ReviewFact(
            role=role,
            fact=shown,
            private=is_private,
            quote=find_quote(reader.sources[row.file].tx, shown) if is_private else None,
            user_repeats=len(reader.records.repeats.get(row.id, ())) if reader.records else 0,
        )

    first = case.rows[0]
    last = case.rows[-1]
    if case.kind == "update":
        facts = [*map(partial(describe, "older"), case.rows[:-1]), describe("newer", last)]
    elif case.kind == "duplicates":
        facts = [describe("kept", first), *map(partial(describe, "repeat"), case.rows[1:])]
    elif case.is_proposal:
        facts = [describe("proposed", first), *map(partial(describe, "replaces"), case.displaced)]
    elif case.kind != "changed":
        facts = [describe("fact", first)]
    elif first.holds:
        before = lookup.read_history(reader.sources[first.file].tx, first.id)[case.base - 1]
        facts = [describe("now", first), describe("before", first, before)]
    else:
        successor = reader.get(first.successor) if first.successor else None
        facts = [describe("ended", first), *([describe("replaced by", successor)] if successor else [])]
    proposal = _read_proposal(reader, case)
    return ReviewItem(
        id=case.id,
        kind=case.kind,
        why=case.why,
        facts=facts,
        actions=list_actions(case),
        proposal=proposal,
        optional=case.is_optional and proposal is None,
        wording=case.wording,
        read_only=any(_is_read_only(files, reader, row) for row in case.rows),
        admission=_read_admission(files, reader, case, facts[0].fact) if case.is_proposal else None,
        contradictions=_read_contradictions(reader, first) if facts[0].fact.objection else [],
    )


def _read_contradictions(reader: RowReader, row: FactRow) -> list[Evidence]:
    result = None if row.is_on_server else parse_reason(lookup.read_objection(reader.sources[row.file].tx, row.row_id))
    return result.evidence if result and result.verdict == "contradicted" else []


def _is_read_only(files: ReviewFiles, reader: RowReader, row: FactRow) -> bool:
    """Check for a project that the caller's grant only reads, or that a device may not change, as it is reviewed."""
    mixed = files.ctx.caller.grant.mixed
    if mixed is not None and mixed.is_read_only(row.project):
        return True
    is_on_device = files.ctx.settings.has_hub_file and not files.is_private(row.file)
    return is_on_device and policy.is_reviewed(reader.sources[row.file].tx, row.project)


def _read_admission(files: ReviewFiles, reader: RowReader, case: ReviewCase, fact: Fact) -> AdmissionProgress:
    tx = reader.sources[case.file].tx
    record = proposals.read_proposed(fact.meta)
    assert record is not None, "the case is a proposal"
    author = audience.describe_person(tx, record.by)
    needs_maintainer = bool(explain_need_of_maintainer(tx, fact, reader.now))
    progress = AdmissionProgress(author=author, needs_maintainer=needs_maintainer, missing=[])
    if files.ctx.settings.has_hub_file:  # a device has no vote ledger
        return progress
    progress = structs.replace(progress, votes_for=case.votes_for, votes_against=case.votes_against)
    if needs_maintainer:
        return progress
    digest = vote_target.find_target(tx, fact.id, EVERYWHERE).digest
    missing = []
    if (lacking := people.PEOPLE_MIN - people.count_people(tx, fact.id, digest, 1, besides=record.by)) > 0:
        missing.append(f"the support of {format_count(lacking, 'more person', 'more people')} besides its author")
    missing += standing.read_missing_support(tx, get_log(tx), fact.id, digest)
    return structs.replace(progress, missing=missing)


def _read_proposal(reader: RowReader, case: ReviewCase) -> ReviewProposal | None:
    marks = decisions.read_marks(reader.sources[case.file].tx, PROPOSAL, [case.subject])
    mark = marks[case.subject].get(case.proposal_topic)
    action = ACTION_NAMES[mark.state - 1] if mark and mark.state <= len(ACTION_NAMES) else None
    if mark is None or action is None or all(one.name != action or one.needs_text for one in list_actions(case)):
        return None
    return ReviewProposal(agent=mark.actor, action=action)
