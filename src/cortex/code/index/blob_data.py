"""What is derived from one blob, as it travels from a parser process to the index file."""

from typing import NamedTuple

from msgspec import Struct

from cortex.code.index.documents import BlobDocuments
from cortex.code.trees.model import SkipReason


class BlobKey(NamedTuple):
    """A blob, and the language that its path names; "" where only a #! line can tell."""

    oid: str
    path_language: str


class BlobSummary(Struct, frozen=True, array_like=True, gc=False):
    """The columns of the table `blob`, in their order. Without a language, the blob is not source code."""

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
    """The record of a blob that is not parsed."""
    return DerivedBlob(BlobSummary(language, size, skip_reason=reason, skip_detail=detail))
