"""Front matter: the properties at the start of a note, in YAML, TOML or JSON.

YAML is parsed one property at a time, so that a broken property does not affect the others. Invalid YAML such as
`globs: *.ts, *.md` and `title: Re: the plan` is common, and such values are kept as plain text.
"""

import importlib
import itertools
import json
import re
import tomllib
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from cortex.base import fences
from cortex.documents.formats.items import Notice, Skip
from cortex.documents.formats.notes import spaces

IMPORT_FRONT_LINES_MAX = 1_000
_DEPTH_MAX = 12
_PARSED_CHARS_MAX = 64 << 10

type Value = str | bool | list[Value] | dict[str, Value]

_CLOSING = {"---": ("---", "..."), "+++": ("+++",), ";;;": (";;;",), "{": ("}",)}
_OPENING = re.compile(r"(---|\+\+\+|;;;|\{)(?:yaml|toml|json)?")
_PAIR = re.compile(r"""["']?(?P<name>[^\s#>*|\-\[{"'`<:][^:"]{0,63}?)["']? ?:(?:\s+(?P<given>.*))?""")
_LIST_ENTRY = re.compile(r"""\s*+(?:"([^"]*+)"\s*+(?=,|$)|'([^']*+)'\s*+(?=,|$)|((?:\{[^{}]*+\}|[^,])++))""")
_WORD = re.compile(r"[^\W_]+")
_ESCAPED_WORD = re.compile(r"\\\w+")
_COMMENT = re.compile(r"(?:^|(?<=\s))#+ .*", re.MULTILINE)
# YAML reads `#tag` as a comment and `[[Note]]` as a nested list. Mask both with private-use characters.
_TAG_OR_LINK = re.compile(r"#(?=[^\s#])|\[\[[^\[\]\n]*+\]\]")
_STAND_INS = "\U0010fff0\U0010fff1\U0010fff2\U0010fff3"
_MASK = str.maketrans("#[],", _STAND_INS)
_UNMASK = str.maketrans(_STAND_INS, "#[],")
_PLAIN_VALUES: dict[str, Value] = {"true": True, "false": False, "null": "", "~": ""}


class Property(NamedTuple):
    """A property and its starting line number, counted from 1."""

    name: str
    value: Value
    line: int


class FrontMatter(NamedTuple):
    """The properties of a note, with any remarks for the import report."""

    properties: list[Property]
    remarks: list[Skip | Notice]


def extract(lines: list[str], *, after_comments: bool = False) -> FrontMatter:
    """Parse the front matter and blank out its lines. Lines that are not properties remain as note text.

    With `after_comments`, YAML may follow HTML comments, such as a license or a generator's warning.
    """
    first = next((number for number, line in enumerate(lines) if line.strip()), 0)
    start = _skip_comments(lines, first) if after_comments else first
    opening = _OPENING.fullmatch(lines[start].rstrip())
    closing = _CLOSING[opening[1]] if opening else ()
    below = range(start + 1, min(len(lines), start + IMPORT_FRONT_LINES_MAX))
    end = next((number for number in below if lines[number].rstrip() in closing), None)
    if opening is None or end is None:
        return FrontMatter([], [])
    block = [spaces.normalize(line, spaces.LINE_START) for line in lines[start + 1 : end]]
    if start > first and not (opening[1] == "---" and _is_yaml(block)):
        return FrontMatter([], [])
    if table := _parse_table("\n".join(block), braces=opening[1] in {"{", ";;;"}):
        comments = [Skip(f"lines {start + 1} to {end + 1}", "comments in the front matter", loss=False)]
        lines[start : end + 1] = [""] * (end + 1 - start)
        properties = [Property(name, value, start + 1) for name, value in table.items()]
        return FrontMatter(properties, [*comments] if _has_dropped_comment("\n".join(block), table) else [])
    if opening[1] == "{" or any(fences.find_opening(line) for line in block if not line.startswith((" ", "\t", "-"))):
        return FrontMatter([], [])
    lines[start] = lines[end] = ""  # otherwise the closing --- would turn the text above it into a heading
    if opening[1] != "---":
        return FrontMatter([], [Notice("the front matter is not valid, and was read as text")])
    if not _is_yaml(block):
        return FrontMatter([], [])
    lines[start + 1 : end] = block
    return _take_yaml(lines, start + 1, end)


def _skip_comments(lines: list[str], first: int) -> int:
    """Return the index of the first line with text outside of comments, or `first` if there is none."""
    is_open = False
    for number, line in enumerate(lines[first : first + IMPORT_FRONT_LINES_MAX], first):
        if is_open or line.lstrip().startswith("<!--"):
            _, closing, rest = line.partition("-->")
            is_open = not closing
            if rest.strip():
                return number
        elif line.strip():
            return number
    return first


def format_value(value: Value) -> str:
    if isinstance(value, list):
        return ", ".join(filter(None, map(format_value, value)))
    if isinstance(value, dict):
        return "; ".join(f"{name}: {format_value(inner)}" for name, inner in value.items())
    return str(value).lower() if isinstance(value, bool) else value.strip()


def split_list(text: str) -> list[str]:
    return [entry for groups in _LIST_ENTRY.findall(" ".join(text.split())) if (entry := "".join(groups).strip())]


def _parse_table(text: str, *, braces: bool) -> dict[str, Value] | None:
    text = text.strip()
    if len(text) > _PARSED_CHARS_MAX:
        return None
    try:
        if braces or text.startswith("{"):
            table = json.loads(text if text.startswith("{") else f"{{{text}}}", parse_float=str)
        else:
            table = tomllib.loads(text, parse_float=str) if "=" in text else {}
        return {name: _to_value(value, 1) for name, value in table.items()}
    except ValueError, RecursionError:
        return None


def _to_value(value: object, depth: int) -> Value:
    if depth > _DEPTH_MAX:
        raise ValueError("nested too deeply")
    if isinstance(value, dict):
        return {name: _to_value(inner, depth + 1) for name, inner in value.items()}
    if isinstance(value, list):
        return [_to_value(inner, depth + 1) for inner in value]
    return value if isinstance(value, bool) else "" if value is None else str(value)


def _is_yaml(block: Sequence[str]) -> bool:
    """Check whether the lines between two `---` are properties, rather than text between horizontal rules."""
    names = [pair["name"] for line in block if (pair := _PAIR.fullmatch(line))]
    return bool(names) and (_PAIR.fullmatch(block[0]) is not None or (names[0][0].islower() and " " not in names[0]))


def _take_yaml(lines: list[str], start: int, end: int) -> FrontMatter:
    result = FrontMatter([], [])
    starts = [number for number in range(start, end) if number == start or lines[number][:1] not in " \t-]}#"]
    for first, past in itertools.pairwise([*starts, end]):
        text = "\n".join(lines[first:past])
        value: Value = ""
        if pair := _PAIR.fullmatch(lines[first]):
            text = "\n".join([pair["given"] or "", *lines[first + 1 : past]])
            value = _read_value(text)
            result.properties.append(Property(pair["name"], value, first + 1))
        elif _COMMENT.sub("", text).strip():
            result.remarks.append(
                Notice(f"line {first + 1} of the front matter is not a property, and was read as text")
            )
            continue
        if _has_dropped_comment(text, value):
            where = f"line {past}" if past == first + 1 else f"lines {first + 1} to {past}"
            result.remarks.append(Skip(where, "a comment in the front matter", loss=False))
        lines[first:past] = [""] * (past - first)
    return result


def _has_dropped_comment(text: str, value: Value) -> bool:
    return not _contains_all_words(value, " ".join(line.partition("#")[2] for line in text.split("\n")))


def _contains_all_words(value: Value, text: str) -> bool:
    written = _WORD.findall(_ESCAPED_WORD.sub("", text).lower())
    return set(written) <= {"null", *_WORD.findall(format_value(value).lower())}


def _read_value(text: str) -> Value:
    value = _parse_yaml(text) if len(text) <= _PARSED_CHARS_MAX else None
    # Parsing YAML anchors, tags or repeated keys loses words. Use the raw text if any word was lost.
    if value is not None and (text.startswith('"') or _contains_all_words(value, _COMMENT.sub("", text))):
        return value
    text = text.strip()
    if text.startswith("[") and text.endswith("]") and not text.startswith("[["):
        return [*split_list(text[1:-1])]
    rows = [row.strip() for row in text.split("\n") if row.strip()]
    return [row[2:].strip(" \"'") for row in rows] if all(row.startswith("- ") for row in rows) else " ".join(rows)


def _parse_yaml(text: str) -> Value | None:
    """Build a value from parser events, so that aliases are not expanded and `no`, `1.10` and `12:30` stay text."""
    yaml = importlib.import_module("yaml")
    masked = _TAG_OR_LINK.sub(lambda found: found[0].translate(_MASK), text)
    try:
        events = yaml.parse(f"value: {masked}", getattr(yaml, "CBaseLoader", yaml.BaseLoader))
        (table,) = _build_values(itertools.islice(events, 2, None), 0)
    except yaml.YAMLError, ValueError:
        return None
    return table["value"] if isinstance(table, dict) and len(table) == 1 else None


def _build_values(events: Iterator[Any], depth: int) -> Iterator[Value]:
    for event in events:
        kind = type(event).__name__
        if kind.endswith("EndEvent"):
            return
        if kind == "AliasEvent" or depth > _DEPTH_MAX:
            raise ValueError("an alias, or nested too deeply")
        if kind == "ScalarEvent":
            text = event.value.translate(_UNMASK).strip()
            yield text if event.style else _PLAIN_VALUES.get(text.lower(), text)
            continue
        inner = list(_build_values(events, depth + 1))
        if kind == "SequenceStartEvent":
            yield inner
        elif any(isinstance(name, list | dict) for name in inner[::2]):
            raise ValueError("a placeholder such as {{date}}")
        else:
            yield dict(zip(map(format_value, inner[::2]), inner[1::2], strict=True))
