"""The rule files of a briefing. A part of one would pass for all of it, so each is shown in full or only named."""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate

from msgspec import structs

from cortex.base import token_count
from cortex.base.ids import shorten_id
from cortex.base.quoting import format_label, quote, quote_lines
from cortex.memory.model import Fact
from cortex.memory.recall import ranks
from cortex.memory.recall.arranging import Selection
from cortex.memory.recall.fact_lines import format_objection
from cortex.memory.recall.line_writer import SHOWN_LINE_TOKENS, estimate_tokens

# Rule files may always take this share of the budget, and otherwise what the other facts leave.
_RULES_SHARE = 0.3
_NOTE_SHARE = 0.2
_NOTE_TOKENS_MIN = 60
# For the briefing's heading, and the notes that are added later.
_FRAME_TOKENS = 150
_HEADINGS_MAX = 60
_HEADING_CHARS_MAX = 60
_OBJECTIONS_MAX = 3
_INSTRUCTION = (
    "These rule files are too long to show. Unless you already have their text, read them before you start, or ask"
    " cortex_recall about a heading if a file is missing:"
)


def fit_rule_files[S: Selection](selection: S, max_tokens: int, name_file: Callable[[str], str] = str) -> S:
    """Replace the sections of each rule file that does not fit with a note that has its name and headings."""
    sections = [fact for fact in selection.facts if ranks.is_rule_section(fact) and fact.id not in selection.unvouched]
    if not sections:
        return selection
    section_ids = {fact.id for fact in sections}
    others = [fact for fact in selection.facts if fact.id not in section_ids]
    first = [fact for fact in others if fact.pinned or ranks.is_repeated(fact) or ranks.is_episode(fact)]
    free = max_tokens - _FRAME_TOKENS - token_count.count("".join(selection.notes))
    room = min(free - estimate_tokens(first), max(free - estimate_tokens(others), _RULES_SHARE * max_tokens))
    files = ranks.group_by_document(sections, lambda fact: fact)
    note_tokens = max(int(_NOTE_SHARE * max_tokens), _NOTE_TOKENS_MIN)
    if not _list_too_long(files, room):
        return selection
    too_long = _list_too_long(files, room - note_tokens)
    dropped = {fact.id for file in too_long for fact in file if not _stays_alone(fact)}
    facts = [fact for fact in selection.facts if fact.id not in dropped]
    note = _describe_files({name_file(str(ranks.find_document(file[0]))): file for file in too_long}, note_tokens)
    return structs.replace(selection, facts=facts, notes=[note, *selection.notes])


def describe_objections(sections: Sequence[Fact]) -> list[str]:
    """Return notes on the objections to sections that the client has loaded itself, without that warning."""
    notes = [
        f"{format_label(str(ranks.find_document(section)))} may be wrong in its section {shorten_id(section.id)}:"
        + format_objection(section.objection)
        for section in sections[:_OBJECTIONS_MAX]
    ]
    if rest := sections[_OBJECTIONS_MAX:]:
        ids = ", ".join(shorten_id(section.id) for section in rest[:_HEADINGS_MAX])
        notes.append(f"These sections of your rule files have objections too, which cortex_show has: {ids}")
    return notes


def _list_too_long(files: Sequence[list[Fact]], room: float) -> list[list[Fact]]:
    """Give the room to the shortest files, and return the others."""
    too_long = []
    for file in sorted(files, key=estimate_tokens):
        tokens = estimate_tokens(file)
        if tokens < 2 * room:  # The estimate is quick, but too low for code and for some scripts.
            tokens = sum(SHOWN_LINE_TOKENS + token_count.count(quote_lines(fact.content)) for fact in file)
        if tokens <= room:
            room -= tokens
        else:
            too_long.append(file)
    return too_long


def _stays_alone(section: Fact) -> bool:
    """Check whether people have said something about a section that its file does not show."""
    return section.pinned or ranks.is_repeated(section) or section.verdict != "none" or section.objection is not None


def _describe_files(files: dict[str, list[Fact]], max_tokens: int) -> str:
    """Name the files that fit, the outermost first, and share the remaining tokens among their headings."""
    names = sorted(files, key=lambda name: (name.count("/"), name))
    room = max_tokens - token_count.count(_INSTRUCTION)
    sizes = list(accumulate(token_count.count(f"{format_label(name)};") for name in names))
    count = max(1, bisect_right(sizes, room))
    room = (room - sizes[count - 1]) // count
    entries = []
    for name in names[:count]:
        headings = _list_main_headings(files[name])
        shown = [quote(heading, _HEADING_CHARS_MAX) for heading in headings[:_HEADINGS_MAX]]
        while shown and token_count.count(f"({', '.join(shown)}, …)") > room:
            shown.pop()
        rest = ", …" if len(shown) < len(headings) else ""
        entries.append(f"{format_label(name)} ({', '.join(shown)}{rest})" if shown else format_label(name))
    if names[count:]:
        entries.append(f"and {len(names) - count} more, such as {format_label(names[count])}")
    return f"{_INSTRUCTION} {'; '.join(entries)}"


def _list_main_headings(file: Sequence[Fact]) -> list[str]:
    """Return the outermost headings of a file in their order, or those below its title."""
    stored = [(section.meta or {}).get("path") for section in sorted(file, key=ranks.read_line)]
    paths = [list(map(str, path)) for path in stored if isinstance(path, list) and path]
    has_title = len({path[0] for path in paths}) == 1 and any(path[1:] for path in paths)
    return list(dict.fromkeys(heading for path in paths for heading in (path[1:2] if has_title else path[:1])))
