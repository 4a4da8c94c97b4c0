"""The data derived from one blob, as sent from a parser process to the index database."""

from typing import NamedTuple

from msgspec import Struct

from cortex.code.index.documents import BlobDocuments
from cortex.code.trees.model import SkipReason

# The language of a file that has no parser. The index stores only its words.
PLAIN_TEXT = "text"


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
