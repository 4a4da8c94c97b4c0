"""Calling members: with a member's certificate, or with a token before there is one."""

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
from cortex.cluster.membership import certificates
from cortex.cluster.membership.folder import MemberFolder
from cortex.cluster.membership.messages import PATH_PREFIX, JoinRequest, decode_error
from cortex.cluster.membership.roster import RosterEntry, format_address
from cortex.cluster.membership.tokens import ParsedToken
from cortex.errors import Unauthenticated, Unavailable

CONNECT_SECONDS = 3
CALL_SECONDS = 10
# For answers that take longer the more the file holds.
SLOW_CALL_SECONDS = 300


class MemberClient:
    """Calls other members over mutual TLS. Their errors are raised as they raised them."""

    def __init__(self, folder: MemberFolder) -> None:
        self._http = open_client(folder.make_ssl_context(server=False))

    async def aclose(self) -> None:
        """Close the connections."""
        await self._http.aclose()

    async def call(self, member: RosterEntry, topic: str, body: object = None, seconds: float = CALL_SECONDS) -> bytes:
        """A member's answer."""
        async with self._post(member, topic, body, seconds) as response:
            return await response.aread()

    async def call_any(self, members: Iterable[RosterEntry], topic: str, body: object = None) -> bytes:
        """The answer of the first member that is able to give one."""
        failures = []
        for member in members:
            try:
                return await self.call(member, topic, body)
            except (Unavailable, Unauthenticated) as error:
                failures.append(error.message)
        raise Unavailable("; ".join(dict.fromkeys(failures)) or "there is no other member")

    async def download(self, member: RosterEntry, topic: str, target: Path) -> None:
        """Write a member's answer to a file."""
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
                    raise decode_error(await response.aread())
                yield response
        except (httpx2.HTTPError, OSError) as error:
            why = str(error) or type(error).__name__
            raise Unavailable(f"{member.node} at {member.address} does not answer ({why})") from None


def call_issuer(token: ParsedToken, topic: str, request: JoinRequest, answer: BinaryIO) -> None:
    """Ask the member that issued a token. Nothing is sent until the server has proved to hold the pinned key.

    This uses http.client, because httpx2 offers only a tracing hook between the handshake and the request.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # the pin below takes their place
    address = format_address(token.host, token.port)
    try:
        with closing(http.client.HTTPSConnection(address, timeout=CALL_SECONDS, context=context)) as connection:
            connection.connect()
            assert isinstance(connection.sock, ssl.SSLSocket)
            if certificates.identify_certificate(connection.sock.getpeercert(binary_form=True) or b"") != token.issuer:
                raise Unauthenticated(f"{address} is not the member that issued this token", "ask for a new token")
            connection.sock.settimeout(SLOW_CALL_SECONDS)
            connection.request("POST", PATH_PREFIX + topic, msgspec.json.encode(request))
            response = connection.getresponse()
            if response.status != HTTPStatus.OK:
                raise decode_error(response.read())
            shutil.copyfileobj(response, answer)
            if response.length:
                raise http.client.IncompleteRead(b"", response.length)
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise Unavailable(f"joining through {address} broke off ({error})", "run the same command again") from None
