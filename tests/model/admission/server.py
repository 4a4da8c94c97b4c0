"""A team's server that answers in this process, and the callers who use it."""

import asyncio
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx2
from starlette.types import Receive, Scope, Send
from tests.sign_in.people_tokens import PUBLIC_URL, issue_token
from tests.sync.hub.sites import Site

from cortex.mcp.transports.http import build_http_app
from cortex.memory.embed.stub import WordEmbedder
from cortex.requests import EnablePrivate
from cortex.server import request_info
from cortex.server.authentication import Authenticator
from cortex.server.rest.app import Rest
from cortex.trust.ops.people.api_keys import ListKeys, RevokeKey

MAINTAINER = "ana"
SIGNS_IN = "dee"
PEOPLE = (MAINTAINER, "ben", "cy", SIGNS_IN)
PUBLISHER = "ci"
TOOLS = ("claude-code", "codex", "cursor")
_HELLO = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "cursor", "version": "1"}}


def name_person(caller: str) -> str:
    """A caller is a person, such as `ben`, or one of their agents, such as `ben/codex`."""
    return caller.partition("/")[0]


def may_access(caller: str, project: str) -> bool:
    """Only API keys reach the shared project `user`."""
    return name_person(caller) != SIGNS_IN or project != "user"


class AdmissionServer:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._secrets: dict[str, str] = {}
        self.start()

    def start(self) -> None:
        """Open the database, and give everyone a new credential, because a restore may have ended theirs."""
        self._cleanup = ExitStack()
        options = {"serve_public_url": PUBLIC_URL, "verify_every_seconds": 0, "verify_full_seconds": 0}
        self.site = Site(self._folder, "node", WordEmbedder(), **options)
        self._cleanup.callback(self.site.close)
        self.site.call(EnablePrivate(share_user=True))  # people store `user` facts with their API keys
        self._runner = self._cleanup.enter_context(asyncio.Runner())
        self._runner.run(self._build_apps())
        self._cleanup.callback(lambda: self._runner.run(self._mcp.close()))
        self._http = httpx2.AsyncClient(transport=httpx2.ASGITransport(self._route), base_url=PUBLIC_URL)
        self._sessions: dict[str, str] = {}
        for person in (*PEOPLE, PUBLISHER):
            self.replace_credential(person)

    def stop(self) -> None:
        self._cleanup.close()

    async def _build_apps(self) -> None:
        authenticator = Authenticator(self.site.app)
        self._rest = Rest(self.site.app, authenticator)
        self._mcp = build_http_app(self.site.app, authenticator)  # it needs the running loop

    async def _route(self, scope: Scope, receive: Receive, send: Send) -> None:
        await (self._mcp if scope["path"] == "/mcp" else self._rest)(scope, receive, send)

    def replace_credential(self, person: str) -> None:
        self._sessions.pop(person, None)
        if person == SIGNS_IN:
            self._secrets[person] = issue_token(self.site.db, person).secret
            return
        for key in self.site.call(ListKeys()).keys:
            if key.name == person:
                self.site.call(RevokeKey(id=key.id))
        self._secrets[person] = self.site.make_key(name=person, scopes=["admin" if person == MAINTAINER else "write"])

    def send(self, caller: str, route: str, project: str = "acme/shop", **options: Any) -> httpx2.Response:
        """Send a request such as `POST /v1/facts`. It may be refused."""
        person, _, tool = caller.partition("/")
        sent = {
            "authorization": f"Bearer {self._secrets[person]}",
            request_info.PROJECT: project,
            request_info.AGENT: person,
        }
        if tool:
            sent |= {request_info.AGENT: tool, request_info.FOR_MODEL: "1"}
        sent |= options.pop("headers", {})
        response = self._runner.run(self._http.request(*route.split(), headers=sent, **options))
        assert response.status_code in (200, 201, 202, 400, 403, 404, 409, 410), f"CRASHED: {route}: {response.text}"
        return response

    def ask(self, caller: str, route: str, project: str = "acme/shop", **options: Any) -> httpx2.Response:
        """Send a request that must succeed."""
        response = self.send(caller, route, project, **options)
        assert response.is_success, f"REFUSED: {route}: {response.text}"
        return response

    def call_tool(self, person: str, tool: str, **arguments: Any) -> str:
        """Call a tool as a hosted client, which keeps its session. Return the whole response."""
        if person not in self._sessions:
            opened = self._send_message(person, id=1, method="initialize", params=_HELLO)
            self._sessions[person] = opened.headers["mcp-session-id"]
            self._send_message(person, method="notifications/initialized")
        text = self._send_message(person, id=2, method="tools/call", params={"name": tool, "arguments": arguments}).text
        assert '"result"' in text, f"REFUSED: {tool}: {text}"
        assert '"isError":true' not in text, f"REFUSED: {tool}: {text}"
        return text

    def _send_message(self, person: str, **message: Any) -> httpx2.Response:
        sent = {"accept": "application/json, text/event-stream"}
        if person in self._sessions:
            sent["mcp-session-id"] = self._sessions[person]
        return self.ask(person, "POST /mcp", json={"jsonrpc": "2.0", **message}, headers=sent)
