"""The context of an operation: the database, the journal, the caller, and sources of time and randomness."""

import asyncio
import os
import posixpath
import threading
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from msgspec import Struct

from cortex.base import ids, times
from cortex.base.progress import Progress, ignore_progress
from cortex.base.request_base import Request, Run
from cortex.base.system import random_bytes
from cortex.db.database import Database
from cortex.errors import Invalid
from cortex.ledger.node_key import NodeKey
from cortex.memory.background.semantic_index import SemanticIndex
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.reader import Reader, make_reader
from cortex.memory.gate.sources import has_private_user_project
from cortex.memory.gate.states import Purpose
from cortex.memory.projects import private_record
from cortex.memory.runtime.alerts import Alerts
from cortex.memory.runtime.answer_cache import AnswerCache
from cortex.memory.runtime.resource_guard import ResourceGuard
from cortex.memory.runtime.store_pace import StorePace
from cortex.ops.permissions import EVERYTHING, Permissions
from cortex.settings import Settings, project_detection
from cortex.sync.sync_handle import SyncHandle
from cortex.trust.votes.keys.keyring import Keyring

if TYPE_CHECKING:
    from cortex.ops.journal import Journal
    from cortex.sessions.activity.sent import SentRecorder
    from cortex.sync.state.cluster import RunningMember
    from cortex.trust.admission.writers import ProjectWriter

# Takes a context, an operation and its request.
ConnectedRouter = Callable[["Context", Any, Request[Struct]], Awaitable[Struct]]


@dataclass(frozen=True)
class Caller:
    """The caller of an operation: the name recorded on its changes, the interface it used, and its project."""

    actor: str
    face: str
    project: str
    # Set for MCP. A model may mistype an id, so irreversible operations require the full id.
    full_ids: bool = False
    # True if the caller chose its own name. Such a caller may not use an agent's own signing key.
    claimed: bool = False
    # True if this process serves no other caller, so it can do long-running work itself.
    alone: bool = False
    # The caller's scope and project access.
    grant: Permissions = EVERYTHING
    # The caller's folder on this machine, or None for a remote caller. A relative path starts at the working directory.
    folder: Path | None = None
    # True if a person typed the command and sees its output.
    at_terminal: bool = False
    # True if an MCP server forwarded the request over REST, or an agent's command acts as that agent.
    for_model: bool = False
    # The agent whose shell runs the command. It acts as that agent on a server, and where a project is reviewed.
    shell_agent: str | None = None
    # The caller's folder within its repository, if the caller sent it.
    subfolder: str | None = None
    # The former name of `project`, if the caller asked for it by that name.
    alias: str | None = None
    # The name that a signed-in caller sent, before the server added the person to make `actor`.
    declared_agent: str = ""
    # The tree in which anchors are resolved and checked, if it is not the one of `folder`.
    tree: str | None = None

    @property
    def is_model(self) -> bool:
        """Whether the caller is a model or an AI tool's hook."""
        from cortex.sessions.activity.client_names import is_client_agent  # few requests ask

        return self.face == "mcp" or self.for_model or is_client_agent(self.declared_agent or self.actor)

    @property
    def is_person(self) -> bool:
        """Whether the caller is the database's owner or has an admin API key, and is not a model or a hook."""
        if self.is_model or not self.grant.allows("admin"):
            return False
        if self.grant.key is not None:
            return self.grant.agent is None
        # Hooks call the local server as the owner.
        return self.face != "rest" or self.alone

    def describe_writer(self, *, is_publishing: bool = False) -> ProjectWriter:
        from cortex.trust.admission.writers import ProjectWriter  # most databases have only open projects

        grant = self.grant
        is_admin = grant.allows("admin")
        return ProjectWriter(
            grant.person_id, grant.key_name, is_admin, self.is_model, self.is_person, is_publishing, self.for_model
        )

    def describe(self) -> str:
        """Name the caller for the log, by the credential instead of the name that the caller chose."""
        if self.grant.key is None:
            return f"the database's owner ({self.actor})"
        return str(self.grant.key_name) if self.grant.person_id else f"the API key {self.grant.key_name}"

    def check_id(self, name: str) -> None:
        if self.full_ids and len(ids.to_hex(name)) < 32:
            raise Invalid(f"{name!r} is a shortened id", "pass the full id, which `cortex_show` returns")

    def find_subfolder(self) -> str:
        """Return the folder whose rules apply to the caller. A caller without a folder is at the root."""
        if self.subfolder is not None or self.folder is None:
            return self.subfolder or ""
        return project_detection.find_subfolder(self.folder)

    def locate_place(self, place: str) -> str:
        """Make `./x`, `../x` and a local caller's absolute path start at the worktree's root. Other names stay."""
        if place.partition("/")[0] in {".", ".."}:
            return posixpath.normpath(posixpath.join("/", self.find_subfolder(), place))
        if self.folder is None or not (place.isprintable() and Path(place).is_absolute()):
            return place
        path = project_detection.find_subfolder(Path(place))
        return f"/{path}" if path else place


class CodeHandle:
    """The lazily created code memory client, shared by all contexts of an application."""

    client: object = None
    _folder: str | None = None
    _is_in_use = False

    def has_workspaces(self, settings: Settings) -> bool:
        """Check whether code memory is in use.

        Every store calls this, so it imports nothing and usually needs one system call.
        """
        self._folder = self._folder or str(settings.code_folder)
        if not self._is_in_use and settings.code_enabled != "off" and os.access(self._folder, os.F_OK):
            self._is_in_use = any(settings.code_folder.glob("[!.]*/work.db"))
        return self._is_in_use


class OpenFile(Protocol):
    """The interface of an open application. The implementation is in a higher layer."""

    context: Context

    def close(self) -> None:
        """Close the application's database."""


class PrivateHandle:
    """A handle that opens the private database on first use. Without `settings`, there is no private database."""

    def __init__(self, settings: Settings | None = None, open_file: Callable[[], OpenFile] | None = None) -> None:
        self._settings = settings
        self._path = "" if settings is None else str(settings.private_db)
        self._open_file = open_file
        self._app: OpenFile | None = None
        # The open file. If the path leads to another, writes would go to a file that no other process reads.
        self._inode: int | None = None
        self._opening = threading.Lock()
        # The newest revision of `user` in the shared database that this process has checked for facts to move.
        self.checked_revision = 0

    def exists(self) -> bool:
        """Check the disk on every call, so that a running server notices when the database is created or lost."""
        return os.access(self._path, os.F_OK) and private_record.has_content(self._path)

    def find_loss(self) -> private_record.PrivateLoss | None:
        return None if self._settings is None else private_record.find_loss(self._settings)

    async def open(self, ctx: Context | None = None) -> Context:
        """Return a context for the private database, with the caller of `ctx`.

        Create the database if there never was one. Raises Unavailable if it was lost.
        """
        if self._app is not None and private_record.identify_file(self._path) != self._inode:
            await asyncio.to_thread(self.close)
        own = (self._app or await asyncio.to_thread(self._open)).context
        if ctx is None:
            return own
        own = replace(own, caller=ctx.caller, clock=ctx.clock, progress=ctx.progress, emit=ctx.emit)
        return replace(own, called=ctx.called, blame=ctx.blame)

    async def keeps_user(self) -> bool:
        if not self.exists():
            return self._settings is not None and private_record.keeps_user(self._settings)
        return await (await self.open()).database.read(has_private_user_project)

    async def keeps_episodes(self) -> bool:
        if not self.exists():
            if loss := self.find_loss():
                return bool(loss.record.keeps_episodes)
            return self._settings is not None and private_record.awaits_episodes(self._settings)
        return await (await self.open()).database.read(private_record.keeps_episodes)

    def get_open_context(self) -> Context | None:
        app = self._app
        return None if app is None else app.context

    def version(self) -> int | None:
        """Return a number that changes with every write to the private database. Return None if it is not open."""
        return None if self._app is None else self._app.context.database.version()

    def close(self) -> None:
        with self._opening:
            app = self._app
            self._app = None
        if app is not None:
            app.close()

    def _open(self) -> OpenFile:
        if self._open_file is None:
            raise Invalid("private facts are not available on this connection", "use `cortex.open` or the command line")
        with self._opening:
            if self._app is None:
                app = self._open_file()
                self._inode = private_record.identify_file(self._path)
                self._app = app
            return self._app


def _refuse_membership() -> Any:
    raise Invalid("cluster operations need an open database", "use `cortex.open` or the command line")


@dataclass(frozen=True)
class Context:
    """The resources and caller information that every operation receives."""

    database: Database
    journal: Journal
    settings: Settings
    node_key: NodeKey
    semantic_index: SemanticIndex
    answers: AnswerCache
    keyring: Keyring
    caller: Caller
    # Set to `invoke.invoke_request`. Operations cannot import that module, because it imports them. See `call`.
    invoke_request: Callable[..., Awaitable[Any]]
    # Runs the owner's request where its project's facts are. If None, a request that needs routing is refused.
    route_connected: ConnectedRouter | None = None
    # Monitors free memory and disk space. None if they are not monitored.
    resource_guard: ResourceGuard | None = None
    # Receives findings. Without a webhook, they are only logged.
    alerts: Alerts = field(default_factory=Alerts)
    progress: Progress = ignore_progress
    # Receives the lines that an operation streams. None if the interface cannot stream.
    emit: Callable[[bytes], None] | None = None
    # Maps the local path of an uploaded file to its name on the caller's machine.
    called: Mapping[str, str] = field(default_factory=dict)
    # The commits of the lines of uploaded documents, as JSON, by those names.
    blame: bytes = b""
    clock: Callable[[], str] = field(default=times.now)
    # Callbacks that run before the database is closed.
    ending: list[Callable[[], None]] = field(default_factory=list)
    store_pace: StorePace = field(default_factory=StorePace)
    sync: SyncHandle = field(default_factory=SyncHandle)
    private: PrivateHandle = field(default_factory=PrivateHandle)
    # Sends a request to the server that has the shared facts. Set only on the private database of a server's client.
    server: Run | None = None
    # Checks whether that server has a project. None if it has all of them.
    is_on_server: Callable[[str], bool] | None = None
    # The settings that reach the shared facts. Set only on the private database, for an import.
    shared_settings: Settings | None = None
    # True if the `user` facts in this database belong to other people, so searches must exclude them.
    hides_user: bool = False
    # The projects of this database that are connected to a server, so that a read of all projects must exclude them.
    hidden_projects: tuple[str, ...] = ()
    # The database of the unconnected projects. Set only next to `server`, for a read of all projects.
    local_projects: Context | None = None
    code: CodeHandle = field(default_factory=CodeHandle)
    # Runs an import's work in one user's transaction. Set only on PostgreSQL, where `database` has no users.
    run_for_user: Callable[[str, Callable[[Context], Awaitable[Any]]], Awaitable[Any]] | None = None
    # Records the facts that a server sends. None in other processes.
    sent: SentRecorder | None = None
    # None unless this process runs a cluster member.
    cluster: RunningMember | None = None
    # Returns `MembershipCommands`, whose methods take a Context. Call it through `cluster.membership.load_commands`.
    load_membership: Callable[[], Any] = field(default=_refuse_membership)

    @property
    def reach(self) -> ProjectAccess:
        """The projects that the caller may access."""
        reach = self.caller.grant.reach
        return reach.hide(reach.hidden + self.hidden_projects)

    def describe_reader(self, purpose: Purpose, project: str | None = None) -> Reader:
        """Return the caller as a reader of facts, in one project or in several."""
        return make_reader(purpose, self.caller.grant.identify_person(project), self.reach)

    @property
    def records_replies(self) -> bool:
        """Whether a server records what it sends to this caller. The owner's agents record their own sessions."""
        grant = self.caller.grant
        return self.sent is not None and self.sent.is_on and grant.key is not None and not grant.is_user_view

    async def call[R: Struct](self, request: Request[R], *, decoded: bool = False) -> R:
        """Run another operation as the same caller, with the usual permission check and private routing."""
        response: R = await self.invoke_request(self, request, decoded=decoded)
        return response

    def now(self) -> str:
        return self.clock()

    def new_id(self) -> str:
        return ids.uuid7(times.to_micros(self.now()))

    def new_salt(self) -> bytes:
        """Return a 16-byte random salt. It keeps a text from being guessed from its digest."""
        return random_bytes.take_random_block()
