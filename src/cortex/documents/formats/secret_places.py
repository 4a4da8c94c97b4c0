"""The place of an entry's secret in its file. Readers rearrange text, so the file is searched for the secret."""

import html
import itertools
import json
import re
from functools import cached_property
from pathlib import Path

from cortex.base.sensitive.match import Match, describe_place
from cortex.documents.formats import files
from cortex.documents.formats.items import Item
from cortex.errors import CortexError

_FILE_BYTES_MAX = 32 << 20
# The text before a secret tells it from an earlier, harmless use of the same word.
_CONTEXT_CHARS = 24
_FIRST_LINE = re.compile(r"lines? ([0-9]+)")


class SecretPlaces:
    """A file's text, which is read when its first secret is reported."""

    def __init__(self, path: Path, encoding: str | None = None) -> None:
        self._path = path
        self._encoding = encoding

    def locate(self, item: Item, text: str, match: Match) -> str:
        """Describe where a match in one of an item's texts is in the file, or failing that, in the entry."""
        secret = text[match.start : match.end].partition("\n")[0]
        context = text[max(0, match.start - _CONTEXT_CHARS) : match.start].rpartition("\n")[2]
        spellings = (secret, json.dumps(secret)[1:-1], html.escape(secret, quote=False))
        searches = [(context, secret), *(("", each) for each in spellings)]
        # A fact may also have text from above its first line, such as a title or a property.
        for start, (before, spelling) in itertools.product((self._find_entry(item), 0), searches):
            if (at := self._text.find(before + spelling, start)) >= 0:
                return describe_place(self._text, match._replace(start=at + len(before)))
        return f"{describe_place(text, match)} of the entry"

    def _find_entry(self, item: Item) -> int:
        """Return the offset of an item's first line, or 0 if its format does not count lines."""
        line = _FIRST_LINE.match(item.where)
        return len(self._text) - len(self._text.split("\n", int(line[1]) - 1)[-1]) if line else 0

    @cached_property
    def _text(self) -> str:
        """The file's text. It is empty for a file that has no lines to name, such as a database, or is too large."""
        try:
            text = files.read_text(self._path, _FILE_BYTES_MAX, self._encoding)
        except CortexError, OSError:
            return ""
        return "" if "\0" in text else text
