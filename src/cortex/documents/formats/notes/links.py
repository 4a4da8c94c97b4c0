"""Links between notes, tags within their text, and the observations of basic-memory."""

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple
from urllib.parse import unquote

from cortex.base import limits
from cortex.documents.formats.notes.front_matter import Property, format_value

LINKS_TO = "links_to"

_CODE_SPAN = re.compile(r"``[^\n]{1,500}?``|`[^`\n]*+`")
_WIKI_LINK = re.compile(r"(?<!\\)\[\[([^\[\]\n]{1,400}+)\]\](?!\()")
_FILE_LINK = re.compile(r"\]\(<?([^():<>\n#]{1,400}\.md)[#>)]")
_AFTER_TARGET = re.compile(r"\\?[|#^]")
_ATTACHMENT = re.compile(
    r"\.(?:png|jpe?g|gif|svg|webp|avif|bmp|pdf|mp[34]|m4a|wav|ogg|mov|webm|base|canvas)$", re.IGNORECASE
)
# Matches Dataview's `owner:: [[Ann]]` and `- depends_on [[Billing]]`. In basic-memory, any prefix is the predicate.
_NAMED_LINK = re.compile(r"\s*+(?:[-*+] )?(\w[\w -]{0,40}(?=::)|[a-z]{1,20}(?:_[a-z]{1,20}){1,4})(?:::)? *\[\[")
_RELATION = re.compile(r"\s*+[-*+] \"?(\w[\w -]{0,40}?)\"?:? \[\[[^\[\]]*+\]\](?: \(.*\))?\s*$")
_TAG = re.compile(r"(?<!\S)#(\w[\w/-]*+)")
_LONG_TAG = re.compile(r"(?<!\S)#\[\[([^\[\]\n]++)\]\]")
_NUMBER_OR_COLOUR = re.compile(r"[\d/-]+|(?=.*\d)(?:[0-9a-fA-F]{3}){1,2}")
# A Markdown image with a description says something, so only one without counts.
_EMBED = re.compile(r"!\[\[[^\[\]\n]{1,400}+\]\]|!\[\]\([^()\n]{1,2000}+\)")
_OBSERVATION = re.compile(r"[-*+] \[(\w[\w /-]{1,63})\] +\S")


class NoteLink(NamedTuple):
    """A link to the note named `target`."""

    predicate: str
    target: str


def find_links(lines: Iterable[str], *, vault: bool = False, basic_memory: bool = False) -> Iterator[NoteLink]:
    """Yield the `[[links]]` outside code spans. In a vault, Markdown links to notes count too."""
    for written in lines:
        if "]" not in written:
            continue
        line = _CODE_SPAN.sub("", written)
        named = _NAMED_LINK.match(line) or (_RELATION.match(line) if basic_memory else None)
        targets = [*_WIKI_LINK.findall(line), *map(unquote, _FILE_LINK.findall(line) if vault else ())]
        for target in targets:
            name = _AFTER_TARGET.split(target)[0].rpartition("/")[2].strip().removesuffix(".md")
            if name and not _ATTACHMENT.search(name):
                yield NoteLink(named[1].strip() if named else LINKS_TO, name)


def has_only_attachments(text: str) -> bool:
    """Check whether a text only embeds files. An embedded note is a link, which the graph needs."""
    rest, count = _EMBED.subn("", text)
    return count > 0 and not rest.strip(" \t\n-*+>") and not any(find_links([text], vault=True))


def find_property_links(properties: Iterable[Property]) -> Iterator[NoteLink]:
    for prop in properties:
        for link in find_links([format_value(prop.value)]):
            yield NoteLink(prop.name[: limits.TYPE_CHARS_MAX], link.target)


def find_tags(lines: Iterable[str]) -> list[str]:
    tags = (tag for line in lines if "#" in line for tag in _find_line_tags(_CODE_SPAN.sub("", line)))
    return [tag for tag in tags if not _NUMBER_OR_COLOUR.fullmatch(tag)]


def _find_line_tags(line: str) -> list[str]:
    return [*_TAG.findall(line), *_LONG_TAG.findall(line)]


def parse_observation_category(line: str) -> str | None:
    match = _OBSERVATION.match(line)
    return match[1].strip() if match else None
