"""What the merge of a file returns, and what it can ask of an index. Loads no grammar."""

from typing import Literal

from msgspec import Struct

from cortex.errors import Invalid

Side = Literal["ours", "theirs"]
MergeMethod = Literal["trivial", "lines", "syntax"]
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


class LineSpan(Struct, frozen=True):
    """`count` lines from line `start`, counted from 1. With a count of 0, the place before that line."""

    start: int
    count: int


class MergeConflict(Struct, frozen=True, kw_only=True):
    """Whole lines that could not be merged. `number` counts from 1 and stays when other conflicts are resolved.

    `unit` is the qualified name of the enclosing declaration or key, or "" at the top of the file. A conflict of the
    kind `binary` is the whole file, and its texts are the bytes read as Latin-1: do not display them.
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
    """Changes that merge but may not fit: `side` changed `unit`, and the other side changed `other_unit`.

    The kind `unchecked` names no units: the file was merged without being parsed.
    """

    kind: Literal["changed_callee", "common_caller", "unchecked"]
    message: str
    side: Side | None = None
    unit: str = ""
    other_unit: str = ""


class TextFormat(Struct, frozen=True, kw_only=True):
    """How text becomes the bytes of a file. The defaults map each character to one byte, unchanged."""

    encoding: str = "latin-1"
    byte_order_mark: bool = False
    line_end: str = "\n"
    omits_last_line_end: bool = False

    def encode(self, text: str) -> bytes:
        """Raises Invalid for a character that the encoding lacks."""
        if self.omits_last_line_end:
            text = text.removesuffix("\n")
        try:
            return ("\ufeff" * self.byte_order_mark + text.replace("\n", self.line_end)).encode(self.encoding)
        except UnicodeEncodeError as error:
            raise Invalid(f"the file is in {self.encoding}, which lacks {error.object[error.start]!a}") from None


class FileMerge(Struct, frozen=True, kw_only=True):
    """A merged file as runs of text with the open conflicts between them. msgspec can store and load it."""

    parts: tuple[str | MergeConflict, ...]
    method: MergeMethod
    text_format: TextFormat = TextFormat()
    warnings: tuple[MergeWarning, ...] = ()

    @property
    def conflicts(self) -> list[MergeConflict]:
        return [part for part in self.parts if isinstance(part, MergeConflict)]

    @property
    def content(self) -> bytes | None:
        """The merged file, or None while a conflict is open."""
        texts = [part for part in self.parts if isinstance(part, str)]
        return self.text_format.encode("".join(texts)) if len(texts) == len(self.parts) else None
