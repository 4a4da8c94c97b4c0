"""What a search among vectors is asked and answers, without what it takes to import one."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from msgspec import Struct

from cortex.db.connect import Tx


@dataclass(frozen=True)
class VectorFilter:
    """What narrows a search, as SQL over `r` (revision) and `p` (project) with its bindings.

    `projects` are the numbers of the projects that `sql` lets through, None for all; `believed` says that it lets only
    revisions through that are believed now; `apart` that how the search goes may tell nothing of other projects.
    """

    sql: str
    bindings: dict[str, Any]
    projects: tuple[int, ...] | None
    believed: bool
    apart: bool = False


class VectorHit(Struct, frozen=True, gc=False):
    """A revision, its cosine with the query, and the part of its content that is so near, in characters."""

    revision_id: int
    cosine: float
    start: int
    end: int


class VectorSearch(Protocol):
    """The `depth` revisions nearest to a query that was embedded already, the nearest first.

    `kind` is vector_store.PASSAGE or WINDOW. With `among`, only those of these few revisions.
    """

    def __call__(
        self, tx: Tx, kind: int, depth: int, narrow: VectorFilter, /, among: Sequence[int] | None = None
    ) -> list[VectorHit]: ...
