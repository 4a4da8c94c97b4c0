"""A dashboard client that stores cookies and sends the Origin header, as a browser does."""

from html.parser import HTMLParser
from typing import Any

import httpx2

from cortex.server.authentication import Authenticator
from cortex.server.dashboard.app import Dashboard
from cortex.trust.ops.people.api_keys import CreateKey
from memory_harness import Memory

HOST = "http://localhost"


class Visitor:
    """A client that calls a memory's dashboard in this process, without a network."""

    def __init__(self, memory: Memory, *, host: str = HOST, dashboard: Dashboard | None = None) -> None:
        self.memory = memory
        self.host = host
        self.cookies: dict[str, str] = {}
        self.dashboard = dashboard or self._run(self._create_dashboard())

    async def _create_dashboard(self) -> Dashboard:
        return Dashboard(self.memory.app, Authenticator(self.memory.app))

    def _run(self, coroutine: Any) -> Any:
        return self.memory._runner.run(coroutine)

    def get(self, path: str, **options: Any) -> httpx2.Response:
        """Request a page, without following redirects."""
        return self.ask("GET", path, **options)

    def read(self, path: str) -> str:
        """Return the text of a page that must load."""
        response = self.get(path)
        assert response.status_code == 200, response.text
        return read_text(response.text)

    def post(self, path: str, origin: str | None = "", **fields: str) -> httpx2.Response:
        """Submit a form. `origin` defaults to the dashboard's own, and None omits the header."""
        headers = {} if origin is None else {"origin": origin or self.host}
        return self.ask("POST", path, headers=headers, data=fields)

    def ask(self, method: str, path: str, **options: Any) -> httpx2.Response:
        async def send() -> httpx2.Response:
            transport = httpx2.ASGITransport(app=self.dashboard, raise_app_exceptions=False)
            async with httpx2.AsyncClient(transport=transport, base_url=self.host, cookies=self.cookies) as client:
                response = await client.request(method, path, **options)
                self.cookies = dict(client.cookies)
                return response

        response: httpx2.Response = self._run(send())
        return response

    def key(self, **fields: Any) -> str:
        """Create an API key, and return its secret."""
        return self.memory.call(CreateKey(**{"name": "visitor", "scopes": ["admin"], **fields})).secret

    def enter(self, **fields: Any) -> Visitor:
        """Sign in with a new key."""
        response = self.post("/login", key=self.key(**fields))
        assert response.status_code == 303, response.text
        return self


def read_text(page: str) -> str:
    return " ".join(Elements(page).text.split())


def list_links(page: str) -> list[str]:
    return [str(fields["href"]) for name, fields in Elements(page).found if name == "a" and "href" in fields]


class Elements(HTMLParser):
    """The elements of a page with their attributes, and its text."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.found: list[tuple[str, dict[str, str | None]]] = []
        self.text = ""
        self.feed(page)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.found.append((tag, dict(attrs)))

    def handle_data(self, data: str) -> None:
        self.text += data
