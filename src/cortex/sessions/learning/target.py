"""The memory that a run reads and writes."""

from dataclasses import dataclass, field

from cortex.base.request_base import Run
from cortex.ops.context import Context
from cortex.sessions.learning.stored_secrets import StoredSecrets
from cortex.settings import Settings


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
