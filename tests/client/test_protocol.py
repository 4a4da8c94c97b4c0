"""A client and a server with different protocols. The other side is the real Cortex 0.4.0, which names no number."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import apsw
import httpx2
import pytest

import cortex
from cortex.base.protocol import PROTOCOL
from earlier_releases import COMMITS, use_release
from hook_timeouts import PATIENT_CORTEX
from nodes import run_server

pytestmark = pytest.mark.system

CORTEX = (sys.executable, "-m", "cortex")
SHARED = "Invoices are sent on Mondays"
PRIVATE = "My invoices sandbox is called quokka"


def run_cortex(variables: dict[str, str], *words: str, event: object = None) -> subprocess.CompletedProcess[str]:
    command = [*(PATIENT_CORTEX if event else CORTEX), *words]
    sent = json.dumps(event) if event else ""
    return subprocess.run(
        command, input=sent, env=variables, cwd=variables["HOME"], capture_output=True, text=True, check=False
    )


def make_machine(home: Path, *, is_old: bool) -> dict[str, str]:
    home.mkdir()
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("CORTEX_")}
    own = {"HOME": str(home), "CORTEX_PROJECT": "here", "CORTEX_EMBEDDER_KIND": "none", "CORTEX_RESIDENT": "off"}
    return inherited | own | (use_release(COMMITS["0.4.0"]) if is_old else {})


class Server(NamedTuple):
    url: str
    key: str
    db: Path
    is_old: bool

    @property
    def refusal(self) -> str:
        older = self.url.removeprefix("http://") if self.is_old else "this client"
        return f"{older} runs an older Cortex"

    def send(self, method: str, path: str, headers: dict[str, str], **body: str) -> httpx2.Response:
        authorized = headers | {"authorization": f"Bearer {self.key}"}
        return httpx2.request(method, self.url + path, headers=authorized, json=body or None, trust_env=False)

    def count_entries(self) -> int:
        with closing(apsw.Connection(str(self.db), flags=apsw.SQLITE_OPEN_READONLY)) as connection:
            return connection.execute("SELECT count(*) FROM transactions").get


@pytest.fixture(scope="module")
def old_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    home = tmp_path_factory.mktemp("old") / "server"
    variables = make_machine(home, is_old=True)
    key = json.loads(run_cortex(variables, "init", "--json").stdout)["api_key"]
    with subprocess.Popen([*CORTEX, "serve", "--port=0"], env=variables, cwd=home, stdout=subprocess.PIPE) as process:
        try:
            yield Server(process.stdout.readline().decode().strip(), key, home / ".cortex/cortex.db", is_old=True)
        finally:
            process.terminate()


@pytest.fixture(scope="module")
def new_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with run_server(tmp_path_factory.mktemp("new")) as node:
        yield Server(node.url, node.key, node.db, is_old=False)


@pytest.fixture(params=["old_server", "new_server"])
def server(request: pytest.FixtureRequest) -> Server:
    return request.getfixturevalue(request.param)


@pytest.fixture
def machine(server: Server, tmp_path: Path) -> dict[str, str]:
    """Return the variables of a machine with the release that the server does not have."""
    return make_machine(tmp_path / "client", is_old=not server.is_old)


@pytest.fixture
def client(server: Server, machine: dict[str, str]) -> dict[str, str]:
    return machine | {"CORTEX_URL": server.url, "CORTEX_KEY": server.key}


def test_commands_are_refused_before_they_write(server, client, tmp_path):
    fact = server.send("POST", "/v1/facts", {}, content=SHARED).json()
    entries = server.count_entries()
    notes = tmp_path / "notes.md"
    notes.write_text("# Deploys\n\n" + "Deploy on Fridays.\n" * 200_000)

    for words in (["store", "Use tabs"], ["search", "invoices"], ["forget", fact["id"], "--yes"], ["import", notes]):
        done = run_cortex(client, *map(str, words))
        assert done.returncode != 0
        assert server.refusal in done.stdout + done.stderr

    assert server.count_entries() == entries


@pytest.mark.parametrize("command", ["doctor", "status"])
def test_checks_name_the_side_to_upgrade(server, client, command):
    done = run_cortex(client, command)

    assert server.refusal in done.stdout + done.stderr
    assert "upgrade Cortex on" in done.stdout + done.stderr


def test_connect_is_refused(server, machine):
    assert run_cortex(machine, "store", PRIVATE).returncode == 0
    entries = server.count_entries()

    done = run_cortex(machine, "connect", server.url, "--key", server.key, "--yes")

    assert done.returncode != 0
    assert server.refusal in done.stderr
    assert server.count_entries() == entries
    assert PRIVATE in run_cortex(machine, "list").stdout


def test_subscription_is_refused(server, machine):
    done = run_cortex(machine, "project", "subscribe", server.url, "here", "--key", server.key, "--yes")

    assert done.returncode != 0
    assert ("the source server runs an older Cortex" if server.is_old else server.refusal) in done.stderr


def test_new_device_is_refused(server, machine):
    runs = [run_cortex(machine, "hub", "set", server.url, "--key", server.key), run_cortex(machine, "hub", "sync")]

    assert runs[-1].returncode != 0
    assert "runs an older Cortex" in "".join(done.stdout + done.stderr for done in runs)


def test_hooks_go_on_with_the_private_facts(server, client):
    assert run_cortex(client, "store", PRIVATE, "--private").returncode == 0
    event = {"cwd": client["HOME"], "transcript_path": ""}
    prompt = {"session_id": "2", "prompt": "What is the invoices sandbox quokka for?"}

    started = run_cortex(client, "hook", "codex", "SessionStart", event=event | {"session_id": "1"})
    prompted = run_cortex(client, "hook", "codex", "UserPromptSubmit", event=event | prompt)

    assert PRIVATE in started.stdout
    assert server.refusal in started.stdout
    assert PRIVATE in prompted.stdout


@pytest.mark.parametrize("project", ["here", "x" * 128])
def test_python_gets_the_reason(old_server, tmp_path, project):
    with cortex.open(old_server.url, key=old_server.key, project=project, home=tmp_path) as memory:
        for target in (memory, memory.for_user("ana")):
            with pytest.raises(cortex.Unavailable) as caught:
                target.store("Use tabs")
            assert caught.value.reason == "protocol_mismatch"


def test_newer_client_is_told_to_upgrade_the_server(new_server):
    response = new_server.send("GET", "/v1/facts", {"cortex-project": f"-protocol-{PROTOCOL + 1}/here"})

    assert response.status_code == 400
    assert response.json()["hint"] == "upgrade Cortex on the server"


def test_mcp_proxy_that_must_not_be_recorded_is_refused(new_server):
    """The server no longer reads this header of 0.4.0, and would record the session."""
    headers = {"authorization": f"Bearer {new_server.key}", "cortex-keep": "off", "accept": "application/json"}
    ping = {"jsonrpc": "2.0", "id": 1, "method": "ping"}

    response = httpx2.post(f"{new_server.url}/mcp", headers=headers, json=ping, trust_env=False)

    assert response.is_error
    assert new_server.refusal in response.text


def test_plain_caller_is_served_and_shares_no_cached_response(new_server):
    path = "/v1/search?query=invoices"
    for _ in range(4):
        assert new_server.send("GET", path, {"user-agent": "cortex/2.1 (another product)"}).status_code == 200

    assert new_server.send("GET", path, {"user-agent": "cortex/0.4.0"}).json()["reason"] == "protocol_mismatch"
