"""The shapes of facts: what comes in, what goes out, what a command carries."""

from collections.abc import Callable
from operator import attrgetter
from typing import Annotated, Any, Generic, Literal, TypeVar

from msgspec import Meta, Struct, structs

from cortex.base.anchors import Anchor
from cortex.ledger.fact_fields import FACT_FIELDS, fields_with
from cortex.votes.tally import Verdict

# How many other facts the answer to a store names.
NEAREST_MAX = 3

Confidence = Literal["stated", "inferred"]
Tags = TypeVar("Tags")
Data = TypeVar("Data")


class FactFields(Struct, Generic[Tags, Data], frozen=True, kw_only=True):
    """What a fact says (the FACT_FIELDS), in the order in which answers have it. Times are RFC 3339 in UTC.

    `tags` and `meta` are a list and an object for whoever reads them, JSON text in the database.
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


# What a fact or a request says, as a row of the FACT_FIELDS.
said_by = attrgetter(*FACT_FIELDS)
# What views show by its name, where a fact has it. The rest has a place of its own there, as `type` has.
NAMED_FIELDS = tuple(name for name in fields_with("line", "number") if name != "type")


class Objection(Struct, frozen=True, kw_only=True):
    """The weightiest vote against a fact that gives a reason; a long reason is cut. `others` vote against it too.

    `vouched` is false for an agent whose own facts a briefing sets apart.
    """

    agent: str
    reason: str
    others: int = 0
    vouched: bool = True

    def name_voters(self, agent: str) -> str:
        """Who objects, given the agent's name as it is to be written."""
        return agent + ("" if self.vouched else " (unvouched)") + (f" and {self.others} more" if self.others else "")


class Fact(FactFields[list[str], dict[str, Any]], frozen=True, kw_only=True):
    """One fact as it is believed in one of its revisions. Times are RFC 3339 in UTC."""

    recorded_at: str
    retired_at: str | None
    revision: int
    actor: str
    verdict: Annotated[Verdict, Meta(description="What the votes on this revision come to.")] = "none"
    resolved: Annotated[bool, Meta(description="Whether a person settled the verdict.")] = False
    consensus_score: Annotated[float, Meta(description="From 0 to 2; 1 is neutral, also without votes.")] = 1.0
    objection: Objection | None = None
    anchors: list[Anchor] = []
    pinned: Annotated[bool, Meta(description="Whether it comes first in briefings.")] = False


def is_resolved_false(fact: Fact) -> bool:
    """Whether a person settled that a fact is false."""
    return fact.resolved and fact.verdict == "disputed"


SimilarTo = Annotated[
    list[str], Meta(description="Ids of facts in mostly the same words; compare before relying on either.")
]
Contradicts = Annotated[
    list[str], Meta(description="Ids of facts that say something else of the same slot for the same time.")
]


LATER_LABEL = "later, on the same subject"
Later = Annotated[
    list[Fact], Meta(description="Later facts that seem to be on the same subject, newest first. They may update it.")
]

SlotNow = Annotated[
    str | None, Meta(description="Id of the fact whose value its slot has now; null without a slot, and for none.")
]


class ChangedFact(Fact, frozen=True, kw_only=True):
    """A fact as it was just changed. Both of the slot are null too where many were stored at once."""

    slot_before: Annotated[str | None, Meta(description="The same before this change.")] = None
    slot_now: SlotNow = None
    notes: list[str] = []


class ChainFact(Struct, frozen=True, kw_only=True):
    """A fact that replaced another or was replaced, with the beginning of its text."""

    id: str
    project: str
    content: str
    valid_from: str
    valid_until: str | None
    retracted: bool = False


Replaced = Annotated[list[ChainFact], Meta(description="The older facts that it replaced, the most recent first.")]
ReplacedBy = Annotated[list[ChainFact], Meta(description="The fact that replaced it, and those that followed.")]


class WrittenFact(ChangedFact, frozen=True, kw_only=True):
    """A fact as it was just stored or revised."""

    personal: Annotated[list[str], Meta(description="Personal data in what was given, by kind and place.")] = []
    replaced: Annotated[list[ChainFact], Meta(description="The facts that the request's `replaces` ended.")] = []


class NearbyFact(Struct, frozen=True, kw_only=True):
    """Another fact that the answer to a store names, with its text; a long text is cut."""

    id: str
    project: str
    content: str


ComparedBy = Literal["meaning", "words"]
# The beginning of the note on a store that counted as a vote.
CONFIRMS_NOTE = "Your store confirms"


class StoredFact(WrittenFact, frozen=True, kw_only=True):
    """A fact that was to be stored; `duplicate` says that it was there already and was not stored again."""

    duplicate: bool
    new_project: Annotated[bool, Meta(description="Whether its project was not there before.")] = False
    similar_to: SimilarTo = []
    contradicts: Contradicts = []
    replaces: Annotated[NearbyFact | None, Meta(description="The value that its slot had until now.")] = None
    nearest: Annotated[list[NearbyFact], Meta(description="Facts that it may repeat or contradict.")] = []
    compared_by: Annotated[
        ComparedBy | None, Meta(description="How `nearest` was searched for; null where it was not.")
    ] = None


class RevisionContent(FactFields[str, str], frozen=True, kw_only=True):
    """The content of a revision with everything settled: what `apply` writes.

    `dated` says whether the caller gave `valid_from`; if not, a duplicate is looked for among what is true now.
    `personal` is told in the answer and not written. `replaces` has the ids of the facts to end. `pinned` is set by an
    import.
    """

    salt: bytes
    dated: bool
    personal: tuple[str, ...] = ()
    replaces: tuple[str, ...] = ()
    pinned: bool = False


class SlotValue(Struct, frozen=True, kw_only=True):
    """One value of a slot and the time in which it holds; `until` is null while nothing ends it."""

    id: str
    content: str
    revision: int
    since: str
    until: str | None


class ForgetReceipt(Struct, frozen=True, kw_only=True):
    """What forgetting came to.

    `state` is `erased` once text, salt and index rows are gone from the database, and `scrubbed` once they are gone
    from the raw files too (write-ahead log emptied). `residue` counts samples of the text still found in the raw files.
    """

    id: str
    state: Literal["erased", "scrubbed"]
    erased_at: str
    revisions: int
    entry: int
    residue: int
    note: Annotated[str, Meta(description="What remains to be done by people, such as old backups.")]
    confirmed: Annotated[list[str], Meta(description="Other nodes that have erased it too.")] = []
    unconfirmed: Annotated[list[str], Meta(description="Nodes that erase it when they next sync.")] = []


# Its former name, by which programs import it.
Receipt = ForgetReceipt


def slot_notes(fact: Fact, before: str | None, now: str | None, named: Callable[[str], str]) -> list[str]:
    """Whose place a fact took in its slot, who has that instead, or who has it again; ids as `named` writes them."""
    if now is None or (now == fact.id and before in {None, now}):
        return []
    if now == fact.id:
        return [f"takes the place of {named(str(before))} in its slot"]
    if fact.retired_at is None:
        return [f"not the value of its slot: that is {named(now)}"]
    again = f"its slot has the value of {named(now)} again: retract that too if it is wrong"
    return [again] if before == fact.id else []


def written_fact(
    fact: Fact, personal: tuple[str, ...], *, slot_before: str | None, slot_now: str | None
) -> WrittenFact:
    """The answer to a revision."""
    return WrittenFact(**structs.asdict(fact), personal=list(personal), slot_before=slot_before, slot_now=slot_now)


def stored_fact(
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
    """The answer to a store."""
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
