"""AsciiDoc. Attributes are substituted and conditions applied, but includes are not read."""

import re
from collections.abc import Iterator
from pathlib import Path

from cortex.documents.formats.items import ReadOptions
from cortex.documents.formats.markup.expansion import ExpansionBudget
from cortex.documents.formats.notes import spaces
from cortex.documents.formats.notes.outline import NoteOutline, read_lines

# A longer value is not substituted, so that attributes that refer to each other cannot multiply the text.
_VALUE_CHARS_MAX = 500
_HEADING = re.compile(r"(={1,6}+|#{1,6}+)[ \t]++(\S.*)")
_UNDERLINES = "=-~^+"
_ATTRIBUTE = re.compile(r":(!?)(\w[\w-]*+)(!?):(?:[ \t]++(.*))?")
_REFERENCE = re.compile(r"(?<!\\)\{(\w[\w-]{0,63}+)\}")
_CONDITION = re.compile(r"(ifdef|ifndef|ifeval|endif)::([^\[\s]*+)\[(.*)\]")
_BLOCK_MACRO = re.compile(r"(include|image|toc|video|audio)::[^\[]*+\[.*\]")
_BLOCK_STYLE = re.compile(r"\[(?:\[[^\[\]]*+\]|(?![ x*]\])[^\[\]]*+)\]")
_VERBATIM = re.compile(r"-{4,}+|\.{4,}+|/{4,}+|\+{4,}+|```")
_LAYOUT = re.compile(r"={4,}+|\*{4,}+|_{4,}+|--|\+|'{3,}+|<<<")
_TABLE = re.compile(r"[|,:]={3,}+")
_CELL = re.compile(r"(?:(?:^|(?<=\s))[\d.+*<>^]{0,8}+[adehlms]?)?(?<!\\)\|")
_LIST_ITEM = re.compile(r"\s*+(\*{1,5}+|\.{1,5}+) ++(?=\S)")
_TERM = re.compile(r"(?<=[^\s:]):{2,4}(?= |$)")
_INLINE = re.compile(
    r"(?P<code>`[^`]{1,500}+`)"
    r"|(?:\b(?P<macro>link|xref|mailto|image|footnote|kbd|btn|menu|pass|icon|anchor):|\b(?=https?://))"
    r"(?P<target>[^\s\[\]]{0,1000}+)\[(?P<label>[^\]]{0,1000}+)\]"
    r"|<<(?P<id>[^\s<>,][^<>,]{0,200}+)(?:, *+(?P<title>[^<>]{1,500}+))?>>|\[\[[\w:.-]{1,200}+\]\]| \+$"
    r"|\[\.?[\w.-]{1,60}+\]#(?P<styled>[^#]{1,500}+)#|\[\.[\w.-]{1,60}+\](?=[_*`])"
)
_AUTHORS = re.compile(r"(?:[^\s<>;]++ ){1,4}<[^\s<>]++>(?:;.*)?")
_REVISION = re.compile(r"(?:v?\d[\w.]*+, *+)?(\d{4}-\d\d-\d\d)")
_PROPERTIES = {"revdate": "date", **{name: name for name in ("date", "status", "description", "keywords", "tags")}}
_ADMONITIONS = frozenset({"NOTE", "TIP", "IMPORTANT", "WARNING", "CAUTION"})
_BUILT_IN = {"nbsp": " ", "sp": " ", "empty": "", "plus": "+", "vbar": "|", "amp": "&", "lt": "<", "gt": ">"}


def read_outline(path: Path, name: str, options: ReadOptions) -> NoteOutline:
    del name
    lines = read_lines(path, options)
    return _Parser([spaces.normalize(line.rstrip(), spaces.HEADING_MARKS) for line in lines]).parse()


class _Parser:
    def __init__(self, lines: list[str]) -> None:
        self._lines = lines
        self._outline = NoteOutline()
        self._budget = ExpansionBudget()
        self._attributes = dict(_BUILT_IN)
        # The `[name,…]` line that applies to the next block.
        self._style = ""
        self._unread = self._apply_conditions()

    def parse(self) -> NoteOutline:
        for number, line in self._unread:
            if _BLOCK_STYLE.fullmatch(line):
                self._style = self._style if line.startswith("[[") else line[1:-1]
                if self._style in _ADMONITIONS:
                    self._outline.add_text(number, f"{self._style}:")
            elif re.match(r"\.[^\s.]", line):
                self._outline.add_text(number, self._convert_inline(line[1:]))
            else:
                self._read_block(number, line)
                self._style = ""
        return self._outline.finish()

    def _apply_conditions(self) -> Iterator[tuple[int, str]]:
        """Yield the numbered lines that `ifdef` and `ifndef` select. The text under an `ifeval` is always kept."""
        depth = hidden_depth = hidden_from = 0
        for number, line in enumerate(self._lines, start=1):
            condition = _CONDITION.fullmatch(line)
            if condition is None:
                yield from () if hidden_depth else [(number, line)]
                continue
            kind, names, text = condition.groups()
            is_set = (all if "+" in names else any)(name in self._attributes for name in re.split(r"[,+]", names))
            applies = kind == "ifeval" or is_set == (kind == "ifdef")
            if kind == "endif":
                if hidden_depth and depth == hidden_depth:
                    self._outline.skip(hidden_from, number, "its condition does not apply")
                    hidden_depth = 0
                depth = max(0, depth - 1)
            elif text and kind != "ifeval":
                yield from [(number, text)] if applies and not hidden_depth else ()
            else:
                depth += 1
                if not (applies or hidden_depth):
                    hidden_depth = depth
                    hidden_from = number
        if hidden_depth:
            self._outline.skip(hidden_from, len(self._lines), "a condition is not closed: add endif::[]", loss=True)

    def _read_block(self, number: int, line: str) -> None:
        outline = self._outline
        if verbatim := _VERBATIM.fullmatch(line[:3] if line.startswith("```") else line):
            self._read_verbatim(number, verbatim[0], line[3:] if line.startswith("```") else "")
        elif self._style == "comment" or (line.startswith("//") and not line.startswith("///")):
            rest = self._take_until("--" if line == "--" else "") if self._style == "comment" else []
            outline.skip(number, number + len(rest), "a comment")
        elif _TABLE.fullmatch(line):
            self._read_table(number, self._take_until(line), is_delimited=line[0] != "|" or "format=" in self._style)
        elif attribute := _ATTRIBUTE.fullmatch(line):
            self._set_attribute(attribute)
        elif macro := _BLOCK_MACRO.fullmatch(line):
            if macro[1] == "include":
                outline.skip_include(number, number)
        else:
            self._read_text(number, line)

    def _read_text(self, number: int, line: str) -> None:
        outline = self._outline
        if heading := _HEADING.fullmatch(line):
            title = heading[2].removesuffix(f" {heading[1]}")
            outline.add_heading(number, len(heading[1]), self._convert_inline(title).replace("`", ""))
        elif level := self._find_underline_level(number, line):
            next(self._unread, None)
            outline.add_heading(number, level, self._convert_inline(line))
        elif _LAYOUT.fullmatch(line):
            outline.add_text(number)
        elif self._style.startswith("source") and line:
            outline.add_code(number, [line, *self._take_until("")], self._get_language())
            outline.add_text(number)
        elif _AUTHORS.fullmatch(line) and len(outline.lines) == 1 and self._lines[number - 2].startswith("= "):
            outline.skip(number, number, "the document's authors")
        elif (revision := _REVISION.fullmatch(line)) and len(outline.sections) == 2 and len(outline.lines) <= 2:
            outline.add_property("date", revision[1])
        else:
            item = _LIST_ITEM.match(line)
            bullet = "  " * (len(item[1]) - 1) + ("- " if item[1][0] == "*" else "1. ") if item else ""
            outline.add_text(number, bullet + _TERM.sub(":", self._convert_inline(line[item.end() if item else 0 :])))

    def _find_underline_level(self, number: int, line: str) -> int:
        """Return the level of a heading in the older two-line style, or 0."""
        below = "".join(self._lines[number : number + 1])
        is_first = number == 1 or not self._lines[number - 2] or self._lines[number - 2].startswith(("[[", "//"))
        is_underline = len(below) > 1 and len(set(below)) == 1 and abs(len(below) - len(line)) <= 1
        return _UNDERLINES.find(below[0]) + 1 if is_first and is_underline and line[0].isalnum() else 0

    def _take_until(self, closer: str) -> list[str]:
        lines = []
        for _, line in self._unread:
            if line == closer:
                break
            lines.append(line)
        return lines

    def _get_language(self) -> str:
        return "".join(self._style.split(",")[1:2]).strip()

    def _read_verbatim(self, number: int, delimiter: str, language: str) -> None:
        lines = self._take_until(delimiter)
        last = number + len(lines)
        if delimiter[0] in "/+":
            is_open = last == len(self._lines)
            reason = "a comment" if delimiter[0] == "/" else "raw output for a converter"
            if is_open:
                self._outline.skip(number, last, f"{reason} is not closed: add {delimiter[:20]}", loss=True)
            else:
                self._outline.skip(number, last + 1, reason)
            return
        code = [line for line in lines if not line.startswith("include::")]
        if len(code) < len(lines):
            self._outline.skip_include(number, last + 1)
        self._outline.add_code(number, code, language or self._get_language())

    def _read_table(self, number: int, written: list[str], *, is_delimited: bool) -> None:
        lines = [self._convert_inline(line) for line in written if not line.startswith(("//", "include::"))]
        if is_delimited:
            for line in lines:
                self._outline.add_text(number, line)
            return
        cells = [" ".join(cell.split()) for cell in _CELL.split("\n".join(lines))[1:]]
        width = _count_columns(self._style) or len(_CELL.findall(next(filter(None, lines), ""))) or 1
        for start in range(0, len(cells), width):
            self._outline.add_text(number, f"| {' | '.join(cells[start : start + width])} |")
            if not start and len(cells) > width:
                self._outline.add_text(number, "|---" * width + "|")
        self._outline.add_text(number)

    def _set_attribute(self, attribute: re.Match[str]) -> None:
        name = attribute[2].lower()
        value = attribute[4] or ""
        while value.endswith(" \\"):
            value = value[:-1] + next(self._unread, (0, ""))[1].strip()
        value = self._substitute(value)
        if attribute[1] or attribute[3] or len(value) > _VALUE_CHARS_MAX:
            self._attributes.pop(name, None)
        else:
            self._attributes[name] = value
        if name in _PROPERTIES and value and "{" not in value:
            self._outline.add_property(_PROPERTIES[name], value)

    def _substitute(self, text: str) -> str:
        return _REFERENCE.sub(self._expand_reference, text)

    def _expand_reference(self, reference: re.Match[str]) -> str:
        return self._budget.charge(self._attributes.get(reference[1].lower(), reference[0]))

    def _convert_inline(self, text: str) -> str:
        return _INLINE.sub(_convert_span, self._substitute(text))


def _count_columns(style: str) -> int:
    columns = re.search(r'cols="([^"]*+)"|cols=([^,]*+)', style)
    specs = re.split(r"[,;]", columns[1] or columns[2] or "") if columns else []
    if len(specs) == 1 and re.fullmatch(r"\d\d?", specs[0]):
        return int(specs[0])
    return sum(int(repeat[1]) if (repeat := re.match(r" *(\d\d?)\*", spec)) else 1 for spec in specs)


def _convert_span(span: re.Match[str]) -> str:
    if span["code"]:
        return re.sub(r"^`pass:\w*+\[(.+)\]`$", r"`\1`", span["code"])
    if span["target"] is None:
        return span["title"] or span["id"] or span["styled"] or ""
    target = span["target"]
    label = span["label"].removesuffix("^")
    match span["macro"]:
        case "image" | "icon" | "anchor":
            return ""
        case "footnote":
            return f" ({label})" if label else ""
        case "menu":
            return f"{target} > {label}"
        case "kbd" | "btn" | "pass":
            return label
    return f"[{label}]({target})" if label else target
