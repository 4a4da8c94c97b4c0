"""Division of a prompt into typed, doubtful and pasted parts.

Short prose is typed unless it has a sign of output or quotation. Pasted prose without such a sign reads exactly like
typed text, so only the model can tell them apart.
"""

import re
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator
from itertools import groupby
from pathlib import Path
from typing import Literal, NamedTuple

from cortex.base.sentences import find_sentence_spans
from cortex.documents.formats.json_fields import get_text
from cortex.sessions.transcripts.lines import read_lines
from cortex.sessions.transcripts.rules import hints_at_rule, is_relayed

# Stands for a paste that the client recorded.
RECORDED_PASTE = "\0"
# Longer text is more often pasted than typed.
_TYPED_CHARS = 1_200
# A quotation with fewer plain words is a name, a label or a command, unless it sounds like a rule.
_STATEMENT_WORDS = 6
# Only this many lines at each end of a text are examined.
_EDGE_LINES = 40

_FENCE = re.compile(r'`{3,}|^~{3,}|"""', re.MULTILINE)
# Marks that programs print and people rarely type: symbols, colours, columns, times, positions, JSON and markup.
_MARK = (
    r"[\u2500-\u25ff⎿⏺❯➜✓✔✖✗✘⨯⚠ℹ\x1b]|(?<=\S)(?: {4}|\t)|\b\d\d:\d\d:\d\d|\.\w{1,4}:\d+:\d|\{\s?\"|<!--|(?<!\S)/\*\s"
    r"|\b(?:ERR!|(?:WARN|WARNING|ERROR|FATAL|FAILED|INFO|DEBUG)\b)|(?:Error|Exception|Warning):"
)
_OUTPUT = re.compile(
    r"^(?: {4}|\t)(?!\s*(?:[-*]|\d+[.)]) )"
    r"|^\s*(?:[>|{}]|\+(?![ \d])|\$ |//|@@|[-=*_]{3}|</?\w|at \S+ ?[(:]|\d+ +\||\d{4}-\d\d-\d\d[ T]\d"
    r"|\S+@\S+.{0,80}[$%#] "
    r"|\[(?!…|[\w ]+ removed)[^\]]{1,80}\](?!\()|[\w./-]+:\d+:|\"[\w-]+\":|\".*\"$"
    r"|(?:error|fatal|hint|warning|remote): |npm (?:notice|warn|error) )"
    rf"|(?:[{{}}]|\);)\s*$|{_MARK}"
)
# Words that announce someone else's text: its source before a colon, or a pointer to it at the end of a line.
_SOURCE = (
    r"\b(?:output|logs?|error(?: message)?|warning|response|e-?mail|readme|ausgabe|\w*meldung|sortie|erreur|salida"
    r"|saída|erro|вывод|ошибка)\b|エラー|出力|[错錯][误誤]|[报報][错錯]|[输輸]出|오류|에러|출력"
)
_ANNOUNCEMENT = re.compile(
    rf"(?:{_SOURCE}|(?<!\bi )(?<!\bwe )\b(?:says|said|wrote|reads|replied|suggest(?:s|ed)|shows|print(?:s|ed)|failed"
    r"|got|getting|sagt|schreibt|dit|dice|diz|пишет)|\b(?:comments?|feedback|message|review) (?:from|by) [\w ]{1,30})"
    r"(?: (?:is|was|this|with|below|lautet))?\?? ?(?::(?!\S)|：)"
    r"|\b(?:(?:got|getting|says|shows) this|(?:fail(?:s|ed)|stopped) (?:with|here)|printed)[.:]?$|\?:$|\bsee below\b"
    rf"|(?:\b(?:here is|here's|see|this|following) (?:the )?|この|[这這][个個])(?:{_SOURCE}).{{0,3}}$"
    # A heading, or a paragraph that a program has wrapped, announces itself.
    r"|^(?=#+ |(?:.{65,80}(?<![.?!])\n(?![-*]|\d+[.)])){3})",
    re.IGNORECASE | re.MULTILINE,
)
# A sentence that treats the rest of the prompt as material to explain or rework.
_REMARK = re.compile(
    r"(?:please |can you )?(?:(?:explain|summari[sz]e|translate|shorten|proofread)(?: this| that)?|draft a reply"
    r"|what(?: is|'s| does) (?:this|that)(?: mean)?|.* (?:printed|says) (?:this|that)|was bedeutet das"
    r"|¿?qué significa esto|что это значит|(?:これは)?どういう意味.{0,3}|[这這]是什[么麼]意思)\W*",
    re.IGNORECASE,
)
# Edited prose: a title above a description, as in a review comment, or full sentences above a hasty question on them.
_DOCUMENT = re.compile(
    r"[A-Z].*\w\n\nTh(?:e|is) (?!.*\b(?:I|we|you|should)\b).{50,}\."
    r"|(?:[A-Z].*\.\n+)+\n[a-z][a-z ]{0,20} (?:this|that)\b.{0,10}\?"
)
_PASTE_START = re.compile(rf":(?=\s|$|[A-Z][a-z])|：|(?={_MARK})")
_QUOTATION = re.compile(r"""(?:"[^"]*"?)|[“„«「『][^“”»」』]*.?|`[^`]*`|(?<!\w)['‘].*?['’](?!\w)|<(\w+)>.*</\1>""")
# npm also starts a line with ">", before a package and its version.
_QUOTED_LINE = re.compile(r'>(?! \S+@)|".*"$')
_COMMAND = re.compile(r"\A\s*[/$][\w:-]+(?:\s+|\Z)")
# Two characters of a script without spaces count as one word.
_PLAIN_WORD = re.compile(r"[\u0e00-\u0eff\u3040-\u9fff]{1,2}|(?<!\S)[^\W\d_]+(?![^\s,.:!?])")

_INLINE_PASTE_CHARS = 800
_PLACEHOLDER = re.compile(r"\[(?:Pasted|\.\.\.Truncated) text #\d+[^\]]{0,40}\]")
# The closing tag repeats a random id, so a paste cannot close its own element.
_ELEMENT = re.compile(r"<(pasted_content(?: [^<>]{0,200})?)>.*?(?:</\1>|\Z)", re.DOTALL)


class PromptPart(NamedTuple):
    kind: Literal["typed", "doubtful", "pasted"]
    text: str


_PASTE = PromptPart("pasted", "")


def split_prompt(prompt: str) -> list[PromptPart]:
    """Return the parts in order. Neighbours differ in kind, and pasted parts have no text."""
    parts = []
    if command := _COMMAND.match(prompt):
        prompt = prompt[command.end() :]
        parts.append(PromptPart("typed", command[0]))
    parts += _split_blocks(prompt)
    groups = groupby((part for part in parts if part.text.strip() or part == _PASTE), key=lambda part: part.kind)
    return [PromptPart(kind, "".join(part.text for part in group)) for kind, group in groups]


def _split_blocks(prompt: str) -> Iterator[PromptPart]:
    """Split at pastes whose ends are known."""
    blocks = _FENCE.split(prompt)
    is_trusted = True
    for number, block in enumerate(blocks):
        if number % 2:
            yield _PASTE
            continue
        # A paste may contain fences itself, so text between two fenced blocks may be inside one.
        is_outside = number in (0, len(blocks) - 1)
        for position, text in enumerate(block.split(RECORDED_PASTE)):
            if position:
                yield _PASTE
            parts = [part for part in _split_at_output(text) if part.text.strip() or part == _PASTE]
            yield from parts if is_trusted and is_outside else doubt_parts(parts)
            if is_outside and any(part.kind != "typed" for part in parts):
                is_trusted = False  # the next fence may belong to an unfenced paste


def doubt_parts(parts: list[PromptPart]) -> list[PromptPart]:
    return [part._replace(kind="doubtful") if part.kind == "typed" else part for part in parts]


def _split_at_output(text: str) -> Iterator[PromptPart]:
    """Split at lines that a program printed. The prose around them may be more of the same paste."""
    lines = [line.rstrip(" \\") for line in text.strip().splitlines()]
    if len(lines) > 2 * _EDGE_LINES:
        lines[_EDGE_LINES:-_EDGE_LINES] = ["---"]
    output = [number for number, line in enumerate(lines) if _OUTPUT.search(line[:_TYPED_CHARS])]
    if not output:
        yield from _split_prose("\n".join(lines))
        return
    before = "\n".join(lines[: output[0]])
    printed = "\n".join(lines[output[0] : output[-1] + 1])
    after = "\n".join(lines[output[-1] + 1 :])
    if not (before or _OUTPUT.match(lines[0])):  # the paste begins in the middle of the first line
        before = lines[0][: _find_paste_start(lines[0]) or None]
        printed = printed[len(before) :]
    is_quoted = all(_QUOTED_LINE.match(lines[number]) for number in output)
    yield from _split_prose(before, own_chars=len(before) if is_quoted else _find_paste_start("\n".join(lines)))
    yield _PASTE if len(output) > 1 else PromptPart("doubtful", "\n" * bool(output[0]) + printed)
    is_question = re.fullmatch(r"\n[^A-Z\n].*[?？]", after) is not None
    yield from _split_prose(after, own_chars=len(after) if is_quoted or is_question else 0)


def _find_paste_start(text: str) -> int:
    """Return the length of the user's introduction to a paste: up to a colon or a mark, or else a first paragraph."""
    first, _, rest = text[:_TYPED_CHARS].partition("\n")
    if start := _PASTE_START.search(first):
        return start.end()
    return len(first) if rest.startswith("\n") or first.endswith(("?", "？")) else 0


def _split_prose(text: str, own_chars: int = _TYPED_CHARS) -> Iterator[PromptPart]:
    """Doubt quotations, relayed rules, announced text, and everything after `own_chars`."""
    if len(text) > _TYPED_CHARS:
        own_chars = min(own_chars, _find_paste_start(text))
    text = f"\n{text}"  # sets it apart from the previous part
    own = text[: own_chars + 1]
    if announcement := _ANNOUNCEMENT.search(own):
        own = own[: announcement.end()]
    sentences = {span: own[span[0] : span[1]].strip() for span in find_sentence_spans(own)}
    doubted = [span for span, sentence in sentences.items() if is_relayed(sentence)]
    doubted += [match.span() for match in _QUOTATION.finditer(own) if _is_statement(match[0][1:-1])]
    if _DOCUMENT.fullmatch(own.strip()) or any(map(_REMARK.fullmatch, sentences.values())):
        doubted += [span for span, sentence in sentences.items() if not _REMARK.fullmatch(sentence)]
    position = 0
    for start, end in sorted([*doubted, (len(own), len(text))]):
        if text[position:start].strip():
            yield PromptPart("typed", text[position:start])
            position = start
        yield PromptPart("doubtful", text[position:end])
        position = max(end, position)


def _is_statement(quoted: str) -> bool:
    words = len(_PLAIN_WORD.findall(quoted))
    return words >= _STATEMENT_WORDS or (words > 2 and (hints_at_rule(quoted) or not quoted.isascii()))


# Claude Code's own records of what was pasted. Codex and Gemini CLI keep none.


def read_paste_history(path: Path, sessions: Container[str]) -> dict[str, list[tuple[int, str]]]:
    """Return each session's prompts that were displayed with a placeholder, with their Unix time in milliseconds."""
    history = defaultdict(list)
    if path.is_file():
        for line in read_lines(path):
            if get_text(line, "sessionId") in sessions:
                display = get_text(line, "display")
                if _PLACEHOLDER.search(display) and isinstance(line.get("timestamp"), int):
                    history[line["sessionId"]].append((line["timestamp"], display))
    return history


def mark_paste_elements(prompt: str) -> str:
    """Replace the elements in which newer versions wrap a paste."""
    return _ELEMENT.sub(RECORDED_PASTE, prompt.replace(RECORDED_PASTE, " "))


def mark_displayed_pastes(prompt: str, displays: Iterable[str]) -> str:
    """Replace the pastes of a prompt, if it is the expanded form of one of the displayed prompts."""
    for display in displays:
        typed = [part.strip() for part in _PLACEHOLDER.split(display)]
        # Only a long paste or one with several lines gets a placeholder.
        is_longer = prompt.count("\n") > display.count("\n") or len(prompt) > _INLINE_PASTE_CHARS
        if is_longer and prompt.startswith(typed[0]) and prompt.endswith(typed[-1]):
            return RECORDED_PASTE.join(part for part in typed if part in prompt)
    return prompt
