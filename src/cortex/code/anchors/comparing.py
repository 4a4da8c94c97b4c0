"""Comparison of two versions of a symbol, ignoring comments and formatting."""

import hashlib
import re
import textwrap
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cached_property, lru_cache, partial
from typing import NamedTuple

import msgspec
from msgspec.structs import replace
from tree_sitter import Tree

from cortex.base.anchors import AnchorRecord
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.anchors.reader import PlacedUnit, UnitReader
from cortex.code.anchors.syntax_shapes import Shape, read_shape
from cortex.code.syntax.decoding import normalize_source
from cortex.code.syntax.detection import COMPONENT_LANGUAGES, detect_indexed_language
from cortex.code.syntax.parsing import parse_source
from cortex.code.units import MODULE_UNIT, Unit
from cortex.errors import ParseError, TooLarge, Unavailable

_CACHED_HASHES_MAX = 10_000
# Each open file keeps a syntax tree in memory.
_OPEN_FILES_MAX = 2

# Hashes by path, blob, byte range and name. Unlike a tree's memo, this cache survives edits.
_hashes: dict[tuple[str, str, int, int, str], str] = {}

# A syntax tree uses up to 100 times as much memory as its source.
HASHED_BYTES_MAX = 512 << 10

_C_TOKEN = re.compile(
    r"""
      (?P<skipped> //(?:\\\n|.)* | /\*(?s:.*?)(?:\*/|\Z) | \\\n )
    | (?:u8|[uUL])?R"(?P<mark>[^\s()\\]{0,16})\((?s:.*?)(?:\)(?P=mark)"|\Z)
    | (?:u8|[uUL])?"(?:\\(?s:.)|[^"\\\n])*"? | '(?:\\.|[^'\\\n])*'?
    | \d[\w.]*(?:'\w+)* | \w+ | \+\+ | -- | && | \|\| | -> | :: | << | [-+*/%&|^<=!]= | \n | \S
    """,
    re.VERBOSE,
)
_SQL_TOKEN = re.compile(
    r"""
      (?P<skipped> --.* | /\*(?![!+])(?s:.*?)(?:\*/|\Z) )
    | \b(?:AS|DO)\s*(?P<quote>\$\w*\$)(?P<body>(?s:.*?))(?:(?P=quote)|\Z)
    | (?P<mark>\$\w*\$)(?s:.*?)(?:(?P=mark)|\Z)
    | '(?:\\'(?=\w)|\\\\|''|[^'])*'? | "[^"]*"? | `[^`]*`? | \[[^\]\n]*\]
    | (?P<word>\w+) | \S
    """,
    re.VERBOSE | re.IGNORECASE,
)
_MARKDOWN_TOKEN = re.compile(
    r"""
      (?P<code> ^[ \t]*(?P<fence>`{3,}|~{3,})(?s:.*?)(?:^[ \t]*(?P=fence)|\Z) | \A---\n(?s:.*?)^---$
              | (?<=\n\n)(?:(?:[ ]{4}|\t)(?![ \t]*(?:[-*+]|\d+\.)[ ]).*\n?)+ )
    | (?P<skipped> <!--(?s:.*?)(?:-->|\Z) )
    | (?P<bullet> ^[ \t]*[-*+](?=[ ]) )
    | (?P<rule> -{3,} | (?<=[|:])-+(?=[|:]) | (?<=\|[ ])-+(?=[ ]\|) )
    | (?P<span> `[^`\n]+(?:\n[^`\n]+)?` ) | [^\W_]+(?:_+[^\W_]+)* | \S
    """,
    re.VERBOSE | re.MULTILINE,
)


class UnitVersion(NamedTuple):
    """A symbol in one version of its file."""

    path: str
    blob: str
    unit: Unit


class CodeComparer:
    """Compares a tree's symbols with their earlier versions. Each job creates its own."""

    def __init__(self, reader: UnitReader) -> None:
        self._reader = reader
        self._open_file = lru_cache(_OPEN_FILES_MAX)(self._make_hasher)

    def cite(self, placed: PlacedUnit, *, inferred: bool = False) -> AnchorRecord:
        """Build a symbol's anchor record. Its code hash allows a comparison even if the cited text is lost."""
        return replace(self._reader.cite(placed, inferred=inferred), code_hash=self._hash(self._locate(placed)))

    def matches_record(self, record: AnchorRecord, placed: PlacedUnit) -> bool:
        """Check whether a symbol in the tree has the same code that a record cites."""
        current = self._locate(placed)
        has_same_text = placed.unit.body_hash == record.body_hash
        # `body_hash` also ignores blank lines and trailing spaces inside strings.
        if has_same_text and (record.code_hash is None or record.blob == current.blob):
            return True
        if (code_hash := self._hash(current)) is None:
            return has_same_text
        if code_hash == record.code_hash:
            return True
        # The stored hash may be missing, or come from another version of the grammar.
        if (cited := self._reader.find_cited(record)) is None:
            return has_same_text
        return self.is_same(UnitVersion(record.path, *cited), placed)

    def is_same(self, former: UnitVersion, placed: PlacedUnit) -> bool:
        has_same_text = former.unit.body_hash == placed.unit.body_hash
        before = self._hash(former)
        after = self._hash(self._locate(placed))
        if before is None or after is None:
            return has_same_text
        # A syntax error elsewhere in the file can change how the same text is parsed.
        return before == after or (
            has_same_text and self._reader.read_former_body(former.blob, former.unit) == self._reader.read_body(placed)
        )

    def _locate(self, placed: PlacedUnit) -> UnitVersion:
        return UnitVersion(placed.path, self._reader.tree.files[placed.path].blob, placed.unit)

    def _hash(self, version: UnitVersion) -> str | None:
        path, blob, unit = version
        key = path, blob, unit.start_byte, unit.end_byte, unit.name
        if cached := _hashes.get(key):
            return cached
        hasher = self._open_file(path, blob)
        if code_hash := hasher.hash_unit(unit) if hasher else None:
            if len(_hashes) >= _CACHED_HASHES_MAX:
                _hashes.clear()
            _hashes[key] = code_hash
        return code_hash

    def _make_hasher(self, path: str, blob: str) -> CodeHasher | None:
        """Return None for a secrets file, or a file that a parser process could not parse within its limits."""
        reader = self._reader
        units = reader.list_former_units(path, blob)
        if not units or units[MODULE_UNIT].docstring.startswith("Not outlined"):
            return None
        with suppress(TooLarge, Unavailable):
            is_current = path in reader.tree.files and reader.tree.files[path].blob == blob
            content = reader.tree.read(path) if is_current else reader.tree.read_blob(blob)
            if content and not is_secret_file(path, content) and (language := detect_indexed_language(path, content)):
                return CodeHasher(normalize_source(content), language)
        return None


class CodeHasher:
    """Hashes the symbols of one normalized source file.

    It parses in this process without resource limits, so only pass files that the indexer has already parsed.
    """

    def __init__(self, source: bytes, language: str) -> None:
        self._source = source
        self._language = language

    def hash_unit(self, unit: Unit) -> str | None:
        """Hash a symbol's code, excluding its name. Return None if the code is too large or too deeply nested."""
        if len(self._source) > HASHED_BYTES_MAX:
            return None
        try:
            return hashlib.blake2b(msgspec.json.encode(self._read_shape(unit)), digest_size=8).hexdigest()
        except ParseError, RecursionError:
            return None

    @cached_property
    def _tree(self) -> Tree:
        # Parse the file again, because the indexer's parsers may blank out parts of the source.
        return parse_source(self._source, self._language)

    @cached_property
    def _read_component_shape(self) -> Callable[[tuple[int, int], int], Shape]:
        # Imported here to keep start-up fast for repositories without components.
        from cortex.code.anchors.component_shapes import read_component_shape
        from cortex.code.languages.components.parsing import ComponentSource

        return partial(read_component_shape, ComponentSource(self._source, self._language))

    def _read_shape(self, unit: Unit) -> Shape:
        source = self._source
        start = unit.start_byte
        end = unit.end_byte
        name_start, name_end = self._find_name(unit)
        if self._language in COMPONENT_LANGUAGES:
            return self._read_component_shape((start, end), name_start)
        if read_tokens := TOKEN_READERS.get(self._language):
            text = source[start:end] if name_start < 0 else source[start:name_start] + b"_" + source[name_end:end]
            return list(read_tokens(text.decode(errors="replace")))
        return read_shape(source, self._language, self._tree.root_node, (start, end), name_start)

    def _find_name(self, unit: Unit) -> tuple[int, int]:
        """Find the byte span of the symbol's name. A CSS rule has none, because its selector counts as code."""
        position = unit.start_byte
        for _ in range(unit.name_line - unit.line):
            position = self._source.find(b"\n", position) + 1
        word = re.compile(rb"(?<!\w)%b(?!\w)" % re.escape(unit.name.encode()))
        match = word.search(self._source, position, unit.end_byte) if unit.name and self._language != "css" else None
        return match.span() if match else (-1, -1)


# Tokenizers for languages whose syntax trees are unreliable: C and C++ (macros), SQL (dialects) and Markdown.


def _list_c_tokens(text: str) -> list[str]:
    """Tokenize C or C++. Whitespace matters only at the end of a directive and between a macro's name and `(`."""
    tokens: list[str] = []
    in_directive = False
    for match in _C_TOKEN.finditer(f"{text}\n"):
        word = match[0]
        if match["skipped"] or (word == "\n" and not in_directive):
            continue
        in_directive = word == "#" or (in_directive and word != "\n")
        if tokens[-2:] == ["#", "define"] and text.startswith("(", match.end()):
            word += "()"
        if word == "}" and tokens[-1:] == [","]:
            tokens.pop()
        if word.startswith('"') and tokens and tokens[-1].startswith('"'):  # formatters split long literals
            word = tokens.pop()[:-1] + word[1:]
        tokens.append(word)
    return tokens


def _list_sql_tokens(text: str) -> list[str]:
    """Tokenize SQL, lowercasing unquoted words. The quoted body of a routine is tokenized as code."""

    def read(text: str) -> Iterator[str]:
        for match in _SQL_TOKEN.finditer(text):
            if match["quote"]:
                yield from ("as", *read(match["body"])) if has_sql_bodies else ("as", match["body"])
            elif not match["skipped"]:
                yield match[0].lower() if match["word"] else match[0]

    has_sql_bodies = not re.search(r"(?i)\bLANGUAGE\s+'?pl(?!pgsql)", text)
    return list(read(text))


def _list_markdown_tokens(text: str) -> list[str]:
    """Tokenize Markdown, ignoring line breaks and the style of bullets, emphasis and tables. Code is unchanged."""
    tokens = []
    indents = [-1]
    for match in _MARKDOWN_TOKEN.finditer(text):
        if match["code"]:
            tokens.append(textwrap.dedent(match[0]).rstrip())
        elif match["span"]:
            tokens.append(re.sub(r"\n\s*", " ", match[0]))
        elif match["bullet"]:
            indents = [*(indent for indent in indents if indent < len(match[0])), len(match[0])]
            tokens.append(f"bullet {len(indents)}")
        elif not match["skipped"]:
            tokens.append("---" if match["rule"] else "*" if match[0] == "_" else match[0])
    return tokens


TOKEN_READERS: dict[str, Callable[[str], list[str]]] = {
    "c": _list_c_tokens,
    "cpp": _list_c_tokens,
    "sql": _list_sql_tokens,
    "markdown": _list_markdown_tokens,
}
