"""What an operation may use: the database, the journal, who calls, and the sources of time and randomness."""

import asyncio
import os
import threading
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from msgspec import Struct

from cortex.base import ids, times
from cortex.base.progress import Progress, silent
from cortex.base.request_base import Request
from cortex.base.system import random_bytes
from cortex.db.database import Database
from cortex.errors import Invalid
from cortex.ledger.node_key import NodeKey
from cortex.memory.background.semantic_index import SemanticIndex
from cortex.memory.project_access import ProjectAccess
from cortex.memory.runtime.alerts import Alerts
from cortex.memory.runtime.answer_cache import AnswerCache
from cortex.memory.runtime.resource_guard import ResourceGuard
from cortex.memory.runtime.store_pace import StorePace
from cortex.ops.permissions import EVERYTHING, Permissions
from cortex.ops.sync_handle import SyncHandle
from cortex.settings import Settings
from cortex.votes.keys.keyring import Keyring

if TYPE_CHECKING:
    from cortex.code.worker.client import CodeClient
    from cortex.ops.journal import Journal
    from cortex.ops.node_state.cluster import RunningMember

R = TypeVar("R", bound=Struct)


@dataclass(frozen=True)
class Caller:
    """Who calls: the name written on changes, the face it came through, and the project it works in."""

    actor: str
    face: str
    project: str
    # Over MCP a model picks the id; what cannot be undone takes the whole of it.
    full_ids: bool = False
    # Whether the name is only what a client calls itself: it may not sign with a key that an agent has for itself.
    claimed: bool = False
    # Whether nobody else waits for this process, so that long work may run in it.
    alone: bool = False
    # What it may do and which projects it may see.
    grant: Permissions = EVERYTHING
    # Where it works on this machine; a relative path follows the working directory. None over a network.
    folder: Path | None = None
    # Whether a person types the command and sees its output.
    at_terminal: bool = False
    # Whether an MCP server passes the request on over REST.
    for_model: bool = False


class CodeHandle:
    """Holds the client of code memory once an operation has needed it, for all contexts of an application."""

    client: "CodeClient | None" = None
    _folder: str | None = None
    _is_in_use = False

    def has_workspaces(self, settings: Settings) -> bool:
        """Whether code memory is in use. Every store asks, so this imports nothing and mostly takes one system call."""
        self._folder = self._folder or str(settings.code_folder)
        if not self._is_in_use and settings.code_enabled != "off" and os.access(self._folder, os.F_OK):
            self._is_in_use = any(settings.code_folder.glob("[!.]*/work.db"))
        return self._is_in_use


class OpenFile(Protocol):
    """An open application, which lives in a higher layer."""

    context: "Context"

    def close(self) -> None:
        """Close its database."""


class PrivateHandle:
    """Opens the private file at its first use. Without a `path` the application cannot have one."""

    def __init__(self, path: str = "", open_file: Callable[[], OpenFile] | None = None) -> None:
        self._path = path
        self._open_file = open_file
        self._app: OpenFile | None = None
        self._opening = threading.Lock()

    def exists(self) -> bool:
        """Asked for every request, so that a running server notices at once when another process creates the file."""
        return self._app is not None or (self._open_file is not None and os.access(self._path, os.F_OK))

    async def open(self, ctx: "Context | None" = None) -> "Context":
        """The context of the private file, for the caller of `ctx`. Creates the file if it is missing."""
        own = (self._app or await asyncio.to_thread(self._open)).context
        if ctx is None:
            return own
        return replace(own, caller=ctx.caller, progress=ctx.progress, emit=ctx.emit, called=ctx.called)

    async def keeps_user(self) -> bool:
        """Whether this memory keeps its `user` facts in the private file."""
        from cortex.memory import private_facts  # most stores do not need it

        return self.exists() and await (await self.open()).database.read(private_facts.keeps_user)

    def version(self) -> int | None:
        """A number that changes with the file; None until it is open."""
        return None if self._app is None else self._app.context.database.version()

    def close(self) -> None:
        """Close the file if it was opened."""
        with self._opening:
            app, self._app = self._app, None
        if app is not None:
            app.close()

    def _open(self) -> OpenFile:
        if self._open_file is None:
            raise Invalid("this memory cannot have a private file", "open it with `cortex.open` or the command line")
        with self._opening:
            self._app = self._app or self._open_file()
            return self._app


def _refuse_membership() -> Any:
    raise Invalid("a cluster's operations need an open file", "use `cortex.open` or the command line")


@dataclass(frozen=True)
class Context:
    """Handed to every operation."""

    database: Database
    journal: "Journal"
    settings: Settings
    node_key: NodeKey
    semantic_index: SemanticIndex
    answers: AnswerCache
    keyring: Keyring
    caller: Caller
    # `invoke.invoke_request`, which imports every operation and so cannot be imported by one. See `call`.
    invoke_request: Callable[..., Awaitable[Any]]
    # What is left of memory and disk; None where nobody looks.
    resource_guard: ResourceGuard | None = None
    # Where findings are told. Without a webhook they are in the program's log alone.
    alerts: Alerts = field(default_factory=Alerts)
    progress: Progress = silent
    # Where an operation streams lines to; None where the face has no such place.
    emit: Callable[[bytes], None] | None = None
    # What files of a caller on another machine are called there, by their path here.
    called: Mapping[str, str] = field(default_factory=dict)
    clock: Callable[[], str] = field(default=times.now)
    # What is called before the file is closed.
    ending: list[Callable[[], None]] = field(default_factory=list)
    store_pace: StorePace = field(default_factory=StorePace)
    sync: SyncHandle = field(default_factory=SyncHandle)
    private: PrivateHandle = field(default_factory=PrivateHandle)
    # Whether the `user` facts of this file are other people's, so that searches leave them out.
    hides_user: bool = False
    # The tag of the facts that the caller's client loads by itself, so that a briefing leaves them out.
    hides_tag: str | None = None
    code: CodeHandle = field(default_factory=CodeHandle)
    # None unless this process serves a member of a cluster.
    cluster: "RunningMember | None" = None
    # Returns `MembershipCommands`, whose methods take a Context. Call it through `cluster.membership.load_commands`.
    load_membership: Callable[[], Any] = field(default=_refuse_membership)

    @property
    def reach(self) -> ProjectAccess:
        """The projects that the caller may see."""
        return self.caller.grant.reach

    async def call(self, request: Request[R], *, decoded: bool = False) -> R:
        """Run another operation as the caller, with its permission check and its routing to the private file."""
        response: R = await self.invoke_request(self, request, decoded=decoded)
        return response

    def now(self) -> str:
        """The wall clock, in stored form."""
        return self.clock()

    def new_id(self) -> str:
        """A new UUIDv7."""
        return ids.uuid7(times.micros(self.now()))

    def new_salt(self) -> bytes:
        """The 16 random bytes that keep a digest from being guessed."""
        return random_bytes.random_block()
