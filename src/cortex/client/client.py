"""A running node as a place to call operations on, over REST."""

import asyncio
import contextlib
import secrets
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeAlias, TypeVar, cast
from urllib.parse import urlsplit

import httpx2
import msgspec
from msgspec import Struct, structs

from cortex.app import App, open_private_app, without_file
from cortex.base import limits
from cortex.base.progress import Progress, silent
from cortex.base.system.http_client import open_client, read_body
from cortex.base.system.http_post import is_here
from cortex.base.version import __version__
from cortex.client import agent_keys, headers, resubmit
from cortex.client.certificates import ssl_context
from cortex.client.files import Emit, RequestFiles, ResponseFiles
from cortex.client.imports import import_into_node
from cortex.errors import CortexError, Invalid, TooLarge, Unauthenticated, Unavailable
from cortex.importers.sources.collect import SourceFile
from cortex.ops import file_fields
from cortex.ops.agents.agents import AddAgent
from cortex.ops.agents.keys import AddAgentKey, RotateAgentKey
from cortex.ops.catalog import BY_REQUEST
from cortex.ops.client import http, vote_signing
from cortex.ops.client.http import HttpCall
from cortex.ops.client.vote_signing import LocalSigner
from cortex.ops.context import Context
from cortex.ops.facts.write import StoreFact
from cortex.ops.invoke import invoke, validate
from cortex.ops.node.health import health
from cortex.ops.operation import Operation, Request
from cortex.ops.private.enable import EnablePrivate, enable_for_client
from cortex.ops.private.sharing import SharePrivate, refuse_unknown
from cortex.ops.routing import route_request
from cortex.ops.transfer.import_request import ImportFiles
from cortex.ops.verification import offline_verifier
from cortex.ops.votes.ballots import CastVote, CastVotes
from cortex.ops.votes.resubmit import ResubmitVotes
from cortex.server.multipart import MultipartWriter
from cortex.settings import Settings, default_project

# Long work may take its time, while the node says how it is when asked for that.
CLIENT_CONNECT_SECONDS = 10
CLIENT_WAIT_SECONDS = 3_600
CLIENT_SILENCE_SECONDS = 20
CLIENT_CONNECTIONS_MAX = 32
CLIENT_ATTEMPTS_MAX = 3
CLIENT_PAUSE_MS = 100
# From when on somebody who waits is shown that.
CLIENT_QUIET_SECONDS = 1

R = TypeVar("R", bound=Struct)

# What takes private keys, which stay on this machine.
_SIGNED_HERE: dict[type, Callable[[LocalSigner, Any], Awaitable[Struct | None]]] = {
    CastVote: vote_signing.cast,
    CastVotes: vote_signing.cast_batch,
    AddAgent: agent_keys.add,
    AddAgentKey: agent_keys.add_key,
    RotateAgentKey: agent_keys.rotate,
    ResubmitVotes: resubmit.resubmit,
}

# The beginnings of the names of operations that also concern this machine's activity record.
_WITH_ACTIVITY = ("activity.list", "node.status", "fact.forget", "project.delete")

# A status and a body.
_Answer: TypeAlias = tuple[int, bytes]

_UNSENT = (httpx2.ConnectError, httpx2.ConnectTimeout, httpx2.PoolTimeout)


class Client:
    """The node that `settings.url` names, for callers that work in the folder `cwd`. To be used on one event loop."""

    def __init__(
        self, settings: Settings, cwd: Path | None = None, *, same_machine: bool = False, face: str = "python"
    ) -> None:
        assert settings.url is not None, "there is a node to call"
        self._settings, self._cwd, self._face = settings, cwd, face
        # A node on the same file does the routing itself.
        self._may_route = not same_machine
        self._private_app: App | None = None
        self._opening = asyncio.Lock()
        self._url = settings.url.rstrip("/")
        self._host = urlsplit(self._url).netloc
        self._project = default_project(settings, cwd)
        here, secure = is_here(self._url), self._url.lower().startswith("https:")
        self.warning: str | None = None
        if settings.key is not None and not here and not secure:
            self.warning = f"the API key goes to {self._host} unencrypted: whoever is on the way can read it; use https"
        self._http = open_client(
            ssl_context(settings.url_ca) if secure else None,
            use_proxy=not here,
            headers=headers.headers(settings, self._project, for_model=face == "mcp")
            | (headers.folder_header(cwd) if same_machine else {}),
            timeout=httpx2.Timeout(CLIENT_WAIT_SECONDS, connect=CLIENT_CONNECT_SECONDS),
            limits=httpx2.Limits(max_connections=CLIENT_CONNECTIONS_MAX),
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Let go of the connections."""
        await self._http.aclose()
        if self._private_app is not None:
            await asyncio.to_thread(self._private_app.close)

    async def call(
        self,
        request: Request[R],
        *,
        progress: Progress = silent,
        emit: Emit | None = None,
        private: Context | None = None,
    ) -> R:
        """Run the operation that `request` belongs to, on the node. Its errors are raised as it raised them.

        Files are read and made here. `emit` takes what the operation streams. `private` is the context of the
        private file, if the caller has that open.
        """
        operation = BY_REQUEST.get(type(request))
        if operation is None:
            raise Invalid(f"{type(request).__name__} is not a request", "see cortex.requests for those there are")
        if request.opens(operation.file) == "unused":
            # What a memory has no part in is done where it was asked for.
            return cast("R", await invoke(without_file(self._settings, self._cwd), operation, request))
        # Before it is sent: what is wrong with a request is said without a node, too.
        checked = validate(operation, request)
        route = partial(self._route, progress=progress, emit=emit, private=private)
        if self._may_route and operation.name.startswith(_WITH_ACTIVITY):
            from cortex.client import activity  # few requests need it

            return cast("R", await activity.call_with_record(self._settings, route, checked))
        return cast("R", await route(checked))

    async def _route(self, checked: Any, *, progress: Progress, emit: Emit | None, private: Context | None) -> Struct:
        """Run a valid request on the node, on the private file, or on both."""
        creates = isinstance(checked, EnablePrivate) or getattr(checked, "private", False)
        if not (self._may_route and (creates or self._settings.private_db.exists())):
            if isinstance(checked, SharePrivate):
                refuse_unknown(checked.ids[0])
            return cast("Struct", await self._call_node(checked, progress=progress, emit=emit))
        private = replace(private or await self._open_private(), progress=progress, emit=emit)
        if isinstance(checked, EnablePrivate):
            return await enable_for_client(private)
        if isinstance(checked, StoreFact) and checked.detect_preference is None and private.caller.face == "mcp":
            checked = structs.replace(checked, detect_preference=True)  # the node sees a request over REST
        on_node = partial(self._call_node, progress=progress, emit=emit)
        return cast("Struct", await route_request(private, on_node, checked, is_remote=True))

    async def _open_private(self) -> Context:
        async with self._opening:
            if self._private_app is None:
                self._private_app = await asyncio.to_thread(
                    open_private_app, self._settings, face=self._face, cwd=self._cwd
                )
        context = self._private_app.context
        # `open_private_app` names the project in the settings, which would turn the detection of preferences off.
        return replace(context, settings=structs.replace(context.settings, project=self._settings.project))

    async def _call_node(self, checked: Request[R], *, progress: Progress, emit: Emit | None) -> R:
        if isinstance(checked, ImportFiles):
            return cast("R", await import_into_node(self._ask, checked, self._project, progress))
        if (sign := _SIGNED_HERE.get(type(checked))) is not None:
            here = LocalSigner(self._settings.home, self._settings.agent, self._ask)
            if (signed := await sign(here, checked)) is not None:
                return cast("R", signed)
        return await self._ask(checked, progress=progress, emit=emit)

    async def _ask(
        self,
        request: Request[R],
        *,
        progress: Progress = silent,
        emit: Emit | None = None,
        uploads: Sequence[SourceFile] = (),
    ) -> R:
        """The node's answer to a request that is in order."""
        operation = BY_REQUEST[type(request)]
        asked = http.to_http(operation, request)
        if any(field.use != "private" for field in file_fields.file_fields(operation.request)):
            status, body = await self._waited(self._with_files(operation, asked, progress, emit, uploads), progress)
        else:
            status, body = await self._waited(self._answer(operation, asked), progress)
        # A node that cannot answer requests still answers this one, with another status.
        unwell = operation is health and status == httpx2.codes.SERVICE_UNAVAILABLE
        if not httpx2.codes.is_success(status) and not unwell:
            raise self._refusal(operation, asked, status, body)
        try:
            return cast("R", _here(msgspec.json.decode(body, type=operation.response)))
        except (msgspec.DecodeError, UnicodeDecodeError):
            raise Unavailable(
                f"{self._host} answers {operation.name} in a form that Cortex {__version__} does not know",
                "use the same version on both sides",
            ) from None

    async def _waited(self, work: Coroutine[Any, Any, _Answer], progress: Progress) -> _Answer:
        """The outcome of `work`. It may take long, as long as the node answers anything at all."""
        told = f"waiting for {self._host}"
        shown = asyncio.get_running_loop().call_later(CLIENT_QUIET_SECONDS, progress, 0, 0, told)
        asked, silent = asyncio.ensure_future(work), asyncio.ensure_future(self._silence())
        try:
            await asyncio.wait({asked, silent}, return_when=asyncio.FIRST_COMPLETED)
            if asked.done():
                return asked.result()
            raise Unavailable(f"{self._host} answers nothing any more", "see what came of it before trying again")
        finally:
            shown.cancel()
            silent.cancel()
            asked.cancel()
            await asyncio.wait({asked, silent})

    async def _silence(self) -> None:
        """Wait until the node does not even say how it is."""
        with contextlib.suppress(httpx2.HTTPError):
            while True:
                await asyncio.sleep(CLIENT_SILENCE_SECONDS)
                await self._http.get(f"{self._url}/health", timeout=CLIENT_SILENCE_SECONDS)

    def _refusal(self, operation: Operation, asked: HttpCall, status: int, body: bytes) -> CortexError:
        if httpx2.codes.is_redirect(status):
            return Unavailable(f"{self._host} sends to another address", "give the URL that it sends to")
        error = http.error_of(body, self._host)
        if isinstance(error, Unauthenticated) and self._settings.key is None:
            return headers.missing_key_error(self._host)
        if error.message.startswith(f"there is no {asked.method} /"):
            return Unavailable(
                f"{self._host} has no {operation.name}", "see whether the URL is right, and its version of Cortex"
            )
        return error

    async def _answer(self, operation: Operation, asked: HttpCall) -> _Answer:
        """Status and body. Where a connection broke, what reads is asked again, and what the node makes only once."""
        headers = {}
        if operation.effect == "write" and asked.method == "POST":
            headers["idempotency-key"] = secrets.token_hex(16)
        attempts = CLIENT_ATTEMPTS_MAX if headers or operation.effect == "read" else 1
        for attempt in range(1, attempts + 1):
            try:
                return await self._exchange(asked, headers)
            except httpx2.TimeoutException as error:
                raise self._unreachable(error) from None
            except httpx2.HTTPError as error:
                if attempt == attempts or isinstance(error, _UNSENT):
                    raise self._unreachable(error) from None
            await asyncio.sleep(CLIENT_PAUSE_MS * attempt / 1_000)
        raise AssertionError("the last attempt returns or raises")

    async def _exchange(self, asked: HttpCall, headers: dict[str, str]) -> _Answer:
        address = self._url + asked.path
        async with self._http.stream(asked.method, address, headers=headers, **_given(asked)) as response:
            return response.status_code, await self._body(response)

    async def _with_files(
        self,
        operation: Operation,
        asked: HttpCall,
        progress: Progress,
        emit: Emit | None,
        uploads: Sequence[SourceFile],
    ) -> _Answer:
        """As `_answer`, with what the request reads sent along, and what it makes written here."""
        sent = RequestFiles(operation, asked.fields, self._project, uploads)
        with ResponseFiles(operation, asked.fields, emit) as received:
            asked.fields.update({name: str(target.absolute()) for name, target in received.targets.items()})
            given, headers = _given(asked), {"accept": received.accept}
            if sent.files:
                together = MultipartWriter("form-data")
                given = {"content": sent.body(together, progress)}
                headers["content-type"] = together.content_type
            try:
                async with self._http.stream(
                    asked.method, self._url + asked.path, headers=headers, **given
                ) as response:
                    parts = response.headers.get("content-type", "").startswith("multipart/")
                    return response.status_code, await (received.read if parts else self._body)(response)
            except httpx2.HTTPError as error:
                raise self._unreachable(error) from None

    async def _body(self, response: httpx2.Response) -> bytes:
        try:
            return await read_body(response.aiter_bytes(), limits.CLIENT_ANSWER_BYTES_MAX, "the response")
        except TooLarge:
            problem = f"{self._host} answers with more than {limits.CLIENT_ANSWER_BYTES_MAX} bytes"
            raise Unavailable(problem, "ask for less") from None

    def _unreachable(self, error: httpx2.HTTPError) -> Unavailable:
        if isinstance(error, _UNSENT):
            why = str(error).partition("] ")[2] or str(error) or "no answer"  # without the system's number for it
            return Unavailable(
                f"{self._host} cannot be reached ({why})", "see whether the node runs, and whether the URL is right"
            )
        # Nobody can say whether what was asked for happened.
        why = "in time" if isinstance(error, httpx2.TimeoutException) else "to its end"
        return Unavailable(f"{self._host} did not answer {why}", "see what came of it before trying again")


def _given(asked: HttpCall) -> dict[str, Any]:
    return {"params": http.query(asked.fields)} if asked.bodiless else {"json": asked.fields}


def _here(answer: Struct) -> Struct:
    """The answer, with the offline verifier where this machine has it."""
    return structs.replace(answer, verifier=str(offline_verifier.PATH)) if hasattr(answer, "verifier") else answer
