"""The rule files of a briefing. A part of one would pass for all of it, so each is shown in full or only named."""

from collections.abc import Sequence

from msgspec import structs

from cortex.base import token_count
from cortex.base.quoting import format_label, quote, quote_lines
from cortex.memory.model import Fact
from cortex.memory.recall import ranks
from cortex.memory.recall.arranging import S
from cortex.memory.recall.line_writer import SHOWN_LINE_TOKENS, estimate_tokens

# Rule files may always take this share of the budget, and otherwise what the other facts leave.
_RULES_SHARE = 0.3
_NAMED_SHARE = 0.2
# For the briefing's first and last lines.
_FRAME_TOKENS = 100
_HEADING_CHARS_MAX = 60
_INSTRUCTION = (
    "These rule files are too long to show. Unless you already have their text, read them before you start, or ask"
    " cortex_recall about a heading if a file is missing:"
)


def fit_rule_files(selection: S, max_tokens: int) -> S:
    """Replace the sections of each rule file that does not fit with a note that has its name and headings."""
    sections = [fact for fact in selection.facts if ranks.is_rule_section(fact) and fact.id not in selection.unvouched]
    if not sections:
        return selection
    section_ids = {fact.id for fact in sections}
    others = [fact for fact in selection.facts if fact.id not in section_ids]
    used = _FRAME_TOKENS + estimate_tokens(others) + token_count.count("".join(selection.notes))
    room = max(max_tokens - used, _RULES_SHARE * max_tokens)
    too_long = []
    for file in sorted(ranks.group_by_document(sections, lambda fact: fact), key=estimate_tokens):
        # The estimate is quick, but too low for code and for some scripts.
        if estimate_tokens(file) < 2 * room and (tokens := _count_tokens(file)) <= room:
            room -= tokens
        else:
            too_long.append(file)
    if not too_long:
        return selection
    dropped = {fact.id for file in too_long for fact in file if not _stays_alone(fact)}
    facts = [fact for fact in selection.facts if fact.id not in dropped]
    note = _describe_files(too_long, int(_NAMED_SHARE * max_tokens))
    return structs.replace(selection, facts=facts, notes=[note, *selection.notes])


def _count_tokens(file: Sequence[Fact]) -> int:
    return sum(SHOWN_LINE_TOKENS + token_count.count(quote_lines(section.content)) for section in file)


def _stays_alone(section: Fact) -> bool:
    """Check whether people have said something about a section that its file does not show."""
    return section.pinned or ranks.is_repeated(section) or section.verdict != "none" or section.objection is not None


def _describe_files(files: Sequence[Sequence[Fact]], max_tokens: int) -> str:
    """Name every file, and share the remaining tokens among their headings."""
    names = [format_label(str(ranks.find_document(file[0]))) for file in files]
    room = (max_tokens - token_count.count(f"{_INSTRUCTION} {'; '.join(names)}")) // len(files)
    entries = []
    for name, file in zip(names, files, strict=True):
        headings = _list_main_headings(file)
        shown = [quote(heading, _HEADING_CHARS_MAX) for heading in headings]
        while shown and token_count.count(f"({', '.join(shown)}, …)") > room:
            shown.pop()
        rest = ", …" if len(shown) < len(headings) else ""
        entries.append(f"{name} ({', '.join(shown)}{rest})" if shown else name)
    return f"{_INSTRUCTION} {'; '.join(entries)}"


def _list_main_headings(file: Sequence[Fact]) -> list[str]:
    """Return the outermost headings of a file in their order, or those below its title."""
    stored = [(section.meta or {}).get("path") for section in sorted(file, key=ranks.read_line)]
    paths = [list(map(str, path)) for path in stored if isinstance(path, list) and path]
    has_title = len({path[0] for path in paths}) == 1 and any(path[1:] for path in paths)
    return list(dict.fromkeys(heading for path in paths for heading in (path[1:2] if has_title else path[:1])))
