"""The result of parsing a file: its symbols, mentioned names, intermediate representation and syntax errors."""

import hashlib

from msgspec import Struct

MODULE_UNIT = 0
# The ordinal of the component in a Vue, Svelte or Astro file.
COMPONENT_UNIT = 1
CALLABLE_KINDS = frozenset({"function", "method", "constructor", "property", "lambda", "macro", "test"})
TYPE_KINDS = frozenset({"class", "interface", "struct", "enum", "trait", "type", "component"})
VARIABLE_KINDS = frozenset({"variable", "constant", "field"})


class UnitParameter(Struct, frozen=True, omit_defaults=True):
    """A parameter, with its type and default as the source spells them."""

    name: str
    type: str = ""
    default: str = ""


class Unit(Struct, omit_defaults=True):
    """A symbol in a file. Its ordinal is its index in `ParsedFile.units`, whose first item is the file (kind `module`).

    A symbol depends only on the file's content, so `qualified_name` (`Cart.total`) omits the module. Lines start at 1
    and include `end_line`; byte ranges exclude `end_byte`. Both cover the decorators. `parent` is an ordinal.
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
    """The identity of a symbol in a tree."""

    path: str
    ordinal: int


class ParsedFile(Struct, frozen=True):
    """Everything that is derived from one blob.

    `mentions` are the keys under which `TreeView.files_mentioning` must find the file. `form` is the uncompressed
    intermediate representation, and is empty for a language without call resolution. `error_lines` are the first lines
    with syntax errors.
    """

    units: list[Unit]
    mentions: list[str] = []
    form: bytes = b""
    error_lines: list[int] = []


def hash_body(text: bytes, indentation: bytes = b"") -> str:
    """Hash the text of a symbol, from which the caller has removed its name.

    Line endings, blank lines, trailing spaces and the symbol's own indentation are ignored, so the hash survives a
    rename and a move to another file or nesting depth.
    """
    lines = (text.replace(b"\n" + indentation, b"\n") if indentation else text).splitlines()
    return hashlib.blake2b(b"\n".join(filter(None, map(bytes.rstrip, lines))), digest_size=8).hexdigest()
