"""Calls to members, authenticated by a member certificate or, while joining, by a token."""

import http.client
import shutil
import ssl
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, closing
from http import HTTPStatus
from pathlib import Path
from typing import BinaryIO

import httpx2
import msgspec

from cortex.base.system.http_client import open_client
from cortex.errors import Unauthenticated, Unavailable
from cortex.sync.membership import certificates
from cortex.sync.membership.folder import MemberFolder
from cortex.sync.membership.messages import PATH_PREFIX, JoinRequest, decode_error
from cortex.sync.membership.roster import RosterEntry, format_address
from cortex.sync.membership.tokens import ParsedToken

CONNECT_SECONDS = 3
CALL_SECONDS = 10
# The timeout for calls whose duration grows with the size of the database.
SLOW_CALL_SECONDS = 300


class MemberClient:
    """A mutual TLS client for calling other members. A member's error is re-raised here with the same type."""

    def __init__(self, folder: MemberFolder) -> None:
        self._http = open_client(folder.make_ssl_context(server=False))

    async def aclose(self) -> None:
        await self._http.aclose()

    async def call(self, member: RosterEntry, topic: str, body: object = None, seconds: float = CALL_SECONDS) -> bytes:
        async with self._post(member, topic, body, seconds) as response:
            return await response.aread()

    async def call_any(self, members: Iterable[RosterEntry], topic: str, body: object = None) -> bytes:
        failures = []
        for member in members:
            try:
                return await self.call(member, topic, body)
            except (Unavailable, Unauthenticated) as error:
                failures.append(error.message)
        raise Unavailable("; ".join(dict.fromkeys(failures)) or "there is no other member")

    async def download(self, member: RosterEntry, topic: str, target: Path) -> None:
        async with self._post(member, topic, None, SLOW_CALL_SECONDS) as response:
            with target.open("wb") as file:
                async for part in response.aiter_bytes():
                    file.write(part)

    @asynccontextmanager
    async def _post(
        self, member: RosterEntry, topic: str, body: object, seconds: float
    ) -> AsyncIterator[httpx2.Response]:
        url = f"https://{member.address}{PATH_PREFIX}{topic}"
        timeout = httpx2.Timeout(seconds, connect=min(seconds, CONNECT_SECONDS))
        try:
            async with self._http.stream("POST", url, content=msgspec.json.encode(body), timeout=timeout) as response:
                if response.status_code != HTTPStatus.OK:
                    raise decode_error(await response.aread(), member.node)
                yield response
        except (httpx2.HTTPError, OSError) as error:
            why = str(error) or type(error).__name__
            raise Unavailable(f"cannot reach {member.node} at {member.address} ({why})") from None


def call_issuer(token: ParsedToken, topic: str, request: JoinRequest, answer: BinaryIO) -> None:
    """Call the member that issued a token. Nothing is sent until the server proves that it holds the pinned key.

    This uses http.client, because httpx2 offers only a tracing hook between the handshake and the request.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # The pinned key is checked below instead.
    address = format_address(token.host, token.port)
    try:
        with closing(http.client.HTTPSConnection(address, timeout=CALL_SECONDS, context=context)) as connection:
            connection.connect()
            assert isinstance(connection.sock, ssl.SSLSocket)
            if certificates.identify_certificate(connection.sock.getpeercert(binary_form=True) or b"") != token.issuer:
                raise Unauthenticated(f"{address} is not the member that issued this token", "create a new token")
            connection.sock.settimeout(SLOW_CALL_SECONDS)
            connection.request("POST", PATH_PREFIX + topic, msgspec.json.encode(request))
            response = connection.getresponse()
            if response.status != HTTPStatus.OK:
                raise decode_error(response.read(), address)
            shutil.copyfileobj(response, answer)
            if response.length:
                raise http.client.IncompleteRead(b"", response.length)
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise Unavailable(
            f"the join through {address} was interrupted ({error})", "run the same command again"
        ) from None
