"""reStructuredText, including the directives and roles of Sphinx. No directive is executed."""

import re
import textwrap
from pathlib import Path

from cortex.documents.formats.items import ReadOptions
from cortex.documents.formats.markup.expansion import ExpansionBudget
from cortex.documents.formats.notes.outline import NoteOutline, read_lines

# Directives nested deeper than this are kept as text.
_DEPTH_MAX = 20
_ADORNMENT = re.compile(r"([!-/:-@\[-`{-~])\1++")
_EXPLICIT = re.compile(r"( *+)\.\.(?: ++(.*))?")
_DIRECTIVE = re.compile(r"(?:\|([^|]++)\| ++)?([\w.+-]++(?::[\w.+-]++){0,3}) ?::(?: ++(.*))?")
_TARGET = re.compile(r" *+\.\. _`?([^`:]++)`?: ++(https?://\S++)")
_FIELD = re.compile(r"( *+):([^:`\s][^:`]{0,80}+):(?: ++(.*))?")
_TABLE_RULE = re.compile(r" *+(?:\+[-=+]++|=++(?: ++=++)++)")
_INLINE = re.compile(
    r"``(?P<literal>.{1,1000}?)``"
    r"|(?::(?P<role>[\w.+-]{1,40}+(?::[\w.+-]{1,40}+){0,2}):)?`(?P<text>[^`]{1,1000}+)`(?P<link>__?)?"
    r"|\|(?P<substitution>[^|\s][^|\n]{0,80}+)\|_{0,2}"
    r"|(?P<note>\[(?:#[\w-]{0,40}+|\d{1,4}+|\*)\])_|\\(?P<escaped>[ *`_|])",
    re.DOTALL,
)
_LABELLED = re.compile(r"([^<]*+)<([^<>]++)>")
_CODE = frozenset({"code", "code-block", "sourcecode", "parsed-literal", "math", "doctest", "testcode", "mermaid"})
# In these roles, a leading dot only widens the search for the name.
_OBJECT_ROLES = frozenset({"class", "func", "meth", "attr", "data", "exc", "mod", "obj", "const"})
_INCLUDES = frozenset({"include", "literalinclude", "mdinclude"})
_NOT_NOTES = frozenset({
    "toctree", "contents", "raw", "image", "meta", "index", "highlight", "sectnum", "role", "default-role", "header",
    "footer", "module", "currentmodule", "tabularcolumns", "autosummary", "testsetup", "target-notes", "default-domain",
})  # fmt: skip
# These only lay out their content, so their names and arguments say nothing.
_CONTAINERS = frozenset({"container", "only", "figure", "rst-class", "compound", "epigraph", "glossary", "hlist"})
_TITLED = frozenset({"admonition", "topic", "sidebar", "rubric", "table", "list-table", "csv-table", "tab", "dropdown"})


def read_outline(path: Path, name: str, options: ReadOptions) -> NoteOutline:
    del name
    return _Parser([line.expandtabs().rstrip() for line in read_lines(path, options)]).parse()


class _Parser:
    def __init__(self, lines: list[str]) -> None:
        self._lines = lines
        self._outline = NoteOutline()
        self._budget = ExpansionBudget()
        # A heading's level is the order in which its style of adornment first appears.
        self._styles: list[tuple[str, bool]] = []
        self._urls = {match[1].lower(): match[2] for match in filter(None, map(_TARGET.fullmatch, lines))}
        definitions = (_DIRECTIVE.fullmatch(line.lstrip()[3:]) for line in lines if line.lstrip().startswith(".. |"))
        self._substitutions = {
            match[1]: (match[3] or "") if match[2] == "replace" else "" for match in definitions if match
        }

    def parse(self) -> NoteOutline:
        self._read_blocks(self._lines, 1, 0)
        return self._outline.finish()

    def _read_blocks(self, lines: list[str], first: int, depth: int) -> None:
        """Read lines that start at line number `first`. `depth` counts the directives around them."""
        index = 0
        while index < len(lines):
            line = lines[index]
            number = first + index
            explicit = _EXPLICIT.fullmatch(line) if depth < _DEPTH_MAX else None
            if not depth and (size := self._read_heading(lines[index : index + 3], number)):
                index += size
            elif explicit:
                is_empty_comment = not explicit[2] and not "".join(lines[index + 1 : index + 2])
                end = index + 1 if is_empty_comment else _find_block_end(lines, index + 1, len(explicit[1]))
                self._read_explicit(explicit[2] or "", _dedent(lines[index + 1 : end]), number, depth)
                index = end
            elif not line or (_ADORNMENT.fullmatch(line) and len(line) > 3):
                self._outline.add_text(number)
                index += 1
            elif field := _FIELD.fullmatch(line):
                end = _find_block_end(lines, index + 1, len(field[1]))
                self._read_field(field[2], " ".join([field[3] or "", *lines[index + 1 : end]]), number)
                index = end
            else:
                index = self._read_paragraph(lines, index, first)

    def _read_heading(self, lines: list[str], number: int) -> int:
        """Add the heading that these lines start with, if any, and return its number of lines."""
        has_overline = len(lines) == 3 and lines[0] == lines[2] and _ADORNMENT.fullmatch(lines[0]) is not None
        text, underline = [*lines[has_overline:], ""][:2]
        is_underlined = _ADORNMENT.fullmatch(underline) and len(underline) >= min(len(text.strip()), 3)
        if not (text and is_underlined) or _ADORNMENT.fullmatch(text) or underline in {"::", ".."}:
            return 0
        if text.startswith((" ", ".. ")) and not has_overline:
            return 0
        style = underline[0], has_overline
        if style not in self._styles:
            self._styles.append(style)
        title = self._convert_inline(text).replace("`", "")
        self._outline.add_heading(number + has_overline, self._styles.index(style) + 1, title)
        return 2 + has_overline

    def _read_paragraph(self, lines: list[str], start: int, first: int) -> int:
        """Add a paragraph and the literal block that it introduces. Return the index after them."""
        end = start + 1
        while end < len(lines) and lines[end] and not _EXPLICIT.fullmatch(lines[end]):
            end += 1
        text = "\n".join(line for line in lines[start:end] if not _TABLE_RULE.fullmatch(line))
        has_literal = text.endswith("::")
        if has_literal:
            text = text[:-2].rstrip() if text[-3:-2] in {"", " ", "\n"} else text[:-1]
        if text.lstrip().startswith(">>>"):
            self._outline.add_code(first + start, text.split("\n"))
            return end
        for offset, line in enumerate(self._convert_inline(text).split("\n")):
            self._outline.add_text(first + start + offset, line)
        if not has_literal:
            return end
        indent = len(lines[end - 1]) - len(re.sub(r"^ *+(?:(?:[-*+]|(?:\d++|#)[.)]) ++)?", "", lines[end - 1]))
        past = _find_block_end(lines, end, indent)
        self._outline.add_code(first + end, lines[end:past])
        return past

    def _read_field(self, name: str, value: str, number: int) -> None:
        value = self._convert_inline(" ".join(value.split()))
        is_at_top = len(self._outline.sections) <= 2 and not any(self._outline.lines[-2:])
        if is_at_top and not self._outline.sections[-1].blocks and name.lower() in {"tags", "keywords", "orphan"}:
            self._outline.add_property(name.lower(), value)
        elif name not in {"tocdepth", "nosearch", "nocomments"}:
            self._outline.add_text(number, f"{name}: {value}")

    def _read_explicit(self, head: str, body: list[str], number: int, depth: int) -> None:
        directive = _DIRECTIVE.fullmatch(head)
        if head.startswith("["):  # a footnote or citation
            self._read_blocks([head, *body], number, depth + 1)
        elif directive is None and not head.startswith("_"):
            self._outline.skip(number, number + len(body), "a comment")
        elif directive and not directive[1]:
            self._read_directive(directive[2].lower().rpartition(":")[2], directive[3] or "", body, number, depth)

    def _read_directive(self, name: str, argument: str, body: list[str], number: int, depth: int) -> None:
        head_size = body.index("") if "" in body else len(body)
        first_option = next((at for at in range(head_size) if _FIELD.fullmatch(body[at])), head_size)
        content = [*body[:first_option], *body[head_size:]]
        if name in _INCLUDES or any(line.startswith((":file:", ":url:")) for line in body[:head_size]):
            self._outline.skip_include(number, number + len(body))
        elif name in _NOT_NOTES or name.startswith("auto"):
            self._outline.skip(number, number + len(body), f"the directive {name[:40]} holds no notes")
            self._outline.update_details(has_include=True)
        elif name in _CODE:
            is_formula = name == "math"
            self._outline.add_code(number, [argument] * is_formula + content, "" if is_formula else argument)
        else:
            label = "" if name in _CONTAINERS else argument if name in _TITLED else f"{name.capitalize()}: {argument}"
            self._read_blocks([label.rstrip(), *content], number, depth + 1)

    def _convert_inline(self, text: str) -> str:
        return _INLINE.sub(self._convert_span, text)

    def _convert_span(self, span: re.Match[str]) -> str:
        if span["literal"]:
            return f"`{span['literal']}`"
        if span["substitution"]:
            return self._budget.charge(self._substitutions.get(span["substitution"], span[0]))
        if span["text"] is None:
            return span["note"] or span["escaped"].strip()
        if not (span["role"] or span["link"]):
            return span[0]
        labelled = _LABELLED.fullmatch(span["text"])
        label, target = (labelled[1].strip() or labelled[2], labelled[2]) if labelled else (span["text"], "")
        if span["role"] in {"pep", "rfc"}:
            return f"{span['role'].upper()} {label}"
        if span["role"] and not (labelled and span["role"] in {"doc", "ref"}):
            return label.lstrip("~!." if span["role"].rpartition(":")[2] in _OBJECT_ROLES else "~!")
        if target.endswith("_"):  # the name of a target that is defined elsewhere
            target = self._urls.get(target[:-1].lower(), target)
        target = target or self._urls.get(" ".join(label.lower().split()), "")
        self._budget.charge(target)
        return f"[{label}]({target})" if target and target != label else label


def _find_block_end(lines: list[str], start: int, indent: int) -> int:
    """Return the index after the last line of the block that is indented by more than `indent`."""
    end = start
    for index in range(start, len(lines)):
        if lines[index][: indent + 1].strip():
            break
        end = index + 1 if lines[index] else end
    return end


def _dedent(lines: list[str]) -> list[str]:
    return textwrap.dedent("\n".join(lines)).split("\n") if lines else []
