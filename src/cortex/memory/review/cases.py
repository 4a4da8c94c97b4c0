"""A case is something that waits for a decision, before its facts are read in full."""

import hashlib
from typing import Literal, NamedTuple, get_args

from cortex.memory.review.decisions import ENDING_DIGITS, REVIEWED
from cortex.memory.review.rows import FactRow

# The most harmful kind comes first.
ReviewKind = Literal["disputed", "update", "stale", "changed", "unconfirmed", "duplicates", "junk", "new"]
KINDS: tuple[ReviewKind, ...] = get_args(ReviewKind)


class ReviewCase(NamedTuple):
    """`subject` is the fact by which the case is found again. Its marks are in `file`, under `topic`.

    An update has the newer fact last in `rows`. `version` has what must not change between showing and deciding.
    `base` is the revision before an agent's change.
    """

    kind: ReviewKind
    file: int
    subject: str
    rows: tuple[FactRow, ...]
    why: str
    version: object
    topic: str = REVIEWED
    base: int = 0

    @property
    def check(self) -> str:
        """Six digits that change with the case's facts."""
        return hashlib.sha256(repr((self.kind, self.topic, self.version)).encode()).hexdigest()[:6]

    @property
    def id(self) -> str:
        """The id of its item."""
        return f"{self.kind}-{self.subject[-ENDING_DIGITS:]}-{self.check}"


def make_case(kind: ReviewKind, row: FactRow, why: str, base: int = 0) -> ReviewCase:
    """A case about one fact."""
    return ReviewCase(kind, row.file, row.id, (row,), why, (row.salt, row.valid_until), base=base)
