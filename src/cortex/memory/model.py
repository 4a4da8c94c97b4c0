"""The data types of facts, as used in requests, responses and commands."""

from collections.abc import Callable
from operator import attrgetter
from typing import Annotated, Any, Literal

from msgspec import Meta, ValidationError, convert, structs

from cortex.base.anchors import Anchor
from cortex.base.result import Doubts, Result
from cortex.base.user_projects import is_user_project
from cortex.ledger.fact_fields import FACT_FIELDS, RECORD_META_KEY, list_fields_of_type
from cortex.trust.votes.tally import Verdict

# The response to a store request lists up to this many similar facts.
NEAREST_MAX = 3
# The `meta` key under which a fact records the team file that it follows.
TEAM_META_KEY = "cortex.team"
# The `meta` key of a section that git tracks. It has the `author`, and `date` says where `valid_from` comes from: a
# `commit`, or it is `stated`. If the date is `unknown` or still `pending`, `valid_from` is only the time of the import.
GIT_META_KEY = "cortex.git"
UNKNOWN_DATES = ("unknown", "pending")
# The `meta` key of a private entry that was edited after `private share`. It holds the id of the shared fact.
SHARED_AS_KEY = "cortex.shared_as"
# The `meta` key of a private fact that waits to be shared. It holds the ids of the shared facts that it then replaces.
UNSHARED_KEY = "cortex.unshared"
# The `meta` key of a private fact that was sent to a server, which did not confirm it and yet may have stored it.
UNCONFIRMED_KEY = "cortex.unconfirmed"
# The `meta` key of a preference that was moved or restored. It names the person whose preference it is.
PERSON_KEY = "cortex.person"
# The `meta` key of a fact that waits for admission to a reviewed project (`admission/proposals.py`).
PROPOSAL_KEY = "cortex.proposal"
# The `meta` key of a fact in a subscribed project. It has the publisher's id for it, and its `PublisherLabels`.
PUBLISHER_KEY = "cortex.publisher"
HOW_TO_VOTE = (
    "A proposed fact is not yet the team's. If you have checked one yourself, vote on it with cortex_vote or"
    " `cortex vote ID`: 1 if it is true, or -1 with a reason."
)
KNOWN_TYPES = frozenset({"knowledge", "decision", "error", "preference", "task", "episode", "pattern"})

Confidence = Literal["stated", "inferred"]


class FactFields[Tags, Data](Result, frozen=True, kw_only=True):
    """The FACT_FIELDS of a fact, in the order used in responses. Times are RFC 3339 in UTC.

    `tags` and `meta` are a list and an object in responses, and JSON text in the database.
    """

    id: str
    project: str
    content: str
    type: str
    tags: Tags
    key: str | None
    source: str | None
    meta: Data | None
    confidence: Confidence
    thread: str | None
    seq: int | None
    valid_from: str
    valid_until: str | None


# Returns the FACT_FIELDS of a fact or request as a tuple.
get_fact_fields = attrgetter(*FACT_FIELDS)
# Views show these fields as name and value, if set. Other fields, such as `type`, have a fixed place in the layout.
NAMED_FIELDS = tuple(name for name in list_fields_of_type("line", "number") if name != "type")


States = Annotated[list[str], Meta(description="A code for each of the `caveats`, such as `superseded`.")]


class Objection(Result, frozen=True, kw_only=True):
    """The highest-weighted vote against a fact that has a reason. A long reason is truncated.

    `others` counts the other votes against it. `vouched` is false if the agent is unvouched.
    """

    agent: str
    reason: str
    others: int = 0
    vouched: bool = True

    def name_voters(self, agent: str) -> str:
        """Describe the objecting voters. `agent` is the agent's name, already formatted for display."""
        return agent + ("" if self.vouched else " (unvouched)") + (f" and {self.others} more" if self.others else "")


class Fact(FactFields[list[str], dict[str, Any]], frozen=True, kw_only=True):
    """One revision of a fact. Times are RFC 3339 in UTC."""

    recorded_at: str
    retired_at: str | None
    revision: int
    actor: str
    verdict: Annotated[Verdict, Meta(description="Result of the votes on this revision.")] = "none"
    resolved: Annotated[bool, Meta(description="Whether a person decided the verdict.")] = False
    consensus_score: Annotated[float, Meta(description="From 0 to 2; 1 is neutral or no votes.")] = 1.0
    objection: Objection | None = None
    anchors: list[Anchor] = []
    pinned: Annotated[bool, Meta(description="Whether it comes first in briefings.")] = False
    states: States = []
    caveats: list[str] = []
    repeated_at: Annotated[str | None, Meta(description="When it was last stated again.")] = None

    @property
    def stated_at(self) -> str:
        """The time of its last statement, which decides whether it is later than another fact."""
        return max(self.valid_from, self.repeated_at or "")


def get_git_state(meta: dict[str, Any] | None) -> dict[str, Any]:
    state = (meta or {}).get(GIT_META_KEY)
    return state if isinstance(state, dict) else {}


def has_unknown_date(fact: Fact) -> bool:
    """Check whether a fact may be far older than its `valid_from`. It is then neither earlier nor later than others."""
    return get_git_state(fact.meta).get("date") in UNKNOWN_DATES


class PublishedOrigin(Result, frozen=True, kw_only=True):
    """The source of a fact in a subscribed project. `author` and `verdict` are the publisher's own statements."""

    publisher: Annotated[str, Meta(description="The server and its project.")]
    id: Annotated[str, Meta(description="The fact's id at the publisher.")]
    author: str
    verdict: str
    recorded_at: Annotated[str | None, Meta(description="The time of the publisher's ledger entry.")] = None
    key: Annotated[
        str | None, Meta(description="The verifier key of its proof. Null if another machine of yours checked it.")
    ] = None

    def describe(self) -> str:
        verdict = "" if self.verdict == "none" else f", {self.verdict} there"
        return f"{self.publisher}, fact {self.id} by {self.author}{verdict}"


class RecordPart(Result, frozen=True, kw_only=True, omit_defaults=True):
    """The role of a section in a decision record. `headings` are those of the sections that an outcome took in.

    If the outcome has no heading of its own, `label` is the line that announces it, such as `**Decision**`.
    `remarks` has the CRC-32 of each line that came from below the title or from the status. Every excerpt keeps those.
    """

    part: Literal["outcome", "detail"]
    status: str = ""
    headings: list[str] = []
    label: str = ""
    remarks: list[int] = []


def read_record_part(fact: Fact) -> RecordPart | None:
    if not fact.meta or RECORD_META_KEY not in fact.meta:
        return None
    try:
        return convert(fact.meta[RECORD_META_KEY], RecordPart)
    except ValidationError:
        return None


def is_resolved_false(fact: Fact) -> bool:
    return fact.resolved and fact.verdict == "disputed"


SimilarTo = Annotated[
    list[str], Meta(description="Ids of facts with nearly the same words; compare before relying on either.")
]
Contradicts = Annotated[list[str], Meta(description="Ids of facts with a different value for the same key and time.")]


CurrentFacts = Annotated[int, Meta(description="The number of facts that are current.")]
UserRepeats = Annotated[int, Meta(description="How often the user had to say it again.")]

LATER_LABEL = "later, possibly related"
Later = Annotated[
    list[Fact], Meta(description="At most one later fact that is possibly related. It is a guess, not a correction.")
]

SlotNow = Annotated[
    str | None, Meta(description="Id of the fact that is now the key's value; null if there is no key or value.")
]


class ChangedFact(Fact, frozen=True, kw_only=True):
    """A fact after a change. `slot_before` and `slot_now` are null in bulk stores."""

    slot_before: Annotated[str | None, Meta(description="Id of the fact that was the key's value before.")] = None
    slot_now: SlotNow = None
    notes: list[str] = []


class ChainFact(Result, frozen=True, kw_only=True):
    """A fact that replaced another or was replaced, with a shortened text."""

    id: str
    project: str
    content: str
    valid_from: str
    valid_until: str | None
    retracted: bool = False
    caveats: Doubts = []


Replaced = Annotated[list[ChainFact], Meta(description="Older facts that this one replaced, most recent first.")]
Versions = Annotated[list[ChainFact], Meta(description="The same statement under its last 50 other ids, oldest first.")]
ReplacedBy = Annotated[list[ChainFact], Meta(description="The fact that replaced this one, and its successors.")]


class WrittenFact(ChangedFact, frozen=True, kw_only=True):
    """A fact that was just stored or revised."""

    personal: Annotated[list[str], Meta(description="Personal data found in the input, by kind and position.")] = []
    replaced: Annotated[list[ChainFact], Meta(description="Facts ended by the request's `replaces`.")] = []


class NearbyFact(Result, frozen=True, kw_only=True):
    """A related fact in the response to a store request. A long text is truncated."""

    id: str
    project: str
    content: str
    proposed: Annotated[bool, Meta(description="True if it waits for admission to a reviewed project.")] = False
    caveats: Doubts = []


ComparedBy = Literal["meaning", "words"]
Audience = Literal["private", "local", "shared", "author"]
# The note on a fact that was stored in the private database.
PRIVATE_NOTE = "Private: it stays on this machine."
AUDIENCE_TEXTS: dict[Audience, str] = {
    "private": PRIVATE_NOTE,
    "local": "Only this machine has it.",
    "shared": "Shared: everyone with access to the project can read it.",
    "author": "Everyone with access to the project can find this preference, but only your agents are briefed with it "
    "unless it is pinned.",
}
# The prefix of the note that is added when storing a fact counts as a vote.
CONFIRMS_NOTE = "Your store confirms"


class StoredFact(WrittenFact, frozen=True, kw_only=True):
    """The result of storing a fact. If `duplicate` is true, the fact already existed and was not stored again."""

    duplicate: bool
    new_project: Annotated[bool, Meta(description="Whether this created the project.")] = False
    similar_to: SimilarTo = []
    contradicts: Contradicts = []
    replaces: Annotated[NearbyFact | None, Meta(description="The previous value of the fact's key.")] = None
    nearest: Annotated[list[NearbyFact], Meta(description="Facts that it may repeat or contradict.")] = []
    compared_by: Annotated[ComparedBy | None, Meta(description="How `nearest` was found; null if not searched.")] = None
    audience: Annotated[
        Audience | None,
        Meta(
            description="Who can read it. private, local: only this machine. shared: everyone with access to the "
            "project. author: the same, but only its author's agents are briefed with it."
        ),
    ] = None

    def describe_audience(self) -> list[str]:
        """Return the sentence that says who can read the fact, unless `notes` has it."""
        if self.audience is None or PRIVATE_NOTE in self.notes or is_user_project(self.project):
            return []
        return [AUDIENCE_TEXTS[self.audience]]


class RevisionContent(FactFields[str, str], frozen=True, kw_only=True):
    """The final content of a revision, which `apply` writes.

    `dated` is true if the caller passed `valid_from`. If it is false, the duplicate check covers the facts that are
    valid now. `personal` is reported in the response but not stored. `replaces` holds the ids of the facts to end.
    `pinned` is set by imports. If `person` is set, a preference is no duplicate of one that is briefed only to others.
    Without `inherits_pin`, the fact does not take over the pin of one that it replaces.
    """

    salt: bytes
    dated: bool
    personal: tuple[str, ...] = ()
    replaces: tuple[str, ...] = ()
    pinned: bool = False
    person: str | None = None
    inherits_pin: bool = True


class SlotValue(Result, frozen=True, kw_only=True):
    """One value of a fact key and the time in which it is valid. `until` is null if it has no end."""

    id: str
    content: str
    revision: int
    since: str
    until: str | None
    caveats: Doubts = []


ErasedIds = Annotated[list[str], Meta(description="Ids of all erased facts, including other versions.")]
KeptIds = Annotated[list[str], Meta(description="Ids of inferred versions that have none of the forgotten lines.")]
CopyIds = Annotated[list[str], Meta(description="Ids of independent facts that still contain some of the text.")]
HiddenMessages = Annotated[
    list[str], Meta(description="Ids of a user's messages that still have the text. Recall and search omit them.")
]
ServersLeft = Annotated[list[str], Meta(description="Servers that may still have the text.")]
Unscrubbed = Annotated[int, Meta(description="Erased facts whose traces await a sweep.")]
SourceFiles = Annotated[list[str], Meta(description="Imported files that the text came from. They are unchanged.")]


class ForgetReceipt(Result, frozen=True, kw_only=True):
    """The result of forgetting a fact.

    `state` is `erased` once text, salt and index rows are deleted from the database, and `scrubbed` once they are also
    gone from the raw files and the write-ahead log, and no backup or `.bak` file of Cortex may have the text.
    `residue` counts samples of the text still found in the raw files.
    """

    id: str
    state: Literal["erased", "scrubbed"]
    erased_at: str
    revisions: int
    entry: int
    residue: int
    note: Annotated[str, Meta(description="Manual steps that remain, such as deleting old backups.")]
    confirmed: Annotated[list[str], Meta(description="Other nodes that have erased it too.")] = []
    unconfirmed: Annotated[list[str], Meta(description="Nodes that erase it when they next sync.")] = []
    reasons_left: Annotated[bool, Meta(description="A receipt file may still contain reasons of votes.")] = False
    erased: ErasedIds = []
    kept: KeptIds = []
    copies: CopyIds = []
    files: SourceFiles = []
    servers_left: ServersLeft = []
    unscrubbed: Unscrubbed = 0
    messages: HiddenMessages = []

    @property
    def exit_code(self) -> int:
        """1 if a server may still have an uploaded copy, or a receipt file the reason of a vote."""
        return 1 if self.reasons_left or self.servers_left else 0


def describe_key_change(fact: Fact, before: str | None, now: str | None, format_id: Callable[[str], str]) -> list[str]:
    """Return notes on how a change affected the value of the fact's key. `format_id` formats the ids."""
    if now is None or (now == fact.id and before in {None, now}):
        return []
    if now == fact.id:
        return [f"replaces {format_id(str(before))} as the value of its key"]
    if fact.retired_at is None:
        return [f"not the current value of its key, which is {format_id(now)}"]
    note = f"its key is back to the value of {format_id(now)}: retract that too if it is wrong"
    return [note] if before == fact.id else []


def make_written_fact(
    fact: Fact, personal: tuple[str, ...], *, slot_before: str | None, slot_now: str | None
) -> WrittenFact:
    return WrittenFact(**structs.asdict(fact), personal=list(personal), slot_before=slot_before, slot_now=slot_now)


def make_stored_fact(
    fact: Fact,
    *,
    duplicate: bool,
    new_project: bool,
    similar_to: list[str],
    contradicts: list[str],
    personal: tuple[str, ...],
    slot_before: str | None,
    slot_now: str | None,
) -> StoredFact:
    return StoredFact(
        **structs.asdict(fact),
        duplicate=duplicate,
        new_project=new_project,
        similar_to=similar_to,
        contradicts=contradicts,
        personal=list(personal),
        slot_before=slot_before,
        slot_now=slot_now,
    )
