"""The system under test: a user's laptop and, optionally, a server with a colleague. All run in this process.

The laptop works alone, is a device that syncs with the server as its hub, or is the server's client.
"""

from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.model.expected import State, Statement
from tests.model.sandbox import Sandbox
from tests.sync.hub.sites import Site

import cortex
from cortex.hooks import error_log

if TYPE_CHECKING:
    from tests.model.sources import Source


@dataclass(frozen=True)
class Backup:
    """A backup file, and what was true when it was written."""

    path: Path
    states: dict[Statement, State]
    project: str
    export: Path | None
    decisions: int
    has_private: bool
    is_user_private: bool


class World(Sandbox):
    """The real databases and files of one sequence, and the expectations about them."""

    def __init__(self) -> None:
        super().__init__()
        self.shared_db = self.state_folder / "cortex.db"
        self.private_db = self.state_folder / "cortex.db.private"
        self.project = "shop"
        self.sources: dict[str, Source] = {}
        self.server: Site | None = None
        self.is_device = False
        self.is_client = False
        self.colleague: Any = None
        self.backup: Backup | None = None
        self.export: Path | None = None
        self.is_user_private = False
        self.are_episodes_private = False
        # The number of decisions, such as retractions and erasures, whose only record a deleted database would lose.
        self.decisions = 0
        # The markers that a client has shared from its private database.
        self.client_shares: set[str] = set()
        self._memory: Any = None
        self._opened = ExitStack()
        self._patch.setenv("CORTEX_PROJECT", self.project)

    @property
    def memory(self) -> Any:
        """The user's memory, through the Python API."""
        if self._memory is None:
            self._memory = self._opened.enter_context(cortex.open())
        return self._memory

    def close_memory(self) -> None:
        self._memory = None
        self._opened.close()

    def close(self) -> None:
        with self._cleanup:
            self.close_memory()

    def use_project(self, name: str) -> None:
        self.close_memory()
        self.project = name
        self._patch.setenv("CORTEX_PROJECT", name)

    def _start_server(self) -> str:
        """Start the server, connect the colleague, and return the laptop's API key."""
        self.server = Site(self.root / "hub", "node", verify_every_seconds=0, verify_full_seconds=0).serve()
        self._cleanup.callback(self.server.close)
        key = self.server.make_key(name="bo", scopes=["admin"])
        client = cortex.open(self.server.url, key=key, agent="bo", home=self.root / "bo")
        self.colleague = self._cleanup.enter_context(client)
        return self.server.make_key(name="laptop", scopes=["admin"])

    def connect_hub(self) -> None:
        key = self._start_server()
        self.memory.set_hub(self.server.url, key=key)
        self.is_device = True
        self.is_user_private = True
        self.are_episodes_private = True

    def connect_as_client(self) -> None:
        """Become a new client, which has no database until an action needs the private one."""
        self._patch.setenv("CORTEX_KEY", self._start_server())
        self._patch.setenv("CORTEX_URL", self.server.url)
        self.is_client = True

    def run_hook(self, event: str, **fields: str) -> str:
        """Run a hook, which must log no error."""
        options = ["--follow-memory"] if "memory" in self.sources else []
        reply = self.call_hook(event, *options, **fields)
        errors = error_log.read_lines(self.state_folder)
        assert not errors, f"HOOK: {errors}"
        return reply
