"""The data derived from one blob, and the index of the names in it."""

import heapq
from collections.abc import Container, Iterable, Iterator
from itertools import groupby
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec import Struct

from cortex.code.index.documents import BlobDocuments
from cortex.code.trees.model import SkipReason

if TYPE_CHECKING:
    from cortex.db.connect import Tx

# The language of a file that has no parser. The index stores only its words.
PLAIN_TEXT = "text"

DEFINED = "d"
MENTIONED = "m"

_NAME_CHARACTERS_MAX = 1_000
_BLOB_IDS = msgspec.json.Decoder(list[int])


class BlobKey(NamedTuple):
    """A blob and the language that its path implies. The language is "" if it depends on a #! line.

    A component is named after its file, so its name follows the language.
    """

    oid: str
    path_language: str


class BlobSummary(Struct, frozen=True, array_like=True, gc=False):
    """The columns of the `blob` table, in order. `language` is None if the blob is not source code.

    Without a `skip_reason`, `skip_detail` is the blob's encoding if that had to be guessed.
    """

    language: str | None
    size: int
    lines: int = 0
    unit_count: int = 0
    error_line: int | None = None
    skip_reason: SkipReason | None = None
    skip_detail: str = ""


class DerivedBlob(Struct, frozen=True):
    """Everything that the index stores for a blob, ready to be inserted.

    To store more: add a field here, fill it in `derive.py`, and insert and delete it in `blob_rows.py`.
    """

    summary: BlobSummary
    units: bytes = b""
    form: bytes = b""
    name_tokens: str = ""
    documents: BlobDocuments = BlobDocuments()


def skip_blob(language: str | None, size: int, reason: SkipReason, detail: str = "") -> DerivedBlob:
    return DerivedBlob(BlobSummary(language, size, skip_reason=reason, skip_detail=detail))


# The index of which blobs define or mention each name. It is an FTS5 table, because FTS5 appends new entries while a
# B-tree would rewrite a page for each name. A token is a role letter followed by the name in hexadecimal, so that the
# tokenizer does not split it or change its case.


def encode_names(role: str, names: Iterable[str]) -> str:
    return " ".join(role + name[:_NAME_CHARACTERS_MAX].encode(errors="replace").hex() for name in names)


def merge_segments(tx: Tx) -> None:
    """Merge the FTS5 segments left by many commits, because every lookup reads all segments."""
    tx.execute("INSERT INTO name (name) VALUES ('optimize')")


def find_blobs(db: Tx, role: str, name: str) -> list[int]:
    # Fetch all blob ids in one row. A common name has thousands, and reading one row each is slower than the search.
    listed = db.execute(
        "SELECT json_group_array(rowid) FROM name WHERE name MATCH ?", (encode_names(role, [name]),)
    ).get
    return _BLOB_IDS.decode(listed)


def list_defined(db: Tx, blobs: Container[int]) -> Iterator[str]:
    rows = db.execute("SELECT term, doc FROM name_instance WHERE term > ? AND term < ?", (DEFINED, MENTIONED))
    return (_decode(token) for token, _ in groupby(token for token, blob in rows if blob in blobs))


def rank_mentioned(db: Tx, blobs: Container[int], limit: int) -> list[tuple[str, int]]:
    """Rank the names defined in these blobs by how many of the blobs mention them. Return names with their counts.

    A name's count over all trees is an upper bound for its count in one, so only the top names are counted exactly.
    """
    best: list[tuple[int, str]] = []
    for token, bound in db.execute(
        "SELECT term, doc FROM name_count WHERE term > :mentioned AND substr(term, 2) IN"
        " (SELECT substr(term, 2) FROM name_count WHERE term < :mentioned) ORDER BY doc DESC, term DESC",
        {"mentioned": MENTIONED},
    ):
        name = _decode(token)
        if len(best) == limit and (not best or (bound, name) < best[0]):
            break
        count = len([blob for blob in find_blobs(db, MENTIONED, name) if blob in blobs])
        if count and any(blob in blobs for blob in find_blobs(db, DEFINED, name)):
            (heapq.heappushpop if len(best) == limit else heapq.heappush)(best, (count, name))
    return [(name, count) for count, name in sorted(best, key=lambda item: (-item[0], item[1]))]


def _decode(token: str) -> str:
    return bytes.fromhex(token[1:]).decode()
