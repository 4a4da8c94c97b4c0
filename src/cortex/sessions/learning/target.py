"""The memory that a run reads and writes."""

from dataclasses import dataclass, field
from typing import Any

from cortex.base.request_base import Run
from cortex.base.sensitive import credentials
from cortex.base.sensitive.secret_text import is_distinctive
from cortex.db.connect import Tx
from cortex.ops.context import Context
from cortex.sessions.kept import kept_sessions
from cortex.settings import Settings

# Row ids are reused after `forget`. If the last revision that was read is gone, the scan starts again.
_LATER_REVISIONS = """
SELECT rev, type, key, content, source, meta FROM revision
WHERE id > ifnull((SELECT id FROM revision WHERE rev = ?), 0) ORDER BY id
"""


# Finds the secrets that were stored on purpose. An agent may have recalled one, and repeated it without a cue.


class StoredSecrets:
    """The kind of each secret found so far. It is never written to disk."""

    def __init__(self) -> None:
        self.kinds: dict[str, str] = {}
        self._last_revisions: dict[str, str] = {}

    def scan_database(self, tx: Tx) -> None:
        """Read every revision of every project. A later call reads only the new ones."""
        path = tx.filename
        rows: Any = tx.execute(_LATER_REVISIONS, (self._last_revisions.get(path),))
        for revision, *fields in rows:
            self.scan_fact(*fields)
            self._last_revisions[path] = revision

    def scan_fact(self, fact_type: str, key: str | None, content: str, source: str | None, meta: str | None) -> None:
        if kept_sessions.is_saved_session(fact_type, key):  # the hooks have screened those
            return
        for text in filter(None, (*list_readings(key, content), source, meta)):
            for match in credentials.find(text):
                if is_distinctive(secret := text[match.start : match.end]):
                    self.kinds[secret] = match.kind


def list_readings(key: str | None, content: str) -> list[str]:
    """A fact key such as `db.password` may be the only sign that the text is a secret."""
    if key is None or " " in content:
        return [content]
    return [content, f"{key}={content}"]


@dataclass(frozen=True)
class LearnTarget:
    """`call` runs a request as the user would, on both databases or a server.

    `local` is None if all projects are on a server. For a connected project, it still knows the user's secrets and
    earlier decisions.
    """

    settings: Settings
    call: Run
    private: Context
    local: Context | None
    secrets: StoredSecrets = field(default_factory=StoredSecrets)

    @property
    def shared(self) -> Context | None:
        """The database with the project's shared facts, or None if they are on a server."""
        return None if self.settings.is_connection else self.local

    @property
    def project(self) -> str:
        return self.private.caller.project
