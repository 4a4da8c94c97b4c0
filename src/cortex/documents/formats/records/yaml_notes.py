"""Notes in YAML. Every scalar is read as a string, so `no`, `1.10` and `02:00` stay as written."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from cortex.base import limits
from cortex.documents.formats import files
from cortex.documents.formats.items import Entry, ReadOptions, Skip, sanitize_label
from cortex.documents.formats.records import json_records, nested_notes, record_items
from cortex.documents.formats.records.json_records import Record
from cortex.errors import Invalid

IMPORT_YAML_BYTES_MAX = 8 << 20

_COMMENT = re.compile(r"(?<!\S)#.*")
_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_NULLS = frozenset({"", "~", "null", "Null", "NULL"})
# The number of characters that alias expansion may add to a file.
_ALIASED_CHARS_MAX = 4 << 20


class _Text(str):
    line: int


class _Mapping(dict[str, Any]):
    line: int


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    text = files.read_text(path, IMPORT_YAML_BYTES_MAX, options.encoding).rstrip("\x1a")
    return record_items.read_items(lambda: _read_records(text, options), options, name, kind="yaml")


def _read_records(text: str, options: ReadOptions) -> Iterator[Record | Entry]:
    try:
        for document in _Builder(text).read_documents():
            for entry in nested_notes.find_notes("line 1", document, options):
                yield Record(entry.where, _drop_lines(entry.value)) if isinstance(entry, Record) else entry
        yield from _report_comments(text)
        return
    except yaml.MarkedYAMLError as error:
        line, problem = error.problem_mark.line if error.problem_mark else 0, str(error.problem)
        if "".join(text.split("\n")[line : line + 1]).lstrip(" ").startswith("\t"):
            problem = "it is indented with a tab"
        elif ":\xa0" in text:
            problem += " (a colon is followed by a no-break space)"
    except UnicodeEncodeError as error:
        line = text.count("\n", 0, error.start)
        problem = "it contains bytes that are invalid in its encoding"
    except (yaml.YAMLError, RecursionError) as error:
        raise Invalid(sanitize_label(f"not valid YAML: {' '.join(str(error).split())}"), "correct the file") from None
    yield Skip(
        f"line {line + 1}", sanitize_label(f"not valid YAML: {problem}; this document and later ones are not read")
    )


def _report_comments(text: str) -> Iterator[Skip]:
    """Yield a skip for each comment. The parser drops comments, so this searches the text between tokens."""
    start = 0
    line = 1
    after_plain_text = False
    for token in yaml.scan(text, _LOADER) if "#" in text else ():
        assert token.start_mark is not None, "the scanner marks every token"
        assert token.end_mark is not None
        end = token.start_mark.index
        if getattr(token, "style", None) in {"|", ">"}:
            end = text.find("\n", end)  # the header line of a block scalar may also have a comment
        for offset, between in enumerate(text[start:end].split("\n")):
            if not (comment := _COMMENT.search(between)):
                continue
            if after_plain_text and not offset and comment[0][1:2].isalnum():  # as in `Fixed in PR #12 by Ann`
                yield Skip(f"line {line}", "YAML treats the text after ` #` as a comment; put the value in quotes")
            else:
                yield Skip(f"line {line + offset}", "a comment", loss=False)
        start = token.end_mark.index
        line = token.end_mark.line + 1
        after_plain_text = getattr(token, "plain", False)


def _drop_lines(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _drop_lines(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [_drop_lines(inner) for inner in value]
    return None if value is None else str(value)


class _Builder:
    """Builds values from parser events. It limits depth and aliases, and never constructs tagged objects."""

    def __init__(self, text: str) -> None:
        self._events: Iterator[Any] = yaml.parse(text, _LOADER)
        self._anchors: dict[str, tuple[Any, int]] = {}
        self._size = 0
        self._size_max = 2 * len(text) + _ALIASED_CHARS_MAX

    def read_documents(self) -> Iterator[Any]:
        return (self._build(event, 0) for event in self._events if isinstance(event, yaml.NodeEvent))

    def _build(self, event: Any, depth: int) -> Any:
        if depth > limits.META_DEPTH_MAX or self._size > self._size_max:
            problem = "it is nested too deeply, or its aliases expand to too much text"
            raise yaml.MarkedYAMLError(problem=problem, problem_mark=event.start_mark)
        before = self._size
        mark = event.start_mark
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise yaml.MarkedYAMLError(problem="an alias without an anchor", problem_mark=mark)
            value, size = self._anchors[event.anchor]
            self._size += size
            return value
        self._size += 1
        if isinstance(event, yaml.ScalarEvent):
            self._size += len(event.value)
            value = None if event.value in _NULLS and not event.style else _Text(event.value.rstrip("\n"))
        else:
            value = []
            while not isinstance(inner := next(self._events), yaml.CollectionEndEvent):
                value.append(self._build(inner, depth + 1))
            value = _build_mapping(value) if isinstance(event, yaml.MappingStartEvent) else value
        if isinstance(value, _Text | _Mapping):
            value.line = event.start_mark.line + 1
        if event.anchor:
            self._anchors[event.anchor] = value, self._size - before
        return value


def _build_mapping(keys_and_values: list[Any]) -> _Mapping:
    pairs = zip(map(str, keys_and_values[::2]), keys_and_values[1::2], strict=True)
    own = json_records.build_object(list(pairs))
    merged: list[Any] = own["<<"] if isinstance(own.get("<<"), list) else [own.get("<<")]
    if all(isinstance(defaults, dict) for defaults in merged):
        del own["<<"]
        for defaults in merged:
            own = defaults | own
    return _Mapping(own)
