"""Run `cortex serve` in a subprocess."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import cortex
import forked
from cortex.admin.database_file import InitNode


@dataclass(frozen=True)
class Node:
    """A running server: its URL, an API key with every scope, its database, and its process id."""

    url: str
    key: str
    db: Path
    process: int


@contextmanager
def run_server(folder: Path, *options: str, fresh: bool = False, **variables: str) -> Iterator[Node]:
    """Run a server for the duration of the block, with a new home inside `folder`. It is a fork unless `fresh`."""
    home = folder / "node"
    home.mkdir()
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("CORTEX_")}
    defaults = {
        "HOME": str(home),
        "CORTEX_RESIDENT": "off",
        "CORTEX_PROJECT": "here",
        "CORTEX_AGENT": "tester",
        "CORTEX_EMBEDDER_KIND": "none",
    }
    db = home / ".cortex" / "cortex.db"
    with cortex.open(db, home=db.parent, project="here", agent="tester", embedder_kind="none") as memory:
        key = memory.call(InitNode()).api_key
    assert key is not None
    with forked.Popen(
        [sys.executable, "-m", "cortex", "serve", *([] if "--port" in options else ["--port", "0"]), *options],
        env={**inherited, **defaults, **variables},
        cwd=home,
        stdout=subprocess.PIPE,
        fresh=fresh,
    ) as process:
        assert process.stdout is not None
        try:
            yield Node(process.stdout.readline().decode().strip(), key, db, process.pid)
        finally:
            process.terminate()
            assert process.wait(60) in {0, -signal.SIGTERM}
