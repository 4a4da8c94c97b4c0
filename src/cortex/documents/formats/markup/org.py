"""Org files. Headlines become sections, with their TODO state, tags and dates."""

import re
import textwrap
from pathlib import Path

from cortex.documents.formats.items import ReadOptions
from cortex.documents.formats.notes import spaces
from cortex.documents.formats.notes.front_matter import Property
from cortex.documents.formats.notes.outline import NoteOutline, read_lines
from cortex.documents.formats.notes.sections import SectionDetails

_OPEN_STATES = ("TODO", "NEXT", "DOING", "STARTED", "WAIT", "WAITING", "HOLD", "NOW", "LATER")
_CLOSED_STATES = ("DONE", "CANCELED", "CANCELLED")
_HEADLINE = re.compile(r"(\*++)(?:[ \t]++(.*))?")
_TAGS = re.compile(r":(?:[\w@#%-]++:)++")
_COOKIE = re.compile(r"\[(?:#\w|\d*+/\d*+|\d*+%)\]")
_KEYWORD = re.compile(r"\s*+#\+([\w-]++)(?:\[[^\]]*+\])?:\s*+(.*)")
_BLOCK = re.compile(r"\s*+#\+begin(?:_(\w++)|:)[ \t]*+(\S*+)", re.IGNORECASE)
_BLOCK_END = re.compile(r"\s*+#\+end(?:_\w|:)", re.IGNORECASE)
_COMMENT = re.compile(r"\s*+#(?:\s|$)")
_DRAWER = re.compile(r"\s*+:([\w-]++):\s*+")
_PROPERTY = re.compile(r"\s*+:([^\s:]++):\s++(.+)")
_TIMESTAMP = re.compile(r"[<\[](\d{4}-\d\d-\d\d[^<>\[\]\n]{0,40})[>\]](?![\[\]])")
_DAY = re.compile(r"(?:^|\[)(\d{4}-\d\d-\d\d)\b")
_CLOSED = re.compile(r"\s*+(?:(?:SCHEDULED|DEADLINE): *+<[^<>]*+> *+){0,2}CLOSED: *\[(\d{4}-\d\d-\d\d)")
_LINK = re.compile(r"\[\[([^\[\]\n]{1,2000}+)\](?:\[([^\[\]\n]{1,1000}+)\])?\]")
_OPEN_LINK = re.compile(r"\]\[[^\[\]]*+$")
_VERBATIM = re.compile(r"(?<![^\s(\"'])([=~])(?![\s=~])(.{1,200}?)(?<!\s)\1(?![^\s.,;:!?)\"'-])")
_SNIPPET = re.compile(r"@@\w++:.{0,500}?@@|<<[\w -]{1,80}>>")
_RULE = re.compile(r"\s*+(?:\|[-+|]++|-{5,}+)\s*+")
# Other keywords configure the editor or an export.
_PROPERTY_KEYWORDS = frozenset({"title", "subtitle", "author", "date", "description", "keywords", "status", "alias"})
_HIDDEN_BLOCKS = frozenset({"comment", "export", "query", "html", "latex", "clocktable"})


def read_outline(path: Path, name: str, options: ReadOptions) -> NoteOutline:
    del name
    return parse(read_lines(path, options))


def parse(lines: list[str], *, all_keywords: bool = False) -> NoteOutline:
    """Parse an Org file. With `all_keywords`, every `#+name: value` before the first headline is a property."""
    lines = [spaces.normalize(line, spaces.ORG_STARS) for line in lines]
    return _Parser(lines, all_keywords=all_keywords).parse()


class _Parser:
    def __init__(self, lines: list[str], *, all_keywords: bool) -> None:
        self._lines = lines
        self._all_keywords = all_keywords
        self._outline = NoteOutline()
        self._is_open = dict.fromkeys(_OPEN_STATES, True) | dict.fromkeys(_CLOSED_STATES, False)
        for keyword in filter(None, map(_KEYWORD.match, lines)):
            if keyword[1].lower() in {"todo", "seq_todo", "typ_todo"}:
                states = [word.partition("(")[0] for word in keyword[2].split()]
                first_closed = states.index("|") if "|" in states else len(states) - 1
                self._is_open |= {state: place < first_closed for place, state in enumerate(states) if state != "|"}
        # The level and details of each headline above the current line. Tags and dates are inherited.
        self._above: list[tuple[int, SectionDetails]] = []

    def parse(self) -> NoteOutline:
        starts = [index for index, line in enumerate(self._lines) if _HEADLINE.fullmatch(line)]
        self._read_body(0, starts[0] if starts else len(self._lines))
        commented_level = 0
        for start, end in zip(starts, [*starts[1:], len(self._lines)], strict=False):
            stars, *words = self._lines[start].split()
            is_comment = "COMMENT" in words[: 2 if words and words[0] in self._is_open else 1]
            if not commented_level or len(stars) <= commented_level:
                commented_level = len(stars) if is_comment else 0
            if commented_level:
                self._outline.skip(start + 1, end, "a comment")
                continue
            is_drawer = words == [":PROPERTIES:"]  # Logseq writes a block without a title this way
            self._read_headline(start + 1, len(stars), [] if is_drawer else words)
            self._lines[start] = " ".join(words)
            self._read_body(start if is_drawer else start + 1, end)
            self._above.append((len(stars), self._outline.sections[-1].details))
        return self._outline.finish()

    def _read_headline(self, number: int, level: int, words: list[str]) -> None:
        while self._above and self._above[-1][0] >= level:
            self._above.pop()
        parent = self._above[-1][1] if self._above else SectionDetails()
        tags = words.pop().strip(":").split(":") if words and _TAGS.fullmatch(words[-1]) else []
        state = words[0] if words and words[0] in self._is_open else ""
        written = " ".join(words)
        day = _DAY.search(written.removeprefix(state).lstrip())
        text = _convert_inline(written)
        details = SectionDetails(
            tags=tuple(dict.fromkeys((*parent.tags, *tags))),
            date=day[1] if day else parent.date,
            type="" if not state else "task" if self._is_open[state] and "ARCHIVE" not in tags else "knowledge",
        )
        name = " ".join(_COOKIE.sub("", text.removeprefix(state)).split())
        self._outline.add_heading(number, level, text, name=name, details=details)

    def _read_body(self, start: int, end: int) -> None:
        lines = textwrap.dedent("\n".join(self._lines[start:end])).split("\n") if start < end else []
        lowered = [line.strip().lower() for line in lines]
        last_index = {text: index for index, text in enumerate(lowered)}
        index = 0
        while index < len(lines):
            block = _BLOCK.match(lines[index])
            drawer = _DRAWER.fullmatch(lines[index])
            kind = (block[1] or block[2]).lower() if block else ""
            closer = ":end:" if drawer else "" if not block else f"#+end_{kind}" if block[1] else "#+end:"
            is_whole = drawer or kind in {"src", "example", *_HIDDEN_BLOCKS}
            number = start + index + 1
            if is_whole and last_index.get(closer, -1) > index:
                last = lowered.index(closer, index + 1)
                inner = lines[index + 1 : last]
                if drawer and drawer[1].upper() == "PROPERTIES":
                    self._read_properties(inner)
                elif block and kind not in _HIDDEN_BLOCKS:
                    code = [re.sub(r"^(\s*+),(?=\*|#\+)", r"\1", line) for line in inner]
                    self._outline.add_code(number, code, block[2] if kind == "src" else "")
                else:
                    reason = "a drawer" if drawer else "a comment" if kind == "comment" else "a block without notes"
                    self._outline.skip(number, start + last + 1, reason)
                index = last
            elif _OPEN_LINK.search(lines[index]) and "]]" in "".join(lines[index + 1 : index + 2]):
                index += 1
                self._read_line(number, f"{lines[index - 1]} {lines[index].lstrip()}")
            elif not block and not _BLOCK_END.match(lines[index]):
                self._read_line(number, lines[index])
            index += 1

    def _read_properties(self, lines: list[str]) -> None:
        pairs = {match[1].lower(): match[2].strip() for match in filter(None, map(_PROPERTY.match, lines))}
        if len(self._outline.sections) == 1:
            for name in filter(pairs.__contains__, pairs if self._all_keywords else sorted(_PROPERTY_KEYWORDS)):
                self._outline.add_property(name, _convert_inline(pairs[name]))
            return
        line = len(self._outline.lines)
        self._outline.update_details(properties=tuple(Property(name, text, line) for name, text in pairs.items()))
        day = _DAY.search(pairs.get("created", ""))
        if day and not self._outline.sections[-1].details.is_closed:
            self._outline.update_details(date=day[1])

    def _read_line(self, number: int, line: str) -> None:
        if keyword := _KEYWORD.match(line):
            self._read_keyword(number, keyword[1].lower(), keyword[2].strip())
        elif _COMMENT.match(line):
            self._outline.skip(number, number, "a comment")
        elif not _RULE.fullmatch(line) and not line.lstrip().startswith("CLOCK: ["):
            if closed := _CLOSED.match(line):
                self._outline.update_details(date=closed[1], is_closed=True)
            self._outline.add_text(number, _convert_inline(line.removeprefix(": ")))

    def _read_keyword(self, number: int, name: str, value: str) -> None:
        if name in {"filetags", "tags", "roam_tags"} and (name != "tags" or self._all_keywords):
            self._outline.add_property("tags", value if "," in value else value.replace(":", " "))
        elif name == "caption":
            self._outline.add_text(number, _convert_inline(value))
        elif name in {"include", "setupfile"}:
            self._outline.skip_include(number, number)
        elif name in _PROPERTY_KEYWORDS or (self._all_keywords and len(self._outline.sections) == 1):
            self._outline.add_property(name, _convert_inline(value))


def _convert_inline(text: str) -> str:
    text = _LINK.sub(_convert_link, _SNIPPET.sub("", text))
    return _TIMESTAMP.sub(r"\1", _VERBATIM.sub(r"`\2`", text))


def _convert_link(link: re.Match[str]) -> str:
    target, label = link.groups()
    if re.match(r"https?:|mailto:", target):
        return f"[{label}]({target})" if label else target
    if re.match(r"[a-z+-]++:\S|[./~*#]", target):
        return label or target.removeprefix("file:").lstrip("*#")
    return f"[[{target}|{label}]]" if label else link[0]
