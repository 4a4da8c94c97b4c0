"""Lookups from a document name to its path, and from a fact to its document.

Names are built in `settings/document_naming.py`, which hooks can import without loading this package.
"""

from pathlib import Path

from cortex.settings.document_naming import NamingContext, get_project_prefix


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
