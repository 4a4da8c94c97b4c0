"""The backend whose shared facts are on a server, and the steps that operations declare with `on_client`.

Each step imports its own code, because a command uses at most one of them.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Protocol, cast

from msgspec import Struct, structs

from cortex.app import open_app
from cortex.base.progress import Progress
from cortex.base.request_base import Request
from cortex.client.files import Emit
from cortex.dispatch.catalog import BY_REQUEST
from cortex.documents.formats.sources.collect import SourceFile
from cortex.errors import Forbidden
from cortex.memory.projects import private_record
from cortex.ops.context import Caller, Context
from cortex.ops.operation import ClientStep, Operation
from cortex.settings import Settings, holds_projects

if TYPE_CHECKING:
    from cortex.admin.database_file import BackedUp, Backup, ReadStatus, Status
    from cortex.admin.doctor import Diagnose, Diagnosis
    from cortex.client.history.checking import HistoryClient
    from cortex.documents.imports.import_request import ImportFiles, ImportReport
    from cortex.ledger.findings import Verification
    from cortex.memory.ops.facts.share_request import SharedFacts, SharePrivate
    from cortex.memory.ops.private.enable import EnablePrivate, PrivateFile
    from cortex.sessions.ops.activity.model import Activity, ListActivity
    from cortex.sessions.ops.episodes.messages import EpisodeList, ListEpisodes
    from cortex.trust.ops.ledger.ledger import AcceptLedger, VerifyLedger
    from cortex.trust.ops.people.people_adding import AddedPerson, AddPerson
    from cortex.trust.ops.verification.run import VotesReport
    from cortex.trust.ops.votes.log import VerifyVotes


class ServerClient(Protocol):
    """The part of `Client` that its backend uses."""

    has_own_state: bool
    is_for_model: bool
    sending_settings: Settings

    @property
    def settings(self) -> Settings:
        """The client's settings."""

    async def call[R: Struct](self, request: Request[R], *, private: Context | None) -> R:
        """Run a request through the pipeline."""

    async def send_request[R: Struct](
        self,
        request: Request[R],
        *,
        progress: Progress = ...,
        emit: Emit | None = ...,
        uploads: Sequence[SourceFile] = ...,
    ) -> R:
        """Send a request to the server as it is."""

    async def open_private(self) -> Context:
        """Open the private database."""


class ServerBackend:
    """The `Backend` for one call of a client. `private` is the private database, if the caller has it open."""

    # These are left to the server, because only a connection keeps a record of its history.
    _server_steps: tuple[ClientStep, ...] = ("accept", "verify", "verify_votes")

    def __init__(
        self, client: ServerClient, caller: Caller, progress: Progress, emit: Emit | None, private: Context | None
    ) -> None:
        self.client = client
        self.settings = client.settings
        self.caller = caller
        self.local: Context | None = None
        self.progress = progress
        self._emit = emit
        self._private = private

    def call[R: Struct](self, request: Request[R], /) -> Awaitable[R]:
        return self.client.call(request, private=self._private)

    def run_shared[R: Struct](self, operation: Operation, request: Request[R]) -> Awaitable[R]:
        step = operation.remote.on_client
        if step is None or step in self._server_steps:
            return self.send_unchanged(request)
        if step in _STEPS_FOR_OWN_STATE and not self.client.has_own_state:
            return self.send_unchanged(request)
        return cast("Awaitable[R]", _STEPS[step](self, request))

    def send[R: Struct](self, request: Request[R], /) -> Awaitable[R]:
        return self.run_shared(BY_REQUEST[type(request)], request)

    def send_unchanged[R: Struct](self, request: Request[R], /) -> Awaitable[R]:
        return self.client.send_request(request, progress=self.progress, emit=self._emit)

    def has_private(self) -> bool:
        return private_record.has_content(self.settings.private_db)

    def find_loss(self) -> private_record.PrivateLoss | None:
        return private_record.find_loss(self.settings)

    async def open_private(self) -> Context:
        private = self._private or await self.client.open_private()
        if self.caller.alias is not None:
            private = replace(private, caller=replace(private.caller, project=self.caller.project))
        return replace(private, progress=self.progress, emit=self._emit)

    def open_copies(self) -> AbstractContextManager[Context | None]:
        return nullcontext()

    async def follow_renames(self, project: str) -> None:
        """Do nothing. The client has followed them already, because they decide the request's project."""


class ConnectionBackend(ServerBackend):
    """The backend of a connection. Its server has only some projects, and the local database has copies of uploads."""

    _server_steps = ()

    async def open_private(self) -> Context:
        return replace(await super().open_private(), is_on_server=partial(holds_projects, self.settings))

    @contextmanager
    def open_copies(self) -> Iterator[Context | None]:
        if not self.settings.db.exists():
            yield None
            return
        from cortex.settings.connections import ignore_connections  # only a connected project needs it

        settings = structs.replace(ignore_connections(self.settings), project=self.caller.project)
        with closing(open_app(settings, face="cli", create=False, progress=self.progress)) as app:
            yield app.context


async def _list_activity(backend: ServerBackend, request: ListActivity) -> Activity:
    from cortex.client import activity

    return await activity.merge_activity(backend.settings, backend.call, backend.send_unchanged, request)


async def _read_status(backend: ServerBackend, request: ReadStatus) -> Status:
    from cortex.client import activity

    return await activity.add_local_clients(backend.settings, await backend.send_unchanged(request))


async def _diagnose(backend: ServerBackend, request: Diagnose) -> Diagnosis:
    """Let the command go on to this machine's checks if the API key may not check the server's database."""
    from cortex.admin.doctor import Diagnosis

    try:
        return await backend.send_unchanged(request)
    except Forbidden:
        if backend.caller.face != "cli":
            raise
    return Diagnosis(ok=True, checks=[])


async def _back_up(backend: ServerBackend, request: Backup) -> BackedUp:
    from cortex.client import backups

    return await backups.back_up(backend.settings, request, backend.send_unchanged)


async def _enable_private(backend: ServerBackend, request: EnablePrivate) -> PrivateFile:
    from cortex.memory.ops.private.enable import enable_for_client

    was_lost = private_record.accept_loss(backend.settings)
    return await enable_for_client(backend.settings, await backend.client.open_private(), request, was_lost=was_lost)


async def _refuse_share(_backend: ServerBackend, request: SharePrivate) -> SharedFacts:
    """Refuse to share without a private database. With one, the request's route handles it."""
    from cortex.memory.ops.private.sharing import refuse_unknown

    refuse_unknown(request.ids[0])


async def _import_files(backend: ServerBackend, request: ImportFiles) -> ImportReport:
    from cortex.client.imports import import_into_node

    settings = backend.settings if backend.client.has_own_state else None
    return await import_into_node(
        backend.client.send_request, request, backend.caller.project, backend.progress, settings, backend.call
    )


async def _invite(backend: ServerBackend, request: AddPerson) -> AddedPerson:
    """Offer the URL of this connection, because a server may not know its own."""
    from cortex.trust.ops.people.people_adding import offer_url

    added = await backend.send_unchanged(request)
    return offer_url(added, backend.settings.place.name, "connection", has_ca=backend.settings.url_ca is not None)


async def _list_episodes(backend: ServerBackend, request: ListEpisodes) -> EpisodeList:
    """Locate the path here, because the server does not know the caller's worktree."""
    place = request.at and backend.caller.locate_place(request.at)
    return await backend.send_unchanged(structs.replace(request, at=place))


async def _verify(backend: ServerBackend, request: VerifyLedger) -> Verification:
    from cortex.client.history import verifying

    return await verifying.verify_ledger(cast("HistoryClient", backend.client), backend.send_unchanged(request))


async def _verify_votes(backend: ServerBackend, request: VerifyVotes) -> VotesReport:
    from cortex.client.history import verifying

    return await verifying.add_own_check(cast("HistoryClient", backend.client), await backend.send_unchanged(request))


async def _accept(backend: ServerBackend, request: AcceptLedger) -> Verification:
    from cortex.client.history import verifying

    if backend.client.is_for_model:
        raise Forbidden("an agent cannot accept a server's history", "ask the user to run the command in a terminal")
    return await verifying.accept_ledger(cast("HistoryClient", backend.client))


async def _sign[R: Struct](backend: ServerBackend, request: Request[R]) -> R:
    from cortex.client.signing import sign_and_send

    response = await sign_and_send(backend.client.sending_settings, backend.client.send_request, request)
    if response is None:
        return await backend.send_unchanged(request)
    return cast("R", response)


# Each function takes the requests of the operations that declare its step.
_STEPS: dict[ClientStep, Callable[..., Awaitable[Struct]]] = {
    "accept": _accept,
    "activity": _list_activity,
    "backup": _back_up,
    "doctor": _diagnose,
    "enable": _enable_private,
    "episodes": _list_episodes,
    "import": _import_files,
    "invite": _invite,
    "share": _refuse_share,
    "signing": _sign,
    "status": _read_status,
    "verify": _verify,
    "verify_votes": _verify_votes,
}
_STEPS_FOR_OWN_STATE: set[ClientStep] = {"activity", "backup", "doctor", "enable", "status"}
