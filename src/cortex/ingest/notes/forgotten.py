"""Holds forgotten lines back from notes and conversations. A hook uses it too, so it needs no open application."""

from contextlib import ExitStack, closing
from functools import cached_property
from typing import TYPE_CHECKING

from cortex.base import times
from cortex.db.connect import Tx, connect_reader, query_value
from cortex.memory.model import RevisionContent
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.memory.erasure.forgotten_lines import ForgottenLines
    from cortex.memory.erasure.forgotten_quotes import ForgottenQuotes

_HAS_KEY = "SELECT 1 FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id WHERE p.name = ? AND r.key = ?"


class ForgottenNotes(ExitStack):
    """The forgotten lines of both databases, read on first use. `private` reads the private one, if there is one."""

    def __init__(self, private: Tx | None, settings: Settings) -> None:
        super().__init__()
        self._private = private
        self._settings = settings

    def find_shared(self, new: RevisionContent) -> tuple[str, bool] | None:
        """Return the private id of a note that was shared, and whether its text is still the same."""
        return None if self._lines is None else self._lines.find_shared(new)

    def remove_lines(self, new: RevisionContent) -> str | None:
        """Return a note's text without its forgotten lines, or None if nothing remains."""
        if self._lines is None:
            return new.content
        kept = self._lines.remove_from(self._databases[0], new)
        return None if kept is None else kept.content

    def mask_quotes(self, text: str, project: str) -> str:
        """Replace what a text of a conversation quotes from forgotten facts, or what they were learned from."""
        if self._lines is None:
            return text
        text = self._lines.mask_quotes(self._databases, text, project)
        return text if self._quotes is None else str(self._quotes.remove_from(text))

    def list_erasure_times(self, key: str, project: str) -> list[str]:
        """Return when the facts with this fact key were forgotten. Return nothing if one has a copy."""
        fact_ids = self._lines.find_entry(key, project) if self._lines else ()
        if not fact_ids or any(query_value(tx, _HAS_KEY, (project, key)) for tx in self._databases):
            return []
        erased = "SELECT erased_at FROM fact WHERE id = ?"
        known = (query_value(tx, erased, (fact_id,)) for fact_id in fact_ids for tx in self._databases)
        # A client has no record of its server's erasures, other than their hashes.
        return [str(at) for at in known if at] or [times.now()]

    @cached_property
    def _quotes(self) -> ForgottenQuotes | None:
        from cortex.memory.erasure import forgotten_quotes  # most memories have forgotten nothing

        return None if self._private is None else forgotten_quotes.read_forgotten(self._private, self._settings)

    @cached_property
    def _databases(self) -> list[Tx]:
        settings = self._settings
        opened = [] if self._private is None else [self._private]
        if settings.url is None and settings.db.exists():
            opened.append(
                self.enter_context(closing(connect_reader(settings.db, busy_timeout_ms=settings.busy_timeout_ms)))
            )
        return [tx for tx in opened if tx.table_exists("main", "forgotten_part")]

    @cached_property
    def _lines(self) -> ForgottenLines | None:
        if not any(query_value(tx, "SELECT 1 FROM forgotten_part") for tx in self._databases):
            return None
        # These are slow to import, and most memories have forgotten nothing.
        from cortex.ledger.node_key import NodeKey
        from cortex.memory.erasure import forgotten_lines
        from cortex.memory.facts import file_parts

        secret = file_parts.derive_secret(NodeKey(self._settings.node_key_path))
        lines = forgotten_lines.ForgottenLines(secret or b"", times.now())
        for tx in self._databases:
            lines.read(tx, next((other for other in self._databases if other is not tx), None))
        if self._private is not None:
            lines.hold_dismissed_shares(self._private, next(iter(self._databases[1:]), None))
        return lines
