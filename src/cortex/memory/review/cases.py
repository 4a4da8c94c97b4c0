"""Review cases: the items of the queue, before their facts are read in full."""

from typing import Literal, NamedTuple, get_args

from cortex.base.ids import compute_sha256
from cortex.memory.review.decisions import ENDING_DIGITS, REVIEWED
from cortex.memory.review.rows import FactRow

# A stored proposal refers to a kind by its index, so add new kinds at the end.
ReviewKind = Literal["disputed", "update", "stale", "changed", "unconfirmed", "duplicates", "junk", "new", "unshared"]
STORED_KINDS: tuple[ReviewKind, ...] = get_args(ReviewKind)
# The order of the queue, in which the most harmful kind comes first.
KINDS: tuple[ReviewKind, ...] = tuple(dict.fromkeys(("disputed", "unshared", *STORED_KINDS)))


class ReviewCase(NamedTuple):
    """A case in the queue. The fact `subject` identifies it. Its marks are in database `file`, under `topic`.

    For an update, the newer fact is last in `rows`. `version` holds the values that must not change between listing and
    deciding. `base` is the revision before an agent's change. `is_guess` marks a pair that no person has judged.
    """

    kind: ReviewKind
    file: int
    subject: str
    rows: tuple[FactRow, ...]
    why: str
    version: object
    topic: str = REVIEWED
    base: int = 0
    # The paths and scripts of a stale fact that are gone from the repository.
    gone: tuple[str, ...] = ()
    is_guess: bool = False
    is_learned: bool = False
    # Whether a model has marked the subject, and the text that it proposes instead.
    is_assessed: bool = False
    wording: str | None = None
    # The facts that a proposal to a reviewed project would end, and whether one of them changed after the proposal.
    displaced: tuple[FactRow, ...] = ()
    is_overtaken: bool = False
    wants_pin: bool = False
    # The current votes on a proposal, of any weight.
    votes_for: int = 0
    votes_against: int = 0
    # Whether the project's checker has contradicted a proposal.
    is_refuted: bool = False

    @property
    def is_proposal(self) -> bool:
        return bool(self.rows[0].is_proposal)

    @property
    def check(self) -> str:
        """A six-digit checksum that changes when the case's facts change."""
        return compute_sha256(repr((self.kind, self.topic, self.version)).encode()).hex()[:6]

    @property
    def id(self) -> str:
        return f"{self.kind}-{self.subject[-ENDING_DIGITS:]}-{self.check}"

    @property
    def proposal_topic(self) -> str:
        """The topic under which a proposal is stored. It identifies one version of one item."""
        return f"{STORED_KINDS.index(self.kind):06x}{self.check}"

    @property
    def is_optional(self) -> bool:
        """Whether nothing waits for a decision: the fact or assessment is already in use, or the pair is a guess."""
        if self.is_proposal:
            from cortex.trust.admission.proposals import needs_decision  # most databases have no proposals

            return self.is_refuted or not (self.wants_pin or needs_decision(self.rows[0].type, self.rows[0].project))
        if self.kind == "unshared":
            return not self.rows[0].awaits_sharing
        is_in_use = self.kind in ("new", "unconfirmed") and not self.rows[0].is_candidate
        return is_in_use or self.is_assessed or self.is_guess


def make_case(kind: ReviewKind, row: FactRow, why: str, base: int = 0) -> ReviewCase:
    return ReviewCase(kind, row.file, row.id, (row,), why, (row.salt, row.valid_until), base=base)
