"""A laptop with a personal project, and two teams' servers that record what they receive."""

import json
import subprocess
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import unquote_plus

import httpx2
import pytest
from tests.cli.argv import drive
from tests.sync.hub.sites import Site

from cortex import settings
from cortex.settings.connections import Connection, update_connections

SHOP = "acme/shop"
PAY = "bank/pay"
DIARY = "ana/diary"


class ConnectedLaptop:
    """SHOP is bound to the server `acme`, and PAY to `bank`. The local database has an outdated copy in SHOP."""

    def __init__(self, root: Path, patch: pytest.MonkeyPatch, cleanup: ExitStack) -> None:
        self.home = root / "ana"
        self._patch = patch
        self._sent: dict[int | None, bytes] = {}
        patch.setenv("HOME", str(self.home))
        patch.setenv("USERPROFILE", str(self.home))
        patch.setenv("CORTEX_EMBEDDER_KIND", "none")
        for project in (SHOP, PAY, DIARY):
            folder = self.home / project
            subprocess.run(["git", "init", "-q", folder], check=True)
            subprocess.run(["git", "remote", "add", "origin", f"git@git.invalid:{project}.git"], cwd=folder, check=True)
        self.acme = Site(root / "acme", "node").serve()
        cleanup.callback(self.acme.close)
        self.bank = Site(root / "bank", "node").serve()
        cleanup.callback(self.bank.close)
        self.ask(SHOP, "store", "Outdated copy about parcels")
        self.ask(SHOP, "private", "enable", "--episodes", "private")
        connections = [
            Connection(url=self.acme.url, key=self.acme.make_key(scopes=["admin"]), projects=("acme/*",)),
            Connection(url=self.bank.url, key=self.bank.make_key(), projects=(PAY,)),
        ]
        update_connections(settings.load(), lambda _: connections)
        self._record_requests()

    def _record_requests(self) -> None:
        send = httpx2.AsyncClient.send

        async def record(client, request, **options):
            sent = f"{request.url} {request.headers.raw}".encode() + await request.aread()
            self._sent[request.url.port] = self._sent.get(request.url.port, b"") + sent
            return await send(client, request, **options)

        self._patch.setattr(httpx2.AsyncClient, "send", record)

    def read_sent(self, server: Site) -> str:
        return unquote_plus(self._sent.get(httpx2.URL(server.url).port, b"").decode(errors="replace"))

    def enter(self, folder: str) -> None:
        (self.home / folder).mkdir(exist_ok=True)
        self._patch.chdir(self.home / folder)

    def run(self, folder: str, *words: object) -> tuple[int, str]:
        """Run a command in a project's folder. Return its exit code and all its output."""
        self.enter(folder)
        code, out, err = drive([str(word) for word in words])
        return code, (out + err).decode()

    def ask(self, folder: str, *words: object) -> dict:
        """Run a command that must succeed, and return its JSON."""
        self.enter(folder)
        code, out, err = drive([*map(str, words), "--json"])
        assert code == 0, out + err
        return json.loads(out)


@pytest.fixture
def laptop(tmp_path, monkeypatch):
    with ExitStack() as cleanup:
        yield ConnectedLaptop(tmp_path, monkeypatch, cleanup)
