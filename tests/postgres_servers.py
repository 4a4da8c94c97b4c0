"""Real PostgreSQL servers with pgvector on loopback, for tests."""

import os
import shutil
import socket
import subprocess
import tempfile
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from suites import needs

INSTALLATION = Path(__file__).resolve().parents[1] / ".venv" / "postgres"
PASSWORD = "tr0ub4dor-pg"
SIGNING_KEY = "a-signing-key-that-only-tests-use"

needs_postgres = needs("PostgreSQL", (INSTALLATION / "ready").exists())


def find_free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def run_sql(url: str, query: str, *parameters: object) -> list[tuple]:
    import psycopg  # `make test` does not install it

    with psycopg.connect(url, autocommit=True) as connection:
        cursor = connection.execute(query, parameters or None)
        return cursor.fetchall() if cursor.description else []


class PostgresServer:
    """A server in `folder`. It refuses to run as root, so root runs it as `nobody`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.data = folder / "data"
        self.port = find_free_port()
        self.user = None
        self._programs = INSTALLATION / "bin"
        if os.geteuid() == 0:
            self.user = "nobody"
            shutil.chown(folder, self.user)
            if not all(parent.stat().st_mode & 0o001 for parent in self._programs.parents):
                self._programs = shutil.copytree(INSTALLATION, folder / "postgres", symlinks=True) / "bin"

    def run(self, program: str, *arguments: object) -> None:
        command = [self._programs / program, *map(str, arguments)]
        result = subprocess.run(command, user=self.user, cwd=self.folder, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stdout + result.stderr

    def initialize(self) -> None:
        password = self.folder / "password"
        password.write_text(PASSWORD)
        password.chmod(0o644)
        options = ["--auth=scram-sha-256", f"--pwfile={password}", "--encoding=UTF8", "--locale=C", "--no-sync"]
        self.run("initdb", "--username=postgres", *options, self.data)

    def start(self) -> None:
        options = f"-h 127.0.0.1 -p {self.port} -k '' -c fsync=off"
        self.run("pg_ctl", "start", "-D", self.data, "-o", options, "-l", self.folder / "log")

    def stop(self) -> None:
        if (self.data / "postmaster.pid").exists():
            self.run("pg_ctl", "stop", "-D", self.data, "-m", "immediate")

    def make_url(self, database: str = "postgres", user: str = "postgres") -> str:
        return f"postgresql://{user}:{PASSWORD}@127.0.0.1:{self.port}/{database}"

    def create_database(self, *, with_pgvector: bool = True) -> str:
        """Create a database and its owner, who is no superuser. Return the owner's URL."""
        name = f"test_{uuid.uuid4().hex[:12]}"
        run_sql(self.make_url(), f"CREATE ROLE {name} LOGIN PASSWORD '{PASSWORD}'")
        run_sql(self.make_url(), f"CREATE DATABASE {name} OWNER {name}")
        if with_pgvector:
            run_sql(self.make_url(name), "CREATE EXTENSION vector")
        return self.make_url(name, name)


@contextmanager
def make_server() -> Iterator[PostgresServer]:
    """Yield a server that has no data yet, and stop it at the end."""
    # `nobody` cannot enter pytest's temporary folders.
    with tempfile.TemporaryDirectory(prefix="cortex-postgres-", dir="/tmp") as folder:
        server = PostgresServer(Path(folder))
        try:
            yield server
        finally:
            server.stop()
