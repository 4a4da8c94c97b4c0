"""The REST client, which runs operations on a server."""

import asyncio
import copy
import secrets
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self, cast
from urllib.parse import urlsplit

import httpx2
from msgspec import Struct, structs

from cortex.admin.health import health
from cortex.app import App, create_context_without_database, get_default_actor, open_private_app
from cortex.base import limits
from cortex.base.progress import Progress, ignore_progress
from cortex.base.protocol import build_project_header
from cortex.base.request_base import asks_for_private, get_project
from cortex.base.system.http_client import open_client, read_body
from cortex.base.urls import is_loopback_url
from cortex.base.user_projects import is_user_project
from cortex.client import headers
from cortex.client.certificates import load_ssl_context
from cortex.client.files import Emit, RequestFiles, ResponseFiles
from cortex.client.server_backend import ConnectionBackend, ServerBackend
from cortex.db.connect import connect_reader
from cortex.dispatch.catalog import BY_REQUEST
from cortex.dispatch.invoke import PARTIAL_READ, invoke, prepare_type, require_operation, validate
from cortex.dispatch.pipeline import run_pipeline
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.renames import follow_server_renames
from cortex.documents.watchlist import sources
from cortex.errors import BadSignature, Conflict, CortexError, Invalid, TooLarge, Unauthenticated, Unavailable
from cortex.memory.facts import spellings
from cortex.memory.ops.facts.projects import ListProjects, RenamedProject, RenameProject
from cortex.memory.ops.facts.write import StoreFact, StoreFacts
from cortex.memory.ops.users.requests import AddUserMessages
from cortex.memory.projects import private_record, project_aliases
from cortex.ops import file_fields
from cortex.ops.calls import Backend, add_notes
from cortex.ops.client import http, responses
from cortex.ops.client.http import HttpCall
from cortex.ops.consistency import is_following_suspended
from cortex.ops.context import Caller, Context
from cortex.ops.operation import Operation, Request
from cortex.server.multipart import MultipartWriter
from cortex.server.request_info import HEADS
from cortex.settings import Settings, connections, get_default_project, holds_projects
from cortex.settings.connections import Connection, apply_connection
from cortex.settings.project_detection import USER, check_name, find_subfolder
from cortex.trust.ops.people.api_keys import ReadKeyInfo
from cortex.trust.ops.verification import offline_verifier
from cortex.trust.ops.votes.ballots import CastVote, CastVotes

if TYPE_CHECKING:
    from cortex.client.history.witness import CopyKeeper

# A request may take long, provided that the server keeps responding to health checks.
CLIENT_CONNECT_SECONDS = 10
CLIENT_WAIT_SECONDS = 3_600
CLIENT_SILENCE_SECONDS = 20
# A person or an agent waits for a read, so its health checks come sooner and must be answered sooner.
CLIENT_READ_SILENCE_SECONDS = 5
# After a server has stopped responding, their requests fail at once for this long.
CLIENT_PAUSE_SECONDS = 30
CLIENT_CONNECTIONS_MAX = 32
# The delay before a "waiting for" message is shown.
CLIENT_QUIET_SECONDS = 1
# A long-running client asks the server for renamed projects this often.
CLIENT_RENAMES_SECONDS = 60


_MASKED_QUERY = "A secret or <private> text in the query was not sent to the server, so it was not searched for."
_CHECK_SERVER = "check that the server is running and that the URL is correct"
_CHECK_EFFECT = "check whether the request took effect before retrying"

# The end of the pause for each server URL, on the monotonic clock. One command or session uses many clients.
_paused_until: dict[str, float] = {}

# The pause before each retry. Together they outlast an election.
RETRY_PAUSES_SECONDS = (0.1, 0.2, 0.4, 0.8, 1.6)
# A server's "try again" is followed only this long after the first attempt. A vote that waited five seconds for a
# majority gets a second attempt, but a request that ran into the default `serve.deadline_ms` does not.
RETRY_BUSY_SECONDS = 8

# The cookie that the load balancer in docs/haproxy.cfg sets.
BALANCER_COOKIE = "cortex-node"

UNSENT_ERRORS = (httpx2.ConnectError, httpx2.ConnectTimeout, httpx2.PoolTimeout)

type StatusAndBody = tuple[int, bytes]
type Sender = Callable[[], Awaitable[StatusAndBody]]

# Every member recognizes the Idempotency-Key of these writes. Other keys are known only to the member that got them.
_APPLIED_ONCE_IN_CLUSTER = (StoreFact, StoreFacts, AddUserMessages, CastVote, CastVotes)
_GATEWAY_STATUSES = (httpx2.codes.BAD_GATEWAY, httpx2.codes.SERVICE_UNAVAILABLE)


class Client:
    """A client of the server at `settings.url`, for callers in the folder `cwd`. Use it on one event loop only."""

    def __init__(
        self,
        settings: Settings,
        cwd: Path | None = None,
        *,
        face: str = "python",
        project: str | None = None,
        shell_agent: str | None = None,
    ) -> None:
        assert settings.url is not None, "the client needs a server URL"
        self._settings = settings
        # The server gets the name of a shell's agent. On this machine, the caller is still the user.
        self.sending_settings = structs.replace(settings, agent=settings.agent or shell_agent)
        self._cwd = cwd
        self._face = face
        self._project = project or get_default_project(settings, cwd)
        folder = cwd or Path()
        self._caller = Caller(
            get_default_actor(settings), face, self._project, folder=folder, subfolder=find_subfolder(folder)
        )
        # True if this client looks after the machine's private facts, followed files and activity record. A user's view
        # has none of them.
        self.has_own_state = not is_user_project(self._project)
        self._is_interactive = face != "python"
        self._private_app: App | None = None
        self._private_inode: int | None = None
        self._opening = asyncio.Lock()
        # The project for which the renames were last checked, and when.
        self._renames_checked = ("", 0.0)
        self._url = settings.url.rstrip("/")
        self._host = urlsplit(self._url).netloc
        # Headers that override those of the connection pool.
        self._headers: dict[str, str] = {}
        self._sign_in = headers.find_sign_in(settings)
        self.is_for_model = face == "mcp" or bool(shell_agent)
        self._backend_type, self._witness = _choose_parts(self)
        is_local = is_loopback_url(self._url)
        secure = self._url.lower().startswith("https:")
        self.warning: str | None = None
        if settings.key is not None and not is_local and not secure:
            self.warning = (
                f"the API key is sent to {self._host} unencrypted, so anyone on the network can read it; use https"
            )
        self._http = open_client(
            load_ssl_context(settings.url_ca) if secure else None,
            use_proxy=not is_local,
            headers=headers.build_headers(self.sending_settings, self._project, for_model=self.is_for_model)
            | headers.build_subfolder_header(self._caller.find_subfolder()),
            timeout=httpx2.Timeout(CLIENT_WAIT_SECONDS, connect=CLIENT_CONNECT_SECONDS),
            limits=httpx2.Limits(max_connections=CLIENT_CONNECTIONS_MAX),
        )

    @property
    def settings(self) -> Settings:
        return self._settings

    @property
    def project(self) -> str:
        return self._project

    def for_project(self, project: str) -> Client:
        """Return a client with another default project, which uses only the server. It shares the connections."""
        client = copy.copy(self)
        vars(client).update(
            _project=project,
            _caller=replace(self._caller, project=project),
            has_own_state=False,
            _headers=build_project_header(project),
        )
        return client

    def for_connection(self, connection: Connection) -> Client:
        """Return a new client with another connection's credentials."""
        settings = apply_connection(self._settings, connection)
        return Client(settings, settings.home, face=self._face, project=connection.projects[0])

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        await self._http.aclose()
        if self._private_app is not None:
            await asyncio.to_thread(self._private_app.close)

    async def call[R: Struct](
        self,
        request: Request[R],
        *,
        progress: Progress = ignore_progress,
        emit: Emit | None = None,
        private: Context | None = None,
    ) -> R:
        """Run the operation for `request` on the server, and raise the server's errors as the same types.

        Files are read and created on this machine. `emit` receives the operation's streamed output. `private` is the
        context of the private database, if the caller has it open.
        """
        operation = require_operation(request)
        if request.opens(operation.file) == "unused":
            # An operation that needs no database runs locally.
            return cast(
                "R", await invoke(create_context_without_database(self._settings, self._cwd), operation, request)
            )
        # Validate before sending, so that an invalid request is reported even if the server is down.
        checked = validate(operation, request)
        if operation.access.for_user:
            return cast("R", await self.send_request(checked))
        if not self.has_own_state:
            backend = self._backend_type(self, self._caller, progress, emit, private)
            return cast("R", await backend.run_shared(operation, checked))
        caller, checked = await self._resolve_aliases(operation, checked, private)
        backend = self._backend_type(self, caller, progress, emit, private)
        if isinstance(checked, RenameProject):
            return cast("R", await rename_project(backend, operation, checked))
        run = partial(_run_with_fallback, backend, operation, checked)
        return cast("R", await (run() if self._witness is None else self._witness.run_call(operation, checked, run)))

    async def _resolve_aliases[R: Struct](
        self, operation: Operation, request: Request[R], private: Context | None
    ) -> tuple[Caller, Request[R]]:
        """Use a renamed project's new name, to which its private facts and followed sources have moved."""
        project = get_project(request) or self._project
        aliases = project_aliases.load_server_aliases(self._settings)
        # Another project may have taken an alias since it was saved.
        may_be_outdated = project in aliases and operation.serving.growing
        # A removal by the new name must include the private facts that still have the old one.
        is_filtered_removal = operation.steps.removes is not None and not request.list_fact_ids()
        needs_renames = (may_be_outdated or is_filtered_removal) and not asks_for_private(request)
        if operation.steps.follows_renames or needs_renames:
            await self.follow_renames(project, private)
            aliases = project_aliases.load_server_aliases(self._settings)
        names = (self._project, *filter(None, request.list_projects()))
        present = {name: new for name in names if (new := project_aliases.resolve_alias(aliases, name)) != name}
        if not present:
            return self._caller, request
        from cortex.ops.renamed import redirect_request  # few projects were renamed

        return redirect_request(self._caller, operation, request, present)

    async def follow_renames(self, project: str, private: Context | None) -> None:
        """Apply the server's renames to this machine's private facts and followed sources."""
        if is_following_suspended():
            return  # The read that started this import would miss the private facts that moved.
        last_project, last_time = self._renames_checked
        if project == USER or (project == last_project and time.monotonic() < last_time + CLIENT_RENAMES_SECONDS):
            return
        has_private = private_record.has_content(self._settings.private_db)
        has_sources = sources.locate_folder(self._settings).exists()
        if not (has_private or has_sources or project_aliases.load_server_aliases(self._settings)):
            return
        self._renames_checked = (project, time.monotonic())
        with suppress(CortexError):  # the request that follows reports the fault
            listed = (await self.send_request(ListProjects(renamed=True))).renames
            own = (private or await self.open_private()) if listed and has_private else None
            await follow_server_renames(self._settings, own, listed)

    async def open_private(self) -> Context:
        async with self._opening:
            path = self._settings.private_db
            if self._private_app is not None and private_record.identify_file(path) != self._private_inode:
                await asyncio.to_thread(self._private_app.close)
                self._private_app = None
            if self._private_app is None:
                self._private_app = await asyncio.to_thread(
                    open_private_app, self._settings, face=self._face, cwd=self._cwd
                )
                self._private_inode = private_record.identify_file(path)
        context = self._private_app.context
        # `open_private_app` sets the project explicitly, which would turn off preference detection.
        return replace(context, settings=structs.replace(context.settings, project=self._settings.project))

    async def send_request[R: Struct](
        self,
        request: Request[R],
        *,
        progress: Progress = ignore_progress,
        emit: Emit | None = None,
        uploads: Sequence[SourceFile] = (),
    ) -> R:
        operation = BY_REQUEST[type(request)]
        if self._witness is not None:
            self._witness.check_request(operation, {self._project, *filter(None, request.list_projects())})
        if self._is_interactive and time.monotonic() < _paused_until.get(self._url, 0):
            raise Unavailable(f"{self._host} is not responding", _CHECK_SERVER, reason="outage")
        http_call = http.to_http(operation, request, self._project)
        if any(field.use != "private" for field in file_fields.file_fields(operation.request)):
            if self._sign_in is not None:
                # Refresh first. A server that rejects an upload may close the connection before we read the reason.
                await self.send_request(ReadKeyInfo())
            send = partial(self._send_with_files, operation, http_call, progress, emit, uploads)
            status, body = await self._wait_for_response(operation, self._send_authorized(send, {}), progress)
        else:
            status, body = await self._wait_for_response(
                operation, self._send_with_retries(operation, http_call), progress
            )
        # An unhealthy server still returns a health report, with status 503.
        is_unhealthy = operation is health and status == httpx2.codes.SERVICE_UNAVAILABLE
        if not httpx2.codes.is_success(status) and not is_unhealthy:
            raise self._make_response_error(operation, status, body)
        prepare_type(operation.response)
        result = cast("R", responses.decode_result(status, body, operation.response, self._host))
        if hasattr(result, "verifier"):  # the server has sent a path on its own machine
            result = structs.replace(result, verifier=str(offline_verifier.PATH))
        if request.query_field and http_call.fields.get(request.query_field) != getattr(request, request.query_field):
            result = add_notes(result, [_MASKED_QUERY])
        return result if self._witness is None else await self._witness.observe(request, result)

    async def _wait_for_response(
        self, operation: Operation, work: Awaitable[StatusAndBody], progress: Progress
    ) -> StatusAndBody:
        label = f"waiting for {self._host}"
        progress_timer = asyncio.get_running_loop().call_later(CLIENT_QUIET_SECONDS, progress, 0, 0, label)
        request_task = asyncio.ensure_future(work)
        watchdog = asyncio.ensure_future(self._wait_until_unresponsive(operation))
        try:
            await asyncio.wait({request_task, watchdog}, return_when=asyncio.FIRST_COMPLETED)
            if request_task.done():
                return request_task.result()
            _paused_until[self._url] = time.monotonic() + CLIENT_PAUSE_SECONDS
            raise Unavailable(f"{self._host} stopped responding", _advise_on_silence(operation), reason="outage")
        finally:
            progress_timer.cancel()
            watchdog.cancel()
            request_task.cancel()
            await asyncio.wait({request_task, watchdog})

    async def _wait_until_unresponsive(self, operation: Operation) -> None:
        is_awaited = self._is_interactive and operation.effect == "read" and not operation.serving.slow
        seconds = CLIENT_READ_SILENCE_SECONDS if is_awaited else CLIENT_SILENCE_SECONDS
        with suppress(httpx2.HTTPError):
            while True:
                await asyncio.sleep(seconds)
                await self._http.get(f"{self._url}/health", timeout=seconds)

    def _make_response_error(self, operation: Operation, status: int, body: bytes) -> CortexError:
        error = responses.decode_error(status, body, self._host)
        if isinstance(error, Unauthenticated) and self._settings.key is None:
            return headers.make_missing_key_error(self._host)
        if type(error) is Unauthenticated:  # a bad signature is the request's own fault
            return headers.make_rejection_error(self._settings, self._host, error.message)
        if error.reason == "unsupported_operation":
            return Unavailable(
                f"{self._host} does not support {operation.name}",
                "check the URL, and that this server offers the operation",
                reason=error.reason,
            )
        if error.reason == "overloaded":
            error.reason = "outage"  # the retries have failed, so callers fall back as if the server were down
        return error

    async def _send_with_retries(self, operation: Operation, http_call: HttpCall) -> StatusAndBody:
        """Return the status and body. Only reads, refused requests and those with an idempotency key are retried."""
        headers = {}
        if operation.effect == "write" and http_call.method == "POST":
            headers["idempotency-key"] = secrets.token_hex(16)
        send: Sender = partial(self._send_authorized, partial(self._send_once, http_call), headers)
        is_final = operation is health  # it must report the first failure
        if not is_final:
            send = _retry_refusals(send)
        is_balanced = any(cookie.name == BALANCER_COOKIE for cookie in self._http.cookies.jar)
        try:
            if operation.effect == "read" or operation.request in _APPLIED_ONCE_IN_CLUSTER:
                return await send_with_retries(send, retry_responses=not is_final)
            if headers and not is_balanced:
                return await send_with_retries(send, retry_responses=False)
            return await send()
        except httpx2.HTTPError as error:
            raise self._make_connection_error(operation, error) from None

    async def _send_authorized(
        self, send: Callable[[dict[str, str]], Awaitable[StatusAndBody]], extra: dict[str, str]
    ) -> StatusAndBody:
        """Add a sign-in's access token to the `extra` headers. If it is rejected, refresh it and send once more."""
        headers.require_credentials(self._settings)
        if self._sign_in is None:
            return await send(extra)
        tokens = self._sign_in.prepare_tokens()
        status, body = await send(extra | headers.build_bearer_header(tokens.access_token))
        if status != httpx2.codes.UNAUTHORIZED:
            return status, body
        if isinstance(responses.decode_error(status, body, self._host), BadSignature):
            return status, body
        tokens = await asyncio.to_thread(self._sign_in.replace_tokens, tokens)
        return await send(extra | headers.build_bearer_header(tokens.access_token))

    async def _send_once(self, http_call: HttpCall, headers: dict[str, str]) -> StatusAndBody:
        address = self._url + http_call.path
        async with self._http.stream(
            http_call.method, address, headers=self._headers | headers, **_build_request_options(http_call)
        ) as response:
            self._note_heads(response)
            return response.status_code, await self._read_body(response)

    def _note_heads(self, response: httpx2.Response) -> None:
        if self._witness is not None:
            self._witness.note_heads(response.headers.get(HEADS))

    async def _send_with_files(
        self,
        operation: Operation,
        http_call: HttpCall,
        progress: Progress,
        emit: Emit | None,
        uploads: Sequence[SourceFile],
        extra: dict[str, str],
    ) -> StatusAndBody:
        sent = RequestFiles(operation, http_call.fields, self._project, uploads)
        with ResponseFiles(operation, http_call.fields, emit) as received:
            http_call.fields.update({name: str(target.absolute()) for name, target in received.targets.items()})
            options = _build_request_options(http_call)
            headers = extra | {"accept": received.accept}
            if sent.files:
                multipart = MultipartWriter("form-data")
                options = {"content": sent.stream_body(multipart, progress)}
                headers["content-type"] = multipart.content_type
            try:
                async with self._http.stream(
                    http_call.method, self._url + http_call.path, headers=self._headers | headers, **options
                ) as response:
                    self._note_heads(response)
                    is_multipart = response.headers.get("content-type", "").startswith("multipart/")
                    return response.status_code, await (received.read if is_multipart else self._read_body)(response)
            except httpx2.HTTPError as error:
                raise self._make_connection_error(operation, error) from None

    async def _read_body(self, response: httpx2.Response) -> bytes:
        try:
            return await read_body(response.aiter_bytes(), limits.CLIENT_ANSWER_BYTES_MAX, "the response")
        except TooLarge:
            problem = f"the response of {self._host} exceeds {limits.CLIENT_ANSWER_BYTES_MAX} bytes"
            raise Unavailable(problem, "request fewer results") from None

    def _make_connection_error(self, operation: Operation, error: httpx2.HTTPError) -> Unavailable:
        if isinstance(error, httpx2.ConnectTimeout):
            _paused_until[self._url] = time.monotonic() + CLIENT_PAUSE_SECONDS
        if isinstance(error, UNSENT_ERRORS):
            why = str(error).partition("] ")[2] or str(error) or "no answer"  # drop the "[Errno N]" prefix
            return Unavailable(f"cannot connect to {self._host} ({why})", _CHECK_SERVER, reason="outage")
        hint = _advise_on_silence(operation)
        if isinstance(error, httpx2.TimeoutException):
            return Unavailable(f"{self._host} did not respond in time", hint, reason="outage")
        if _is_upload(error.request):
            hint = f"{hint}; {responses.DROPPED_UPLOAD_HINT}"
        return Unavailable(f"{self._host} did not respond completely", hint, reason="outage")


def _choose_parts(client: Client) -> tuple[type[ServerBackend], CopyKeeper | None]:
    """Choose what differs between the setting `url`, a connection, and the upload with which `connect` makes one."""
    settings = client.settings
    if not (settings.is_connection or settings.is_connecting):
        return ServerBackend, None
    from cortex.client.history import witness  # only a connected project needs it

    if settings.is_connection:
        return ConnectionBackend, witness.Witness(client)
    return ServerBackend, witness.CopyKeeper(client)


def _is_upload(request: httpx2.Request) -> bool:
    is_streamed = "transfer-encoding" in request.headers
    return is_streamed or int(request.headers.get("content-length", 0)) >= responses.UPLOAD_BYTES_MIN


def _advise_on_silence(operation: Operation) -> str:
    return _CHECK_SERVER if operation.effect == "read" else _CHECK_EFFECT


async def _run_with_fallback[R: Struct](backend: ServerBackend, operation: Operation, request: Request[R]) -> R:
    """Run the pipeline. In an outage, answer from this machine if the caller accepts a partial result."""
    reading = PARTIAL_READ.get()
    if reading is None or not reading.is_open:
        return await run_pipeline(backend, operation, request)
    token = PARTIAL_READ.set(None)  # the requests of the pipeline's own steps need complete results
    try:
        return await run_pipeline(backend, operation, request)
    except CortexError as error:
        if not error.is_outage or reading.operation is not operation or is_following_suspended():
            raise
        from cortex.dispatch import outages  # a server is rarely away

        reading.outage = error
        return await outages.read_locally(backend, operation, request, error)
    finally:
        PARTIAL_READ.reset(token)


def _build_request_options(http_call: HttpCall) -> dict[str, Any]:
    return {"params": http.encode_query(http_call.fields)} if http_call.bodiless else {"json": http_call.fields}


async def send_with_retries(send: Sender, *, retry_responses: bool) -> StatusAndBody:
    """Resend after a broken connection, and with `retry_responses` also after a temporary error response."""
    busy_deadline = time.monotonic() + RETRY_BUSY_SECONDS
    for pause in RETRY_PAUSES_SECONDS:
        try:
            status, body = await send()
        except (httpx2.TimeoutException, *UNSENT_ERRORS):
            raise
        except httpx2.HTTPError:
            await asyncio.sleep(pause)
            continue
        delay = _choose_delay(status, body, pause, busy_deadline) if retry_responses else None
        if delay is None:
            return status, body
        await asyncio.sleep(delay)
    return await send()


def _retry_refusals(send: Sender) -> Sender:
    """Resend while an overloaded server refuses the request. That is safe for any request, since it was not run."""

    async def send_until_accepted() -> StatusAndBody:
        deadline = time.monotonic() + RETRY_BUSY_SECONDS
        while True:
            status, body = await send()
            problem = responses.decode_problem(body) if status == httpx2.codes.SERVICE_UNAVAILABLE else None
            if problem is None or problem.reason != "overloaded":
                return status, body
            delay = _choose_delay(status, body, RETRY_PAUSES_SECONDS[0], deadline)
            if delay is None:
                return status, body
            await asyncio.sleep(delay)

    return send_until_accepted


def _choose_delay(status: int, body: bytes, pause: float, busy_deadline: float) -> float | None:
    """Return the seconds until the next attempt, or None if the response is final."""
    if status not in _GATEWAY_STATUSES:
        return None
    problem = responses.decode_problem(body)
    if problem is None:
        return pause
    if problem.retry_after_ms is None:
        return None
    delay = max(pause, problem.retry_after_ms / 1_000)
    return delay if time.monotonic() + delay <= busy_deadline else None


async def rename_project(backend: Backend, operation: Operation, request: RenameProject) -> RenamedProject:
    """Rename a project on the server. The old name stays bound, for other clones and the hidden local copies."""
    settings = backend.settings
    new = check_name(request.new)
    needs_binding = not holds_projects(settings, new)
    if needs_binding:
        await asyncio.to_thread(_refuse_personal_name, settings, new)
        # Bind first. After a crash, the private facts could otherwise be in a project that is not connected.
        await asyncio.to_thread(connections.update_connections, settings, partial(_bind, old=request.old, new=new))
    try:
        summary = await run_pipeline(backend, operation, request)
    except CortexError:
        if needs_binding:
            await asyncio.to_thread(connections.update_connections, settings, partial(_unbind, name=new))
        raise
    with suppress(CortexError):  # the next read asks again
        listed = (await backend.send(ListProjects(renamed=True))).renames
        await follow_server_renames(settings, await backend.open_private() if backend.has_private() else None, listed)
    return summary


def _refuse_personal_name(settings: Settings, name: str) -> None:
    """Raise if binding this name would connect another project of this machine."""
    if "*" in name:
        raise Invalid(f"cannot rename a connected project to the pattern {name!r}", "choose a name without `*`")
    followed = sources.list_sources(connections.ignore_connections(settings))
    is_taken = any(source.project.lower() == name.lower() for source in followed)
    for path in filter(private_record.has_content, (settings.db, settings.private_db)):
        with closing(connect_reader(path, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            is_taken |= bool(spellings.list_projects(tx, name))
    if is_taken:
        raise Conflict(
            f"cannot rename the project: {name!r} is a project on this machine that is not connected",
            "choose another name, or rename or connect that project first",
        )


def _bind(listed: list[Connection], old: str, new: str) -> list[Connection]:
    return [structs.replace(each, projects=(*each.projects, new)) if each.binds(old) else each for each in listed]


def _unbind(listed: list[Connection], name: str) -> list[Connection]:
    return [structs.replace(each, projects=tuple(kept for kept in each.projects if kept != name)) for each in listed]
