"""Lookups from a document name to its path, and from a fact to its document.

Names are built in `settings/document_naming.py`, which hooks can import without loading this package.
"""

import re
from functools import lru_cache
from pathlib import Path

from cortex.base.quoting import quote
from cortex.documents.formats import files, readers
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item
from cortex.settings.document_naming import NamingContext, get_project_prefix

FILE_BYTES_MAX = 4 << 20


def find_path(name: str, here: NamingContext) -> Path | None:
    """Return a document's path, or None if it belongs to another repository, user or machine."""
    outside = name.removeprefix(here.whose)
    if outside.startswith(("~/", "/")):
        path = here.home / outside.removeprefix("~/")
        return path if name.startswith(here.whose) else None
    if here.root is None:
        return None
    before = get_project_prefix(here.root, here)
    within = name.removeprefix(before)
    return here.root / within if name.startswith(before) and ":" not in within else None


def find_document(key: str | None, source: str | None) -> str | None:
    """Return the document that a fact was imported from, or None.

    The fact key and the source must agree, since a user may store an unrelated fact under a key like `README.md#owner`.
    """
    name, _, _ = (source or "").rpartition("#")
    return name if name and (key or "").startswith(f"{name}#") else None


# The present place of an entry in its file. A stored line goes stale when lines above it are added.


def find_place(path: Path, text: str, key: str | None, *, is_document: bool) -> str | None:
    """Return a text's place, an empty string if that is uncertain, or None if the file no longer has the text."""
    content = files.read_text(path, FILE_BYTES_MAX)
    places = _read_places(path, hash(content)) if is_document else {}
    record_id = (key or "").rpartition("#")[2]
    if where := places.get(hash((text, record_id))) or places.get(hash((text, None))):
        line = re.match(r"lines? \d+", where)
        return line[0] if line else quote(where)
    # Readers drop markup, and add a heading, a description or columns. A document may have been read with options.
    first_line, _, rest = text.partition("\n")
    for part in (text, text.partition(": ")[2], first_line if is_document else rest):
        words = r"\W+".join(re.findall(r"\w+", part))
        if words and (match := re.search(rf"\b{words}\b", content)):
            return "" if is_document else f"line {content.count('\n', 0, match.start()) + 1}"
    return None


@lru_cache(maxsize=1)  # one request may change many facts of a file
def _read_places(path: Path, _version: int) -> dict[int, str]:
    entries = readers.read(path, detect(path), name=path.name)
    return {hash((item.content, item.record_id)): item.where for item in entries if isinstance(item, Item)}
