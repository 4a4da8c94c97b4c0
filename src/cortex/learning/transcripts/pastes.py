"""Division of a prompt into typed, doubtful and pasted parts.

Pasted prose can read exactly like typed text. Text therefore counts as typed only where its position and form speak
for it, and everything else that is not clearly a program's output is doubtful.
"""

import re
from collections.abc import Iterator
from itertools import groupby
from typing import Literal, NamedTuple

from cortex.base.sentences import find_sentence_spans
from cortex.importers.transcripts.rules import OWN_LABEL, hints_at_rule, is_relayed, strip_opener

# Stands for a paste that the client recorded.
RECORDED_PASTE = "\0"
# A longer line is more often pasted than typed.
_TYPED_LINE_CHARS = 800
# A shorter quotation is a name or a value.
_STATEMENT_WORDS = 3
_COMMAND_WORDS = 4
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
    r"|^\s*(?:[>|{}+]|\$ |//|@@|[-=*_]{3}|</?\w|at \S+ ?[(:]|\d+ +\||\d{4}-\d\d-\d\d[ T]\d|\S+@\S+.{0,80}[$%#] "
    r"|\[(?!…|[\w ]+ removed)[^\]]{1,80}\](?!\()|[\w./-]+:\d+:|\"[\w-]+\":|\".*\"$)"
    rf"|(?:[{{}}]|\);)\s*$|{_MARK}"
)
_LEAD_IN = re.compile(rf":(?=\s|$|[A-Z][a-z])|：|\s[-=]?>\s(?=[A-Z])|\s[-–—]\s(?=[A-Z][a-z])|(?={_MARK})")
# The colon of a setting, such as `retries: 3`, or one before a link, introduces no paste.
_SETTING = re.compile(r": (?=(?:true|false|null|[01]|https?://\S+)(?:[ ,.]|$)|[!-~]{1,30}$)")
_LABEL = re.compile(rf"{OWN_LABEL}: ", re.IGNORECASE)
# Quotations can nest, so one extends to the last closing mark.
_QUOTATION = re.compile(r"""["“„«「『](?:.*["”“»」』]|.*)|`.*`|(?<!\w)['‘].*['’](?!\w)|<(\w+)>.*</\1>""")
_INNER_QUOTATION = re.compile(
    r"""`([^`]+)`|(?<![A-Za-z])["“„«「『'‘]([^\s"'”」][^"'“”»」』’]{0,60})(?<!\s)["”“»」』'’](?![A-Za-z])"""
)
# The last line of a quotation, or of code.
_BLOCK_END = re.compile(r"^>|^\".*\"$|^\s*[}\])]+[,;]?$")
_COMMAND = re.compile(r"\A\s*[/$][\w:-]+(?:\s+|\Z)")
_LIST_ITEM = re.compile(r"\s*(?:[-*]|\w[.)]) ")
# Two characters of a script without spaces count as one word.
_WORD = re.compile(r"[\u0e00-\u0eff\u3040-\u9fff]{1,2}|[^\s\u0e00-\u0eff\u3040-\u9fff]+")
_CASELESS = re.compile(r"[\u0e00-\u0eff\u3040-\u9fff\uac00-\ud7af]")
# Marks of quick typing, which programs and documents lack: a small "i", two dots, or a mention of a file.
_TYPING_MARK = re.compile(r"(?<!\S)i(?:'\w+)? [a-z]{2}|[a-z]\.\.(?= |$)|(?<!\S)@[\w./-]+\.[a-z]{2,4}(?= |$)")
_QUESTION_MARKS = ("?", "？", "؟")
_FULL_STOPS = (".", "。", "!", "！")


class PromptPart(NamedTuple):
    kind: Literal["typed", "doubtful", "pasted"]
    text: str


_PASTE = PromptPart("pasted", "")


def split_prompt(prompt: str) -> list[PromptPart]:
    """Return the parts in order. Neighbours differ in kind, and pasted parts have no text."""
    parts = []
    if command := _COMMAND.match(prompt):
        prompt = prompt[command.end() :]
        if not prompt:
            return []
        parts.append(PromptPart("typed", command[0]))
    if "\n" not in prompt and (label := _LABEL.match(prompt)):
        parts.append(PromptPart("typed", label[0]))
        prompt = prompt[label.end() :]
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
            parts = list(_split_lines(text, is_trusted=is_trusted and is_outside))
            if is_outside and any(part.kind != "typed" and part.text.strip() for part in parts):
                is_trusted = False  # the next fence may belong to an unfenced paste
            yield from parts


def _split_lines(text: str, *, is_trusted: bool) -> Iterator[PromptPart]:
    lines = [line.rstrip(" \\") for line in text.strip().splitlines()]
    if len(lines) > 2 * _EDGE_LINES:
        lines[_EDGE_LINES:-_EDGE_LINES] = ["---"]
    output = [number for number, line in enumerate(lines) if _OUTPUT.search(line[:_TYPED_LINE_CHARS])]
    is_typed = is_trusted and bool(lines) and _opens_with_typing(lines)
    hasty = _find_hasty_lines(lines[: min(output, default=None)]) if is_trusted else set()
    for number, line in enumerate(lines):
        if not line:
            continue
        if number:
            is_typed = is_typed and not output and _continues_typing(lines, number)
        if is_trusted and output and output[-1] < number == len(lines) - 1:
            is_typed = _closes_with_typing(lines, output[-1])
        if is_typed or number in hasty:
            own, rest = _split_at_lead_in(line)
            yield from _split_sentences(f" {own}")
            yield _PASTE if rest and len(output) > 1 and number in output else PromptPart("doubtful", rest)
            is_typed = not (rest or own.count('"') % 2 or _LEAD_IN.search(_SETTING.sub("", own)))
        elif not number and not _OUTPUT.match(line):
            yield PromptPart("doubtful", f" {line}")  # a paste may begin in the middle of the line
        elif len(output) > 1 and output[0] <= number <= output[-1]:
            yield _PASTE
        else:
            yield PromptPart("doubtful", f" {line}")


def _find_hasty_lines(lines: list[str]) -> set[int]:
    """Find the lines with a mark of quick typing, up to the first that may introduce someone else's words."""
    hasty = set()
    for number, line in enumerate(lines):
        own, rest = _split_at_lead_in(line)
        if len(own) <= _TYPED_LINE_CHARS and _TYPING_MARK.search(own):
            hasty.add(number)
        if rest or own.count('"') % 2 or _LEAD_IN.search(own):
            break
    return hasty


def _is_informal(line: str) -> bool:
    """Check for text that no document would have: it lacks both a leading capital and a full stop."""
    # In a script without capitals, a line may begin with a name or "OK".
    has_capital = line[:1].isupper() and not _CASELESS.search(line)
    return line[:1].isalpha() and not has_capital and not line.removesuffix("...").endswith(_FULL_STOPS)


def _opens_with_typing(lines: list[str]) -> bool:
    """Check that the first line is not the start of a paste."""
    first = lines[0]
    if _OUTPUT.match(first) or first.startswith(("# ", "##")) or len(_split_at_lead_in(first)[0]) > _TYPED_LINE_CHARS:
        return False
    if len(lines) == 1 or first.endswith(_QUESTION_MARKS):
        return True
    if first.split()[:1] == lines[1].split()[:1]:
        return False  # a log's prefix, or a list
    # A paste that opens the prompt is followed by a remark about it.
    last = lines[-1]
    if _is_informal(first) or (first[0].islower() and not lines[1] and last[:1].islower()):
        has_remark = last.endswith(_QUESTION_MARKS) and any(lines[1:-1])
        return bool(_LEAD_IN.search(first)) or not (has_remark or _OUTPUT.search(lines[1][:_TYPED_LINE_CHARS]))
    if lines[1] and not _LIST_ITEM.match(lines[1]):
        return False
    return bool(_LIST_ITEM.match(last) or _OUTPUT.search(last[:_TYPED_LINE_CHARS]))


def _continues_typing(lines: list[str], number: int) -> bool:
    """Check whether a line after typed text is one more informal remark. Adjacent lines are more often output."""
    line = lines[number]
    is_alone = not any(lines[number + 1 : number + 2])
    return is_alone and _is_informal(line) and len(line) <= _TYPED_LINE_CHARS and not _LEAD_IN.search(line)


def _closes_with_typing(lines: list[str], last_output: int) -> bool:
    """Check that the last line is an informal remark, set apart from the output before it."""
    last = lines[-1]
    if lines[-2] or not _is_informal(last) or len(last) > _TYPED_LINE_CHARS:
        return False
    is_closed = _BLOCK_END.search(lines[last_output]) is not None and not any(lines[last_output + 1 : -1])
    return is_closed or last.endswith(_QUESTION_MARKS)


def _split_at_lead_in(line: str) -> tuple[str, str]:
    """Split a line where a paste may begin. The colon of "Remember:" does not introduce one."""
    masked = _mask_names(line[: _TYPED_LINE_CHARS + 1])
    masked = _QUOTATION.sub(lambda match: "_" * len(match[0]), masked)
    lead_in = _LEAD_IN.search(_SETTING.sub("_ ", masked), len(masked) - len(strip_opener(masked)))
    if lead_in is None:
        return line, ""
    return line[: lead_in.end()], line[lead_in.end() :]


def _mask_names(line: str) -> str:
    """Overwrite quoted names and commands, which belong to the sentence around them."""
    return _INNER_QUOTATION.sub(lambda match: "_" * len(match[0]) if _is_name(match[0][1:-1]) else match[0], line)


def _split_sentences(line: str) -> Iterator[PromptPart]:
    """Doubt quotations, relayed rules, and well-formed sentences next to an informal one."""
    masked = _mask_names(line)
    spans = [match.span() for match in _QUOTATION.finditer(masked)]
    sentences = {span: masked[span[0] : span[1]].strip() for span in find_sentence_spans(masked)}
    spans += [span for span, text in sentences.items() if is_relayed(text)]
    if any(text[:1].islower() and _is_informal(text) for text in sentences.values()):
        spans += [span for span, text in sentences.items() if _is_well_formed(text)]
    position = 0
    for start, end in sorted(spans):
        yield PromptPart("typed", line[position:start])
        yield PromptPart("doubtful", line[max(start, position) : end])
        position = max(end, position)
    yield PromptPart("typed", line[position:])


def _is_statement(text: str) -> bool:
    return len(_WORD.findall(text)) >= _STATEMENT_WORDS


def _is_name(quoted: str) -> bool:
    """Tell a name or a command, which has few plain words, from a sentence."""
    if not _is_statement(quoted):
        return True
    is_plain = quoted.isascii() and not quoted[0].isupper()
    return is_plain and sum(map(str.isalpha, quoted.split())) <= _COMMAND_WORDS and not hints_at_rule(quoted)


def _is_well_formed(sentence: str) -> bool:
    if _TYPING_MARK.search(sentence):
        return False
    return (
        sentence[:2].isalpha() and sentence[0].isupper() and sentence.endswith(_FULL_STOPS) and _is_statement(sentence)
    )
