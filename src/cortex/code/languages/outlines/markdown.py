"""The sections of a Markdown file, found by one scan for headings, which is much cheaper than parsing the prose."""

import re

from cortex.base import fences
from cortex.code.languages.outlines.outline import OutlineEntry

_SUMMARY_BYTES_MAX = 500
_BLOCK = re.compile(
    rb"""
      \A---\n (?s:.*?) ^---$                                                 # front matter
    | %b
    | ^<!-- (?s:.*?) (?: --> | \Z )
    | ^[ ]{0,3} (?P<hashes>\#{1,6}) [ \t]++ (?P<title>.*)
    | ^(?P<underlined>[^-*+>|<\s].*+) \n (?P<underline>=++|--++) [ \t]*+$
    """
    % fences.BLOCK.encode(),
    re.MULTILINE | re.VERBOSE,
)
_FIRST_PARAGRAPH = re.compile(rb"\s*+((?:[^\s#`~<|].*\n?)*)")


def read_markdown(source: bytes) -> list[OutlineEntry]:
    """Return a section for each heading. A section ends at the next heading of the same or a higher level."""
    sections: list[OutlineEntry] = []
    open_sections: list[tuple[int, int]] = []
    for block in _BLOCK.finditer(source):
        title = block["title"] or block["underlined"]
        if not title:
            continue
        level = len(block["hashes"]) if block["hashes"] else 1 + block["underline"].startswith(b"-")
        while open_sections and open_sections[-1][0] >= level:
            _, index = open_sections.pop()
            sections[index] = sections[index]._replace(end=block.start())
        name = re.sub(r" #+$", "", title.decode().strip())
        paragraph = _FIRST_PARAGRAPH.match(source, block.end(), block.end() + _SUMMARY_BYTES_MAX)
        summary = paragraph[1].decode(errors="ignore").strip() if paragraph else ""
        open_sections.append((level, len(sections)))
        sections.append(OutlineEntry("section", name, block.start(), len(source), f"{'#' * level} {name}", summary))
    return sections
