"""A smoke test of an installed Cortex in a temporary home: `python scripts/checks/check_install.py cortex`.

The arguments are the command that starts Cortex. The script needs only the standard library and downloads nothing. It
tests semantic search if CORTEX_EMBEDDER_FOLDER points to the models. Any Python warning is a failure.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

FACT = "Invoices go out on the 3rd"
SECONDS_MAX = 600
# One suffix per grammar, because each grammar is a separate compiled package.
SUFFIXES = "py ts tsx js go java rs c cpp cs kt rb php sh sql html css md json yaml toml"


class Trial:
    """A runner for Cortex commands in a temporary project and home folder."""

    def __init__(self, command: list[str], folder: Path) -> None:
        self.command = command
        self.home = folder
        self.project = folder / "shop"
        self.project.mkdir()
        self.models = os.environ.get("CORTEX_EMBEDDER_FOLDER")
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("CORTEX_")} | {
            "CORTEX_HOME": str(folder / "cortex"),
            "CORTEX_PROJECT": "shop",
            "CORTEX_EMBEDDER_FOLDER": self.models or str(folder / "models"),
            "CORTEX_CODE_DEADLINE_MS": str(SECONDS_MAX * 1000),
            "CORTEX_EMBEDDER_TIMEOUT_MS": str(SECONDS_MAX * 1000),
            "PYTHONWARNINGS": "default",
        }

    @contextmanager
    def start(self, *arguments: str) -> Iterator[subprocess.Popen[str]]:
        with (
            tempfile.TemporaryFile("w+", encoding="utf-8", errors="replace") as log,
            subprocess.Popen(
                [*self.command, *arguments],
                cwd=self.project,
                env=self.environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                encoding="utf-8",
            ) as process,
        ):
            watchdog = threading.Timer(SECONDS_MAX, process.kill)
            watchdog.start()
            try:
                yield process
            finally:
                process.terminate()
                process.wait()
                watchdog.cancel()
                log.seek(0)
                sys.stderr.write(errors := log.read())
        assert not re.search(r"Warning: |Traceback", errors), f"cortex {arguments[0]} printed a warning or a traceback"

    def run(self, *arguments: str) -> Any:
        with self.start(*arguments, "--json") as process:
            output, _ = process.communicate()
        assert process.returncode == 0, f"cortex {arguments[0]} exited with {process.returncode}: {output}"
        return json.loads(output)


def check_memory(trial: Trial) -> None:
    trial.run("store", FACT)
    if trial.models:
        trial.run("embed")
    query = ["when do we bill customers", "--mode", "semantic"] if trial.models else ["invoices"]
    hits = trial.run("search", *query)["hits"]
    assert [hit["fact"]["content"] for hit in hits] == [FACT], hits


def check_backup(trial: Trial) -> None:
    backup = str(trial.home / "backup.db")
    restored = str(trial.home / "restored.db")
    trial.run("backup", backup)
    trial.run("restore", backup, "--db", restored)
    report = trial.run("ledger", "verify", "--db", restored)
    assert (report["ok"], report["revisions"]) == (True, 1), report


def check_mcp(trial: Trial) -> None:
    hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "check", "version": "1"}}
    search = {"name": "cortex_search", "arguments": {"query": "invoices"}}
    with trial.start("mcp", "start") as server:
        for message, expected in [
            ({"id": 1, "method": "initialize", "params": hello}, "serverInfo"),
            ({"method": "notifications/initialized"}, None),
            ({"id": 2, "method": "tools/list"}, "cortex_search"),
            ({"id": 3, "method": "tools/call", "params": search}, FACT),
        ]:
            print(json.dumps({"jsonrpc": "2.0", **message}), file=server.stdin, flush=True)
            if expected:
                response = server.stdout.readline()
                assert expected in response, response
        server.communicate()


def check_node(trial: Trial) -> None:
    key = trial.run("key", "create", "--name", "check", "--scopes", "admin")["secret"]
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
    with trial.start("serve", "--port", "0") as node:
        url = node.stdout.readline().strip()
        browser.addheaders = [("Authorization", f"Bearer {key}"), ("Origin", url)]

        def fetch(path: str, form: bytes | None = None) -> str:
            with browser.open(url + path, form, timeout=SECONDS_MAX) as response:
                return response.read().decode()

        assert FACT in fetch("/v1/projects/shop/facts")
        assert "/v1/search" in fetch("/docs")
        overview = fetch("/login", f"key={key}".encode())
        assert "/logout" in overview
        assets = re.findall(r'"(/assets/[^"]+)"', overview)
        assert assets
        assert all(map(fetch, assets))


def check_code(trial: Trial) -> None:
    for lines, suffix in enumerate(SUFFIXES.split(), 1):
        (trial.project / f"blank.{suffix}").write_text("\n" * lines)
    (trial.project / "cart.py").write_text("def checkout():\n    charge()\n\n\ndef charge():\n    pass\n")
    calls = trial.run("code", "graph", "--calls")
    assert calls["cart.checkout"] == ["cart.charge"], calls
    status = trial.run("code", "status")
    assert (status["in_worker"], status["skipped"], len(status["languages"])) == (True, [], lines), status


def check_merge(trial: Trial) -> None:
    base = "import os\n"
    for name, text in {"ours": f"{base}import re\n", "base": base, "theirs": f"{base}import sys\n"}.items():
        (trial.project / f"{name}.py").write_text(text)
    trial.run("merge-file", "ours.py", "base.py", "theirs.py")
    assert (trial.project / "ours.py").read_text() == "import os\nimport re\nimport sys\n"


def main() -> None:
    if not sys.argv[1:]:
        sys.exit(__doc__)
    # The code worker exits when its folder is deleted. Until then, Windows refuses to delete its open files.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        trial = Trial(sys.argv[1:], Path(folder))
        for check in (check_memory, check_backup, check_mcp, check_node, check_code, check_merge):
            check(trial)
            print(f"ok {check.__name__.removeprefix('check_')}", flush=True)


if __name__ == "__main__":
    main()
