"""What parsing a file gives: its units, the names that it mentions, its intermediate form and its syntax errors."""

import hashlib

from msgspec import Struct

MODULE_UNIT = 0
CALLABLE_KINDS = frozenset({"function", "method", "constructor", "property", "lambda", "macro", "test"})
TYPE_KINDS = frozenset({"class", "interface", "struct", "enum", "trait", "type"})
VARIABLE_KINDS = frozenset({"variable", "constant", "field"})


class UnitParameter(Struct, frozen=True, omit_defaults=True):
    """A parameter, with its type and default as the source spells them."""

    name: str
    type: str = ""
    default: str = ""


class Unit(Struct, omit_defaults=True):
    """A named part of a file. Its ordinal is its place in `ParsedFile.units`; the first is the file, of kind `module`.

    A unit depends on the file's content alone, so `qualified_name` (`Cart.total`) leaves out the module. Lines count
    from 1 and include `end_line`; bytes exclude `end_byte`. Both cover the decorators. `parent` is an ordinal.
    """

    kind: str
    name: str
    qualified_name: str
    line: int
    end_line: int
    start_byte: int
    end_byte: int
    parent: int | None = None
    name_line: int = 1
    signature: str = ""
    parameters: tuple[UnitParameter, ...] = ()
    return_type: str = ""
    docstring: str = ""
    decorators: tuple[str, ...] = ()
    complexity: int = 1
    body_hash: str = ""
    exported: bool = True


class UnitId(Struct, frozen=True, order=True, gc=False):
    """A unit of a tree."""

    path: str
    ordinal: int


class ParsedFile(Struct, frozen=True):
    """Everything that is derived from one blob.

    `mentions` are the keys under which `TreeView.files_mentioning` must find the file. `form` is not compressed, and
    is empty for a language without edges. `error_lines` are the first lines with syntax errors.
    """

    units: list[Unit]
    mentions: list[str] = []
    form: bytes = b""
    error_lines: list[int] = []


def hash_body(text: bytes, indentation: bytes = b"") -> str:
    """Hash the text of a unit, from which the caller has cut its name.

    Line ends, blank lines, trailing spaces and the unit's own indentation do not count, so the hash survives a rename
    and a move to another file or nesting depth.
    """
    lines = (text.replace(b"\n" + indentation, b"\n") if indentation else text).splitlines()
    return hashlib.blake2b(b"\n".join(filter(None, map(bytes.rstrip, lines))), digest_size=8).hexdigest()
