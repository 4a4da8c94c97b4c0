"""Pointers to the notes that match a prompt: the file and line, or only the id if the text is not in this clone."""

import re
from collections.abc import Callable

from cortex.base import times
from cortex.base.excerpts import GAP
from cortex.base.quoting import format_label, quote
from cortex.hooks import pointers
from cortex.hooks.conversation import Conversation
from cortex.hooks.events import Event
from cortex.hooks.instruction_files import locate_document, read_file
from cortex.hooks.pointers import LABEL_CHARS, Pointer
from cortex.memory.facts import shortening
from cortex.memory.model import Fact
from cortex.memory.prompts import terms
from cortex.memory.prompts.hook_query import HookFacts, HookQuery
from cortex.memory.recall import fact_lines, ranks
from cortex.settings import Settings
from cortex.settings.document_naming import NamingContext, build_place_naming

_HEADING = "Cortex: read a note below only if your task clearly needs it:"
# A section up to this length is its own label, which costs less than opening it.
_WHOLE_CHARS = 200
_BLOCK_START = r"\n(?=[-*+] |\d+[.)] )|\n\n+"
_FILE_BYTES_MAX = 1 << 20
# A passage is looked for by the rarest of its first few lines. A shorter line, such as a code fence, is anywhere.
_PROBES_MAX = 5
_PROBE_CHARS_MIN = 12


def point_to_notes(
    config: Settings,
    event: Event,
    query: HookQuery,
    notes: HookFacts,
    max_tokens: int,
    is_known: Callable[[Conversation, Fact], bool],
) -> list[str]:
    """Return the reply with a pointer to each of the first new notes. `notes` has the sections that lead them."""
    project = query.project
    here = build_place_naming(config, event.folder, project)

    def point_to_section(section: Fact) -> Pointer:
        passage = _choose_passage(section, notes.passages.get(section.id, section.content), query.prompt or "")
        place = _locate_passage(here, section, passage) if section.project == project else ""
        line = _format_line(section, passage, place or f"open with {pointers.describe_show(config)}")
        return Pointer(section, line, _name_entry(section, notes))

    lines = map(point_to_section, notes.facts)
    return pointers.offer_pointers(
        config, event, project, lines, heading=_HEADING, max_tokens=max_tokens, is_known=is_known
    )


def _choose_passage(section: Fact, matched: str, prompt: str) -> str:
    """Return the matching text from the paragraph or list item that shares most words with the prompt."""
    body = matched.removeprefix(section.content[: shortening.describe_source(section).title_chars]).strip()
    words = terms.list_shared_words(prompt, body)
    best = max(re.split(_BLOCK_START, body), key=lambda block: sum(word in block.lower() for word in words))
    start = body.find(best)
    return GAP * (start > 0) + body[start:]


def _name_entry(section: Fact, notes: HookFacts) -> str:
    """Name the entry that a section is part of. The sections right below a file's title may be unrelated entries."""
    parent = str(section.key).rpartition("/")[0]
    is_part = "/" in parent.partition("#")[2] and notes.note_parts.get(section.id)
    return f"{section.project} {parent if is_part else section.key}"


def _format_line(section: Fact, passage: str, place: str) -> str:
    """Format a pointer with the section's doubts and scope, which its file does not show."""
    now = times.parse(times.now())
    defaults = fact_lines.inherit_defaults(section, now, fact_lines.LineDefaults(type=section.type))
    bracket = fact_lines.format_bracket(section, now, defaults, place, terse=True)
    return f"- {bracket} {_quote_label(section, passage)}{fact_lines.format_objection(section.objection)}"


def _quote_label(section: Fact, passage: str) -> str:
    """Quote the inner headings that fit, and fill the label with the beginning of the passage."""
    if len(section.content) <= _WHOLE_CHARS:
        return quote(section.content)
    headings = shortening.list_headings(section) + shortening.list_lead_ins(section, passage.strip(GAP))
    while len(headings) > 1 and len(" > ".join(headings)) > LABEL_CHARS:
        del headings[0]
    return quote(f"{' > '.join(headings)}: {passage}" if headings else passage, LABEL_CHARS)


def _locate_passage(here: NamingContext, section: Fact, passage: str) -> str:
    """Return `path:line` relative to the agent's folder, or "" if the worktree's file does not have the passage.

    An import does not update the line of a section that has only moved, so the file is searched.
    """
    path = locate_document(here, str(ranks.find_document(section)))
    if path is None:
        return ""
    lines = read_file(here.folder / path, _FILE_BYTES_MAX).decode(errors="replace").split("\n")
    # An import rewrites front matter, so only its values are in the file.
    parts = re.split(r"\n|[:,] " if str(section.key).endswith("#") else r"\n| > ", passage)
    parts = [part.strip(f"{GAP} \t\r") for part in parts]
    probes = [part for part in parts if len(part) >= _PROBE_CHARS_MIN][:_PROBES_MAX] or filter(None, parts[-1:])
    places = [[number for number, line in enumerate(lines, start=1) if probe in line] for probe in probes]
    numbers = min(filter(None, places), key=len, default=None)
    if numbers is None:
        return ""
    return f"{format_label(path)}:{min(numbers, key=lambda number: abs(number - ranks.read_line(section)))}"
