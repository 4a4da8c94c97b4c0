"""Removal of the parts of a Markdown file that are not notes: comments, generated blocks and embedded files."""

import re
from collections.abc import Collection, Iterator, Sequence

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.documents.formats.items import Skip

_MARK_CHARS_MAX = 400
_OWN_MARK = re.compile(r"\s*+<!--\s*+cortex: ?(begin|end)(?:\s|-->)")
# Matches the content of a `data:` URL, which is how Google Docs exports every image.
_EMBEDDED = re.compile(r"(?<=;base64,)[A-Za-z0-9+/]{1000,}+={0,2}")
_TOKEN = compile_lazily(r"\\.|`++|<!--|%%")
# A link definition that nothing refers to is the usual way to write a comment without HTML.
_LINK_COMMENT = compile_lazily(r" {0,3}\[(?://|comment|_)\]: ?(?:#|<>)(?: .*)?")
# MyST's target for cross-references, such as `(contributing)=`. It is not rendered.
_MYST_LABEL = compile_lazily(r"\([\w.:/-]+\)=\s*")
_TOOL_TAG = compile_lazily(r"<(/?)(claude-mem-context|laravel-boost-guidelines|skills_system)(?: [^<>]*)?>")
_MARK = compile_lazily(r"<!--(.*?)-->")
_EDGE = compile_lazily(r"(?<![a-z])(?:(begin|start)|end|stop)(?![a-z])")
# People also mark their own text with BEGIN and END. Only a tool's name or a warning identifies a generated block.
_GENERATED = compile_lazily(
    r"generated|do not (?:edit|modify|remove)|managed by|(?<![a-z])(?:toc|doctoc|tf.docs|all.contributors|openspec"
    r"|beads|bv.agent|backlog\.md|nx configuration|nextjs.agent|next.agents|gitnexus|byterover|claude.mem|speckit"
    r"|skills.table|usage.rules|vibe.rules|gsd|omc|convex.ai)(?![a-z])"
)


def describe_lines(first: int, last: int) -> str:
    return f"line {first}" if first == last else f"lines {first} to {last}"


def remove_cortex_blocks(lines: list[str]) -> Iterator[Skip]:
    """Blank out the lines between the markers of `cortex install`. A block without an end marker is kept."""
    start = None
    for number, line in enumerate(lines):
        mark = _OWN_MARK.match(line)
        if mark and mark[1] == "begin":
            start = number
        elif mark and start is not None:
            lines[start : number + 1] = [*[""] * (number - start), line.partition("-->")[2]]
            yield Skip(f"lines {start + 1} to {number + 1}", "Cortex generated these lines", loss=False)
            start = None


def remove_embedded_files(lines: list[str], numbers: Sequence[int]) -> Iterator[Skip]:
    """Remove embedded files, which would otherwise fill several facts with Base64."""
    for index, line in enumerate(lines):
        if ";base64," in line and _EMBEDDED.search(line):
            lines[index] = _EMBEDDED.sub("…", line)
            yield Skip(f"line {numbers[index]}", "an embedded image or file", loss=False)


def remove_hidden(
    lines: Sequence[str], code: Collection[int], *, vault: bool = False
) -> tuple[list[str], list[int], list[Skip]]:
    """Remove comments and generated blocks outside code. Return the other lines, their numbers and the removals."""
    visible = list(lines)
    skips = []
    for first, last in list(_find_generated_blocks(lines, code)):
        visible[first : last + 1] = [""] * (last + 1 - first)
        skips.append(Skip(describe_lines(first + 1, last + 1), "a tool generated these lines", loss=False))
    skips += _CommentRemover(visible, code, vault=vault).remove_all()
    remaining: list[str] = []
    numbers: list[int] = []
    is_gap = False
    for index, line in enumerate(visible):
        is_gap = not line.strip() and (is_gap or line != lines[index])
        if not (is_gap and remaining and not remaining[-1].strip()):
            remaining.append(line)
            numbers.append(index + 1)
    return remaining, numbers, skips


def _find_generated_blocks(lines: Sequence[str], code: Collection[int]) -> Iterator[tuple[int, int]]:
    """Yield the first and last index of each block between a tool's markers."""
    opened: dict[str, int] = {}
    for index, written in enumerate(lines):
        line = written.strip().lower()
        if not line.startswith("<") or index in code or len(line) > _MARK_CHARS_MAX:
            continue
        name = ""
        starts = False
        ends = False
        if tag := _TOOL_TAG().match(line):
            name = tag[2]
            starts = not tag[1]
            ends = line.endswith(f"</{tag[2]}>")
        elif (mark := _MARK().fullmatch(line)) and (edge := _parse_marker(mark[1])):
            below = "".join(lines[index + 1 : index + 2]).strip().lower()[:_MARK_CHARS_MAX]
            warning = below if below.startswith("<!--") else ""
            name = edge[0]
            starts = edge[1] and bool(_GENERATED().search(f"{line} {warning}"))
            ends = not edge[1]
        if starts:
            opened[name] = index
        if ends and name in opened:
            yield opened.pop(name), index


def _parse_marker(comment: str) -> tuple[str, bool] | None:
    """Return the first word of a block's name and whether this marker starts it, or None for another comment."""
    if comment.strip() in {"toc", "/toc", "tocstop"}:
        return "toc", comment.strip() == "toc"
    edge = _EDGE().search(comment)
    words = re.findall(r"[a-z0-9]+", _EDGE().sub(" ", comment, count=1).replace(" of ", " "))
    return ("".join(words[:1]), edge[1] is not None) if edge else None


class _CommentRemover:
    """Removes HTML comments from lines in place, and in an Obsidian vault also `%%comments%%`."""

    def __init__(self, lines: list[str], code: Collection[int], *, vault: bool) -> None:
        self._lines = lines
        self._code = code
        self._closers = {"<!--": "-->", **({"%%": "%%"} if vault else {})}
        # The last line with each closer. This avoids searching to the end of the file for every unclosed comment.
        self._last = {
            closer: max((index for index, line in enumerate(lines) if closer in line), default=-1)
            for closer in self._closers.values()
        }

    def remove_all(self) -> Iterator[Skip]:
        for index, line in enumerate(self._lines):
            if index in self._code:
                continue
            if line.lstrip().startswith("[") and _LINK_COMMENT().fullmatch(line):
                self._lines[index] = ""
                yield Skip(f"line {index + 1}", "a comment", loss=False)
            elif line.startswith("(") and _MYST_LABEL().fullmatch(line):
                self._lines[index] = ""
                yield Skip(f"line {index + 1}", "a label for cross-references", loss=False)
            elif any(opener in line for opener in self._closers):
                yield from self._clean_line(index)

    def _clean_line(self, index: int) -> Iterator[Skip]:
        line = self._lines[index]
        pieces = []
        start = 0
        position = 0
        last: int | None = None
        while token := _TOKEN().search(line, position):
            position = token.end()
            if token[0].startswith("`"):
                end = line.find(token[0], position, position + 2 * _MARK_CHARS_MAX)
                position = position if end < 0 else end + len(token[0])
            if (closer := self._closers.get(token[0])) is None:
                continue
            pieces.append(line[start : token.start()])
            if (end := line.find(closer, position)) >= 0:
                last = index
                start = end + len(closer)
                position = start + (line[start : start + 1] == " " and pieces[-1][-1:] in {"", " "})
                start = position
                continue
            start = len(line)
            if self._last[closer] > index:
                last = self._clear_until(index + 1, closer)
            elif closer == "-->" and not "".join(pieces).strip():
                self._lines[index:] = [""] * (len(self._lines) - index)
                yield Skip(describe_lines(index + 1, len(self._lines)), "a comment is not closed: add -->")
                return
            else:
                pieces.append(line[token.start() :])  # within a sentence, an unclosed opener is text
            break
        if last is not None:
            self._lines[index] = "".join([*pieces, line[start:]]).rstrip()
            yield Skip(describe_lines(index + 1, last + 1), "a comment", loss=False)

    def _clear_until(self, index: int, closer: str) -> int:
        while closer not in self._lines[index] and index < self._last[closer]:
            self._lines[index] = ""
            index += 1
        self._lines[index] = self._lines[index].partition(closer)[2].lstrip()
        return index
