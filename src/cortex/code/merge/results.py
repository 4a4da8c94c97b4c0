"""The result types of a file merge. This module loads no grammar."""

from typing import Literal

from msgspec import Struct

from cortex.base.result import Result
from cortex.errors import Invalid

Side = Literal["ours", "theirs"]
MergeMethod = Literal["trivial", "lines", "syntax"]
CheckOutcome = Literal["not_run", "passed", "failed"]
ConflictKind = Literal[
    "both_changed",
    "both_added",
    "deleted_and_changed",
    "order",
    "reference",
    "duplicate",
    "broken",
    "limit",
    "binary",
]


class LineSpan(Result, frozen=True):
    """`count` lines starting at line `start` (1-based). A count of 0 means the position before that line."""

    start: int
    count: int


class PartSpan(Struct, frozen=True):
    """Lines of one of `FileMerge.parts`. They stay valid however the file's conflicts are resolved."""

    part: int
    lines: LineSpan


class AutoResolution(Result, frozen=True):
    """Lines of a merged file that Cortex decided where git would have stopped with a conflict.

    `check` is the outcome of the user's check commands on the result. Cortex's own syntax checks do not count.
    """

    path: str
    lines: tuple[LineSpan, ...]
    check: CheckOutcome = "not_run"


class MergeConflict(Struct, frozen=True, kw_only=True):
    """Complete lines that could not be merged. `number` starts at 1 and is stable as other conflicts are resolved.

    `unit` is the qualified name of the enclosing declaration or key, or "" at the top level. A `binary` conflict covers
    the whole file. Its texts are the raw bytes decoded as Latin-1, so do not display them.
    """

    number: int
    kind: ConflictKind
    reason: str
    unit: str
    base: str
    ours: str
    theirs: str
    base_lines: LineSpan
    ours_lines: LineSpan
    theirs_lines: LineSpan
    proposal: str | None = None


class MergeWarning(Struct, frozen=True, kw_only=True):
    """Changes that merge but may be incompatible: `side` changed `unit`, and the other side changed `other_unit`.

    The kind `unchecked` names no symbols. It means that the file was merged without being parsed, or that git failed.
    """

    kind: Literal["changed_callee", "common_caller", "unchecked"]
    message: str
    side: Side | None = None
    unit: str = ""
    other_unit: str = ""


class TextFormat(Struct, frozen=True, kw_only=True):
    """The encoding and line endings of a file. The defaults map each character to one byte, unchanged."""

    encoding: str = "latin-1"
    byte_order_mark: bool = False
    line_end: str = "\n"
    omits_last_line_end: bool = False

    def encode(self, text: str) -> bytes:
        """Encode text in this format. Raises Invalid for a character that the encoding lacks."""
        if self.omits_last_line_end:
            text = text.removesuffix("\n")
        try:
            return ("\ufeff" * self.byte_order_mark + text.replace("\n", self.line_end)).encode(self.encoding)
        except UnicodeEncodeError as error:
            raise Invalid(
                f"cannot encode {error.object[error.start]!a} in {self.encoding}, the file's encoding"
            ) from None


class FileMerge(Struct, frozen=True, kw_only=True):
    """A merged file as runs of text with the open conflicts between them. msgspec can store and load it."""

    parts: tuple[str | MergeConflict, ...]
    method: MergeMethod
    text_format: TextFormat = TextFormat()
    warnings: tuple[MergeWarning, ...] = ()
    auto_resolved: tuple[PartSpan, ...] = ()

    @property
    def conflicts(self) -> list[MergeConflict]:
        return [part for part in self.parts if isinstance(part, MergeConflict)]

    @property
    def content(self) -> bytes | None:
        """The merged file, or None while a conflict is open."""
        texts = [part for part in self.parts if isinstance(part, str)]
        return self.text_format.encode("".join(texts)) if len(texts) == len(self.parts) else None
