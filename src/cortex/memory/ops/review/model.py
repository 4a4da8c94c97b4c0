"""The requests and responses of the review queue."""

import re
from typing import Annotated, Literal

from msgspec import Meta, structs

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.errors import Invalid
from cortex.memory.anchors.gone import GONE_NAMES_MAX
from cortex.memory.model import Fact, UserRepeats
from cortex.memory.review.cases import KINDS
from cortex.memory.review.cases import ReviewKind as ReviewKind  # noqa: PLC0414  # re-exported from this module
from cortex.ops import fields
from cortex.ops.operation import Request
from cortex.sessions.learned.records import Quote
from cortex.trust.votes.check_results import Evidence

# The page size in the terminal and the dashboard. Each item on a page is selected with one digit.
REVIEW_PAGE_ITEMS = 10
REVIEW_ITEMS_MAX = 200
GONE_FACTS_MAX = 1_000
# Why a request for several items leaves a pair undecided.
WHY_NOT_IN_BULK = "the facts are only possibly related, and both may be true"
WHY_SHARED_SINGLY = "sharing cannot be undone"
NO_ITEMS_BUT_INCOMPLETE = "No items were found, but the check was incomplete."

ActionName = Literal[
    "true", "false", "replace", "both", "confirm", "accept", "discard", "merge", "keep", "edit", "pin", "retract",
    "revert", "trim", "share",
]  # fmt: skip
ITEM_ID = re.compile(rf"({'|'.join(KINDS)})-([0-9a-f]{{12}})-[0-9a-f]{{6}}")

ItemId = Annotated[
    str, Meta(description="The `id` of a review item. It changes when its facts change.", min_length=1, max_length=200)
]
PendingCount = Annotated[int, Meta(description="The number of items that need a decision.")]
VoteCount = Annotated[int | None, Meta(description="Votes of any weight. Null from a device.")]
GoneNames = Annotated[
    dict[str, Annotated[list[Annotated[str, Meta(max_length=300)]], Meta(max_length=GONE_NAMES_MAX)]],
    Meta(
        description="By fact id, the paths and scripts that are gone from the caller's clone. Cortex fills this in.",
        max_length=GONE_FACTS_MAX,
    ),
]


class ReviewAction(Result, frozen=True, kw_only=True):
    """One way to decide an item. `key` is its keyboard shortcut. With `needs_text`, the action takes a new text."""

    name: ActionName
    key: str
    label: str
    needs_text: bool = False
    in_bulk: Annotated[bool, Meta(description="False if a request for this action must name only this item.")] = True


class ReviewFact(Result, frozen=True, kw_only=True):
    """A fact in a review item, with its role, such as `older` or `newer`. A stale fact's anchors include the diff."""

    role: str
    fact: Fact
    private: bool = False
    quote: Quote | None = None
    user_repeats: UserRepeats = 0


class ReviewProposal(Result, frozen=True, kw_only=True):
    """The action that an agent suggests for an item."""

    agent: str
    action: ActionName


class AdmissionProgress(Result, frozen=True, kw_only=True):
    """The author of a proposal to a reviewed project, and its way to admission by votes."""

    author: str
    needs_maintainer: Annotated[bool, Meta(description="True if votes cannot admit it.")]
    missing: Annotated[list[str], Meta(description="What is still needed for votes to admit it.")]
    votes_for: VoteCount = None
    votes_against: VoteCount = None


class ReviewItem(Result, frozen=True, kw_only=True):
    """One decision to make. `why` is empty if the kind needs no explanation. `edit` changes the first of `facts`."""

    id: str
    kind: ReviewKind
    why: str
    facts: list[ReviewFact]
    actions: list[ReviewAction]
    proposal: ReviewProposal | None = None
    wording: Annotated[str | None, Meta(description="The text that `trim` gives the older fact.")] = None
    optional: Annotated[bool, Meta(description="True if the item needs no decision.")] = False
    read_only: Annotated[bool, Meta(description="True if the caller may only read the item's project.")] = False
    admission: AdmissionProgress | None = None
    contradictions: Annotated[list[Evidence], Meta(description="The evidence, if the objection is from a check.")] = []

    def allows_bulk(self, action: str) -> bool:
        return any(offered.name == action and offered.in_bulk for offered in self.actions)

    def explain_single_admission(self) -> str:
        return explain_single_admission(self.admission.votes_against if self.admission else None)


class ReviewGroup(Result, frozen=True, kw_only=True):
    """The heading and the item count of one kind of review item."""

    kind: ReviewKind
    title: str
    count: int
    pending: PendingCount


class ReviewQueue(Result, frozen=True, kw_only=True):
    """A page of the review queue, most harmful items first."""

    items: list[ReviewItem]
    waiting: Annotated[int, Meta(description="The total number of items, on all pages.")]
    pending: PendingCount
    groups: list[ReviewGroup]
    older: Annotated[
        str | None, Meta(description="Pass it as `before` for older facts. Null if all facts were examined.")
    ] = None
    may_decide: Annotated[bool, Meta(description="False if the caller's decisions are only proposals.")] = False
    latest_decision: Annotated[
        str | None, Meta(description="The caller's latest decision that can be undone with `review_undo`.")
    ] = None
    notes: list[str] = []
    incomplete: Annotated[
        bool, Meta(description="True if a check of the caller's clone was incomplete. `notes` says why.")
    ] = False

    @property
    def exit_code(self) -> int:
        return 1 if self.incomplete else 0

    def describe_counts(self) -> str:
        text = f"{format_count(self.pending, 'item')} pending"
        return text if self.pending == self.waiting else f"{text}, {self.waiting - self.pending:,} optional"


class ListReview(Request[ReviewQueue], frozen=True, kw_only=True):
    """List the items awaiting review."""

    project: fields.Project | None = None
    all_projects: fields.AllProjects = False
    kinds: Annotated[list[ReviewKind], Meta(description="Only items of these kinds.", max_length=len(KINDS))] = []
    limit: Annotated[int, Meta(description="Maximum number of items.", ge=1, le=REVIEW_ITEMS_MAX)] = 50
    offset: Annotated[int, Meta(description="Number of items to skip.", ge=0, le=1_000_000)] = 0
    before: (
        Annotated[
            str, Meta(description="Continue with older facts: the `older` value of a previous result.", max_length=200)
        ]
        | None
    ) = None
    gone: GoneNames | None = None

    def narrow_to_pending(self, queue: ReviewQueue) -> ListReview | None:
        """Return a request for the kinds in which `queue` has pending items, or None if there are none."""
        kinds = [group.kind for group in queue.groups if group.pending and (not self.kinds or group.kind in self.kinds)]
        return structs.replace(self, kinds=kinds, limit=REVIEW_ITEMS_MAX) if kinds and not self.offset else None

    def report_unchecked(self, queue: ReviewQueue, reasons: list[str]) -> ReviewQueue:
        """Add the reasons for which stale items may be missing, unless only other kinds were requested."""
        if not reasons or (self.kinds and "stale" not in self.kinds):
            return queue
        return structs.replace(queue, incomplete=True, notes=list(dict.fromkeys((*queue.notes, *reasons))))


class ItemOutcome(Result, frozen=True, kw_only=True):
    """The result for one item. With an `error`, `summary` says what went wrong."""

    item: str
    summary: str
    error: Annotated[str | None, Meta(description="The kind of error, if it failed.")] = None
    undo: Annotated[str | None, Meta(description="Pass it to `review_undo` to undo the decision.")] = None


class ReviewOutcome(Result, frozen=True, kw_only=True):
    """The result of deciding or undoing. `ok` is false if any item failed."""

    ok: bool
    outcomes: list[ItemOutcome]
    proposed: Annotated[bool, Meta(description="True if this is only a proposal, which a person must confirm.")] = False
    notes: list[str] = []


ItemIds = Annotated[list[ItemId], Meta(description="Ids of review items.", min_length=1, max_length=REVIEW_ITEMS_MAX)]


def _list_item_facts(items: list[str]) -> list[str]:
    return [match[2] for item in items if (match := ITEM_ID.fullmatch(item.strip()))]


class ProposeReview(Request[ReviewOutcome], frozen=True, kw_only=True):
    """Suggest one action for items of the queue."""

    items: ItemIds
    action: Annotated[ActionName, Meta(description="One of the items' `actions`, other than `edit`.")]
    gone: GoneNames | None = None

    def list_fact_ids(self) -> list[str]:
        return _list_item_facts(self.items)


class DecideReview(Request[ReviewOutcome], frozen=True, kw_only=True):
    """Apply one action to items of the queue."""

    items: ItemIds
    action: Annotated[ActionName, Meta(description="One of the items' `actions`.")]
    text: Annotated[fields.Content, Meta(description="The new text, for `edit`.")] | None = None
    gone: GoneNames | None = None

    def check(self) -> None:
        """Raise Invalid unless `edit` has a `text` and a single item. Other actions must not have a `text`."""
        if (self.action == "edit") != (self.text is not None):
            raise Invalid("`edit` needs a text, and no other action takes one", "pass `text` with `edit` only")
        if self.text is not None:
            fields.check_content(self.text)
            if len(self.items) > 1:
                raise Invalid("cannot give several facts the same text", "edit one item at a time")

    def list_fact_ids(self) -> list[str]:
        return _list_item_facts(self.items)


class UndoReview(Request[ReviewOutcome], frozen=True, kw_only=True):
    """Undo review decisions."""

    decisions: Annotated[
        list[ItemId],
        Meta(description="The `undo` values of decisions. Default: the latest decision.", max_length=REVIEW_ITEMS_MAX),
    ] = []

    def spans_projects(self) -> bool:
        return True


def explain_single_admission(votes_against: int | None) -> str:
    """Say why a request for several items leaves a proposal undecided."""
    return "there is a vote against it" if votes_against else "it would replace a text that is newer than the proposal"


def describe_left_items(items: list[ReviewItem], action: str) -> list[str]:
    if not items:
        return []
    if action in ("accept", "pin"):
        return [
            f"Left {shorten_id(item.facts[0].fact.id)} to decide on its own: {item.explain_single_admission()}."
            for item in items
        ]
    if action == "share":
        return [f"Left {format_count(len(items), 'fact')} to share one at a time: {WHY_SHARED_SINGLY}."]
    return [f"Left {format_count(len(items), 'pair')} to decide one at a time: {WHY_NOT_IN_BULK}."]


def join_outcomes(results: list[ReviewOutcome]) -> ReviewOutcome:
    return ReviewOutcome(
        ok=all(result.ok for result in results),
        outcomes=[outcome for result in results for outcome in result.outcomes],
        proposed=any(result.proposed for result in results),
        notes=list(dict.fromkeys(note for result in results for note in result.notes)),
    )
