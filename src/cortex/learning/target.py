"""The memory that a run reads and writes."""

from dataclasses import dataclass, field

from cortex.base.request_base import Run
from cortex.learning.stored_secrets import StoredSecrets
from cortex.ops.context import Context
from cortex.settings import Settings


@dataclass(frozen=True)
class LearnTarget:
    """`call` runs a request as the user would, on both databases or a server. `shared` is None for a server."""

    settings: Settings
    call: Run
    private: Context
    shared: Context | None
    secrets: StoredSecrets = field(default_factory=StoredSecrets)

    @property
    def project(self) -> str:
        return self.private.caller.project
