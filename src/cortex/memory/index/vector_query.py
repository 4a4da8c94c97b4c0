"""The input and result types of vector search, importable without NumPy or anything else that slows a hook."""

from collections.abc import Sequence
from typing import Any, Protocol

from msgspec import Struct, json

from cortex.db.connect import Tx

# The only kind of vector.
PASSAGE = 1


class VectorFilter(Struct, frozen=True):
    """A search filter, as SQL over `r` (revision) and `p` (project) with its bindings.

    `projects` lists the project IDs that `sql` allows, or is None for all. `believed` means that `sql` allows only
    current revisions. `apart` means that other projects must not influence the search, so that nothing about them
    leaks. `keeps_far` also allows the results below the model's similarity threshold.
    """

    sql: str
    bindings: dict[str, Any]
    projects: tuple[int, ...] | None
    believed: bool
    apart: bool = False
    keeps_far: bool = False

    def select_passing(self, tx: Tx, revisions: list[int]) -> set[int]:
        # CROSS JOIN forces SQLite to start from these few IDs and apply the filter afterwards.
        passing = tx.execute(
            "SELECT json_group_array(r.id) FROM json_each(:checked) AS j CROSS JOIN revision AS r ON r.id = j.value"
            f" CROSS JOIN project AS p ON p.id = r.project_id WHERE {self.sql}",
            {**self.bindings, "checked": json.encode(revisions).decode()},
        )
        return set(json.decode(passing.get))


class VectorHit(Struct, frozen=True, gc=False):
    """A revision, its cosine similarity to the query, and the character range of the matching part."""

    revision_id: int
    cosine: float
    start: int
    end: int


class VectorSearch(Protocol):
    """A search for the `depth` revisions nearest to an already embedded query, nearest first.

    `kind` is PASSAGE. `among` restricts the search to a few revisions. With `among`, `each_passage`
    returns the `depth` nearest passages instead, so a revision may appear several times.
    """

    def __call__(
        self,
        tx: Tx,
        kind: int,
        depth: int,
        narrow: VectorFilter,
        /,
        among: Sequence[int] | None = None,
        *,
        each_passage: bool = False,
    ) -> list[VectorHit]: ...
