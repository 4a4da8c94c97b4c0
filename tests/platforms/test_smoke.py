"""The main uses of Cortex, through real processes. This file runs natively on every system, and under Wine."""

import json
import os
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from cortex.base import resident
from cortex.base.system import machine_id, process_memory
from local_model import MODELS, needs_model

FACT = "Zoë sends the invoices for 東京 on the 3rd"
# A hook or a forwarded command gives up after two seconds, which a busy machine can exceed.
TRIES_MAX = 20


class User:
    """A user whose home and project have spaces and accents in their paths."""

    def __init__(self, folder: Path) -> None:
        self.home = folder / "Zoë O'Neil"
        self.project = self.home / "web shop"
        self.project.mkdir(parents=True)
        self.data = self.home / ".cortex"
        unwanted = ("CI", "PYTHONUTF8", "PYTHONIOENCODING", "CLAUDE_CONFIG_DIR")
        self.environ = {name: value for name, value in os.environ.items() if name not in unwanted} | {
            "HOME": str(self.home),
            "USERPROFILE": str(self.home),
            "CORTEX_EMBEDDER_KIND": "none",
            "CORTEX_EMBEDDER_FOLDER": str(MODELS),
            "CORTEX_EMBEDDER_TIMEOUT_MS": "120000",
            "CORTEX_CODE_DEADLINE_MS": "120000",
        }

    @contextmanager
    def start(self, command: list[str] | str) -> Iterator[subprocess.Popen[bytes]]:
        # Standard error stays pytest's file. Wine passes it on to its desktop process, so a pipe would never close.
        pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
        shell = isinstance(command, str)
        with subprocess.Popen(command, shell=shell, cwd=self.project, env=self.environ, **pipes) as process:
            try:
                yield process
            finally:
                process.kill()

    def run_command(self, command: list[str] | str, stdin: bytes = b"") -> str:
        with self.start(command) as process:
            output, _ = process.communicate(stdin)
        assert process.returncode == 0, output.decode(errors="replace")
        return output.decode()

    def run(self, *words: str, stdin: bytes = b"") -> str:
        return self.run_command(build_command(*words), stdin)

    def ask(self, *words: str) -> Any:
        return json.loads(self.run(*words, "--json"))

    def run_hook(self, command: list[str] | str, **fields: str) -> str:
        for _ in range(TRIES_MAX):
            event = json.dumps({"session_id": os.urandom(8).hex(), "cwd": str(self.project), **fields})
            if output := self.run_command(command, ("\ufeff" * 2 + event).encode()):
                return json.loads(output)["hookSpecificOutput"]["additionalContext"]
        pytest.fail(f"the hook gave no reply: {self.read_logs()}")

    def start_resident(self) -> int:
        del self.environ["CORTEX_RESIDENT"]
        for _ in range(TRIES_MAX):
            self.run("list")  # the first command starts the process, and later ones wait for it briefly
            if (pid := resident.find_pid(self.data)) is not None:
                return pid
        pytest.fail(f"the resident process did not start: {self.read_logs()}")

    def read_logs(self) -> list[bytes]:
        return [log.read_bytes() for log in self.data.rglob("*.log")]

    def find_files_with(self, text: str) -> list[Path]:
        return [path for path in self.home.rglob("*") if path.is_file() and text.encode() in path.read_bytes()]


def build_command(*words: str) -> list[str]:
    return [sys.executable, "-m", "cortex", *words]


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User(tmp_path)
    yield user
    if (user.data / ".resident").exists() or (user.data / "code").exists():
        user.run("stop")


@needs_model
@pytest.mark.quick
def test_quickstart_finds_the_tampering(user: User) -> None:
    del user.environ["CORTEX_EMBEDDER_KIND"]

    assert "FACT_CHANGED" in user.run("quickstart")


@pytest.mark.parametrize("name", ["trust", "edge"])
def test_demonstration_runs(user: User, name: str) -> None:
    assert "have been deleted" in user.run("quickstart", name)


@needs_model
def test_server_stores_and_searches(user: User) -> None:
    del user.environ["CORTEX_EMBEDDER_KIND"]
    key = user.ask("key", "create", "--name", "smoke", "--scopes", "admin")["secret"]
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    headers = {"Authorization": f"Bearer {key}", "Content-Type": "application/json"}

    with user.start(build_command("serve", "--port", "0")) as server:
        url = server.stdout.readline().decode().strip()
        assert url

        def fetch(path: str, body: object = None) -> str:
            data = None if body is None else json.dumps(body).encode()
            with opener.open(urllib.request.Request(url + path, data, headers)) as response:
                return response.read().decode()

        fetch("/v1/facts", {"project": "shop", "content": FACT})
        hits = json.loads(fetch("/v1/search", {"project": "shop", "query": "who sends invoices"}))["hits"]

        assert [hit["fact"]["content"] for hit in hits] == [FACT]
        assert "/v1/search" in fetch("/docs")
        assert json.loads((user.data / "cortex.db.node").read_bytes())["url"] == url


@pytest.mark.quick
def test_mcp_server_stores_and_searches(user: User) -> None:
    hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "smoke", "version": "1"}}

    with user.start(build_command("mcp", "start")) as server:

        def send(method: str, params: object, **fields: int) -> str:
            message = {"jsonrpc": "2.0", "method": method, "params": params, **fields}
            server.stdin.write(json.dumps(message, ensure_ascii=False).encode() + b"\n")
            server.stdin.flush()
            return str(json.loads(server.stdout.readline())) if fields else ""

        assert "serverInfo" in send("initialize", hello, id=1)
        send("notifications/initialized", {})
        send("tools/call", {"name": "cortex_store", "arguments": {"content": FACT}}, id=2)
        assert FACT in send("tools/call", {"name": "cortex_search", "arguments": {"query": "invoices"}}, id=3)
        server.communicate()
        assert server.returncode == 0


def test_system_reports_memory_use_and_a_machine_id() -> None:
    assert process_memory.measure_resident_mb()
    assert sys.platform == "linux" or machine_id.read_machine_id()  # containers often have none


def test_pipes_carry_utf8(user: User) -> None:
    user.run("store", "-", stdin=FACT.encode())

    assert FACT in user.run("list")


@pytest.mark.quick
def test_installed_hooks_recall_with_and_without_the_resident_process(user: User) -> None:
    user.run("store", FACT)
    user.run("install", "--client", "claude-code", "--hooks", "--yes")
    settings = user.home / ".claude/settings.json"
    hooks = json.loads(settings.read_bytes())["hooks"]
    start, prompt = (hooks[event][0]["hooks"][0]["command"] for event in ("SessionStart", "UserPromptSubmit"))

    def check_hooks() -> None:
        assert FACT in user.run_hook(start, source="startup")
        assert FACT in user.run_hook(prompt, prompt="When does Zoë send the invoices for 東京?")

    check_hooks()
    if sys.platform == "win32" and (powershell := shutil.which("pwsh")):  # Wine has only a stub of `powershell`
        assert FACT in user.run_hook([powershell, "-NoProfile", "-Command", start], source="startup")
    pid = user.start_resident()
    check_hooks()
    assert user.ask("stop")["resident"] == [pid]
    user.run("uninstall")
    assert not settings.exists()


def test_forget_leaves_no_trace(user: User) -> None:
    secret = "The zebrafish merger closes in May"
    reason = "overheard by the quokka team"
    fact = user.ask("store", secret)["id"]
    user.run("agent", "add", "ann")
    user.run("vote", fact, "1", "--agent", "ann", "--reason", reason)
    user.start_resident()
    assert secret in user.run("search", "merger")
    assert any(path.suffix == ".receipts" for path in user.find_files_with(reason))

    assert user.ask("forget", fact, "--yes")["state"] == "scrubbed"

    assert user.find_files_with("zebrafish") == user.find_files_with("quokka") == []
    assert user.ask("vote-ledger", "verify")["ok"]


def test_backup_is_restored_over_the_database(user: User) -> None:
    user.run("store", FACT)
    user.run("backup", "my backup.db")
    user.run("store", "A later fact")

    user.run("restore", "my backup.db")

    assert [fact["content"] for fact in user.ask("list")["facts"]] == [FACT]


@pytest.mark.quick
def test_callers_are_found_in_a_plain_folder(user: User) -> None:
    (user.project / "shop").mkdir()
    (user.project / "shop/pay.py").write_bytes(b"def charge():\r\n    pass\r\n")
    (user.project / "café.py").write_bytes(b"from shop.pay import charge\r\n\r\ndef checkout():\r\n    charge()\r\n")

    output = user.run("code", "callers", "charge")

    assert "checkout" in output
    assert "café.py" in output
