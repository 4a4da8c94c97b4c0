"""Streaming of JSON values from JSON Lines, an array, concatenated documents, or lists in a wrapper object."""

import itertools
import json
import re
from collections.abc import Callable, Container, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from cortex.base import limits
from cortex.base.surrogates import replace_lone_surrogates
from cortex.documents.formats import files
from cortex.documents.formats.items import Skip, sanitize_label

# Each value, such as a conversation, is loaded into memory whole. The file itself is streamed.
IMPORT_VALUE_CHARS_MAX = 64 << 20
# The `group` of the record that holds what is left of a wrapper object after its lists are removed.
WRAPPER_REST = ""

_CHUNK_CHARS = 1 << 20
_LINES_TRIED = 10
_NOT_BLANK = re.compile(r"[^\s\x1a\x1e\ufeff]")
_COMMENT = ("#", "//", "```")

MESSAGE_LISTS = ("messages", "conversations", "conversation", "history", "turns", "items")
SPEAKERS = ("speaker", "role", "from", "sender", "author")
UTTERANCES = ("content", "text", "value", "parts", "message")

_START = re.compile(r'\s*(?:\{\s*["}]|\[\s*(?:[{\]]|\[\s*\{|"(?:[^"\\\n]|\\.)*+"\s*(?:,|\]\s*$)))')
# The closing quote is optional. Otherwise an unclosed string would be rescanned from every quote inside it.
_TOKEN = re.compile(r'"(?:[^"\\\n]|\\.)*+"?|[{}\[\]:]')


class Record(msgspec.Struct, frozen=True):
    """A JSON value, its location, and the name of the wrapper's list that it came from."""

    where: str
    value: Any
    group: str | None = None
    # Set for a table's row that only adds up other rows.
    is_total: bool = False


def build_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build an object from pairs. If a key repeats, its last value wins. Earlier values get numbered keys."""
    built = dict(pairs)
    if len(built) < len(pairs):
        built |= {f"{key} ({n})": value for n, (key, value) in enumerate(pairs, start=1) if built[key] != value}
    return built


# Python programs write NaN for a missing value.
_decoder = json.JSONDecoder(object_pairs_hook=build_object, parse_constant=lambda _: None, strict=False)


def decode_cell(value: object) -> Any:
    if isinstance(value, str) and value.startswith(("[", "{")):
        try:
            return _decoder.decode(replace_lone_surrogates(value))
        except ValueError, RecursionError:
            return value
    return value


def read(path: Path, codec: str | None, wrappers: Container[str] = ()) -> Iterator[Record | Skip]:
    """Yield the objects of a file. If an object has lists named in `wrappers`, yield their elements instead."""
    for record in read_values(path, codec, wrappers):
        if isinstance(record, Skip):
            yield record
        elif not isinstance(record.value, dict):
            yield Skip(record.where, "not a JSON object")
        elif record.group != WRAPPER_REST:
            yield record
        else:
            for key, value in record.value.items():
                if value and isinstance(value, list):
                    yield Skip(record.where, sanitize_label(f"the list {key[:64]!r} is not imported"), loss=False)


def read_values(path: Path, codec: str | None, wrappers: Container[str] = ()) -> Iterator[Record | Skip]:
    """Like `read`, but yield values of any type. Also yield each wrapper's other keys in group WRAPPER_REST."""
    if _has_one_value_a_line(path, codec):
        for number, line in files.read_text_lines(path, codec):
            yield from _read_line(f"line {number}", line, wrappers)
        return
    with files.open_text(path, codec) as file:
        stream = JsonStream(file.read, IMPORT_VALUE_CHARS_MAX)
        try:
            while first := stream.peek():
                if first == "[":
                    for element in stream.read_elements(None):
                        yield from _unwrap(element, wrappers)
                else:
                    yield from stream.read_object(wrappers)
        except (ValueError, RecursionError) as fault:
            yield Skip(f"line {stream.line}", f"{_describe(fault)}; the rest of the file is not read")


def _has_one_value_a_line(path: Path, codec: str | None) -> bool:
    """Check whether the file is JSON Lines, even if its first lines are broken."""
    head = files.read_text_head(path, codec).lstrip()
    if head.startswith("["):
        return False
    lines = (line for _, line in files.read_text_lines(path, codec) if line is None or line.strip())
    for line in itertools.islice(lines, _LINES_TRIED):
        if line is None or line.rstrip().endswith(("{", "[")):
            return False
        if isinstance(decode_cell(line.strip().rstrip(",")), dict):
            return True
        if line.rstrip().endswith(","):
            return False
    return not head.startswith("{")


def _read_line(where: str, line: str | None, wrappers: Container[str]) -> Iterator[Record | Skip]:
    if line is None:
        yield Skip(where, f"the line has more than {limits.IMPORT_LINE_BYTES_MAX} bytes")
        return
    if line.lstrip().startswith(_COMMENT):
        yield Skip(where, "a comment or a code fence", loss=False)
        return
    line = replace_lone_surrogates(line.rstrip(" \t,"))
    end = 0
    # Appending to a file without a final newline puts two objects on one line.
    while start := _NOT_BLANK.search(line, end):
        try:
            value, end = _decoder.raw_decode(line, start.start())
        except (ValueError, RecursionError) as fault:
            yield Skip(where, _describe(fault))
            return
        if not isinstance(value, dict) and end < len(line):
            yield Skip(where, "not a JSON object")
            return
        yield from _unwrap(Record(where, value), wrappers)


def _unwrap(record: Record, wrappers: Container[str]) -> Iterator[Record]:
    fields = record.value if wrappers and isinstance(record.value, dict) else {}
    lists = [key for key, value in fields.items() if key in wrappers and isinstance(value, list)]
    for key in lists:
        for number, element in enumerate(fields.pop(key), start=1):
            yield Record(f"{record.where}, {key} item {number}", element, key)
    yield Record(record.where, fields, WRAPPER_REST) if lists else record


def _describe(fault: Exception) -> str:
    if isinstance(fault, RecursionError):
        return "the JSON is nested too deeply"
    if not isinstance(fault, json.JSONDecodeError):
        return sanitize_label(str(fault))
    rest = fault.doc[fault.pos : fault.pos + 3]
    if not rest or fault.msg.startswith("Unterminated"):
        return "the JSON is truncated"
    if rest.startswith((*_COMMENT, "/*")):
        return "not valid JSON: it has a comment or a code fence"
    if rest[0] in "]}" and fault.doc[: fault.pos].rstrip().endswith(","):
        return f"not valid JSON: a comma before {rest[0]}"
    return f"not valid JSON: {fault.msg}, at {rest[0]!r}"


class JsonStream:
    """A buffer over JSON text that grows until it holds the next value."""

    def __init__(self, read: Callable[[int], str], max_chars: int) -> None:
        self._max_chars = max_chars
        self._read = read
        self._text = ""
        self._at = 0
        self.line = 1

    def peek(self) -> str:
        """Return the next non-whitespace character, or "" at the end."""
        while not (match := _NOT_BLANK.search(self._text, self._at)):
            self._move(len(self._text))
            if not self._fill():
                return ""
        self._move(match.start())
        return match[0]

    def read_elements(self, group: str | None) -> Iterator[Record]:
        for number in self._iterate_members("[", "]"):
            yield Record(f"line {self.line}, {f'{group} ' if group else ''}item {number}", self._read_value(), group)

    def read_object(self, wrappers: Container[str]) -> Iterator[Record]:
        where = f"line {self.line}"
        pairs = []
        group = None
        for _ in self._iterate_members("{", "}"):
            key = str(self._read_value())
            self._expect(":")
            if self.peek() == "[" and key in wrappers:
                group = WRAPPER_REST
                yield from self.read_elements(key)
            else:
                pairs.append((key, self._read_value()))
        yield Record(where, build_object(pairs), group)

    def _iterate_members(self, opening: str, closing: str) -> Iterator[int]:
        self._expect(opening)
        number = 0
        while self.peek() != closing:
            number += 1
            yield number
            if self.peek() != closing:
                self._expect(",")
        self._expect(closing)

    def _expect(self, char: str) -> None:
        if self.peek() != char:
            raise json.JSONDecodeError(f"Expecting {char!r}", self._text, self._at)
        self._at += 1

    def _read_value(self) -> Any:
        while True:
            # Near the end of the buffer, a number, literal or escape may be incomplete.
            near_end = len(self._text) - 16
            try:
                value, end = _decoder.raw_decode(self._text, self._at)
            except json.JSONDecodeError as fault:
                if (fault.pos > near_end or fault.msg.startswith("Unterminated")) and self._fill():
                    continue
                self._move(fault.pos)
                raise
            if end <= near_end or not self._fill():
                written = self._text[self._at : end]
                if (repaired := replace_lone_surrogates(written)) != written:
                    value = _decoder.decode(repaired)
                self._move(end)
                return value

    def _move(self, to: int) -> None:
        self.line += self._text.count("\n", self._at, to)
        self._at = to

    def _fill(self) -> bool:
        buffered = len(self._text) - self._at
        if buffered > self._max_chars:
            raise ValueError(f"one JSON value has more than {self._max_chars} characters")
        more = self._read(min(max(_CHUNK_CHARS, buffered), self._max_chars + 1 - buffered))
        if more:
            self._text = self._text[self._at :] + more
            self._at = 0
        return bool(more)


class JsonKeys(NamedTuple):
    """The keys of the first top-level object (`first`), of all of them (`outer`), and of their children (`inner`).

    `lists` holds the top-level keys whose value is a list.
    """

    first: set[str]
    outer: set[str]
    inner: dict[str, set[str]]
    lists: set[str]


def is_json(head: str) -> bool:
    """Check whether the text starts like JSON. `[10:00] Ann: hi` does not."""
    return _START.match(head) is not None


def scan_keys(head: str) -> JsonKeys:
    """Collect the keys from a prefix of a JSON file, which may end in the middle of a value."""
    keys = JsonKeys(set(), set(), {}, set())
    depth = objects = 0
    last = parent = ""
    for part in _TOKEN.findall(head):
        if part == "{":
            objects += depth == 0
            depth += 1
        elif part == "}":
            depth -= 1
        elif part == ":" and depth == 1:
            parent = last[1:-1]
            keys.outer.add(parent)
            if objects == 1:
                keys.first.add(parent)
        elif part == ":" and depth == 2:
            keys.inner.setdefault(parent, set()).add(last[1:-1])
        elif (last, part, depth) == (":", "[", 1):
            keys.lists.add(parent)
        last = part
    return keys
