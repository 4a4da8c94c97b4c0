"""Holds forgotten lines back from notes. A hook uses it too, so it needs no open application."""

from contextlib import ExitStack, closing
from functools import cached_property
from typing import TYPE_CHECKING

from cortex.base import times
from cortex.db.connect import Tx, connect_reader, query_value
from cortex.memory.model import RevisionContent
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.memory.erasure.forgotten_lines import ForgottenLines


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
        from cortex.documents.stored import file_parts
        from cortex.ledger.node_key import NodeKey
        from cortex.memory.erasure import forgotten_lines

        secret = file_parts.derive_secret(NodeKey(self._settings.node_key_path))
        lines = forgotten_lines.ForgottenLines(secret or b"", times.now())
        for tx in self._databases:
            lines.read(tx, next((other for other in self._databases if other is not tx), None))
        return lines
