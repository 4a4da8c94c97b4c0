"""Real server processes that publish and subscribe."""

import os
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

from tests.sync.subscriptions import scripted

import forked
from cortex.bench.cluster.local_node import WAIT_SECONDS, LocalNode, reserve_port

BOOK = "acme/handbook"
SCRIPTED_CORTEX = (sys.executable, "-P", "-c", f"import runpy; runpy.run_path({scripted.__file__!r}, None, '__main__')")


def ask(node: LocalNode, route: str, /, *, by: str | None = None, **body: Any) -> Any:
    """Send a request such as `POST /v1/facts`, with the admin's API key or with `by`."""
    method, path = route.split()
    return replace(node, key=by or node.key).call(method, path, body or None, WAIT_SECONDS)


def create_key(node: LocalNode, name: str, scope: str, *projects: str) -> str:
    return ask(node, "POST /v1/keys", name=name, scopes=[scope], projects=projects)["secret"]


def list_facts(node: LocalNode, project: str) -> list[dict[str, Any]]:
    """List the current facts of a project."""
    page = ask(node, "POST /v1/list", project=project, limit=500)
    facts = page["facts"]
    while page["next"]:
        page = ask(node, "POST /v1/list", project=project, limit=500, cursor=page["next"])
        facts += page["facts"]
    return facts


def read_files(folder: Path) -> dict[Path, bytes]:
    """Read all files of a process that may replace them meanwhile."""
    contents = {}
    for path in folder.rglob("*"):
        try:
            contents[path] = path.read_bytes() if path.is_file() else b""
        except FileNotFoundError:
            continue
    return contents


class Server(LocalNode):
    """A single server that can be killed at a step of `scripted`."""

    @property
    def kill_file(self) -> Path:
        return self.folder.with_suffix(".kill")

    def read_log(self) -> bytes:
        return self._log.read_bytes()

    def _spawn(self, command: Sequence[str], **streams: Any) -> forked.Popen:
        self.folder.mkdir(parents=True, exist_ok=True)
        own = {"HOME": str(self.folder), "CORTEX_EMBEDDER_KIND": "none", "KILL_FILE": str(self.kill_file)}
        environ = {**os.environ, **own, **self.environment}
        return forked.Popen([*SCRIPTED_CORTEX, "--db", self.db, *command], cwd=self.folder, env=environ, **streams)


def start_server(stack: ExitStack, folder: Path, refresh_seconds: float) -> Server:
    server = Server(folder.name, folder, reserve_port(stack), 0, 0)
    server.environment = {"REFRESH_SECONDS": str(refresh_seconds)}
    stack.callback(server.kill, etcd=False)
    server.key = server.run("init")["api_key"]
    server.start()
    server.wait_until_serving()
    return server
