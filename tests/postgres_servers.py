"""Real PostgreSQL servers with pgvector on loopback, for tests."""

import os
import shutil
import socket
import subprocess
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from suites import needs

INSTALLATION = (Path(__file__).parents[1] / ".venv" / "postgres").resolve()
PASSWORD = "tr0ub4dor-pg"
SIGNING_KEY = "a-signing-key-that-only-tests-use"
WAIT_SECONDS = 120

needs_postgres = needs("PostgreSQL", (INSTALLATION / "ready").exists(), "make postgres")


def find_free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def run_sql(url: str, query: str, *parameters: object) -> list[tuple]:
    import psycopg  # `make test` does not install it

    with psycopg.connect(url, autocommit=True) as connection:
        cursor = connection.execute(query, parameters or None)
        return cursor.fetchall() if cursor.description else []


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, "the awaited event did not happen"
        time.sleep(0.05)


def wait_for_sessions(url: str, condition: str, count: int = 1) -> None:
    """Wait until at least `count` sessions in the database meet a condition on `pg_stat_activity`."""
    query = f"SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND {condition}"
    wait_until(lambda: len(run_sql(url, query)) >= count)


def copy_installation(folder: Path) -> None:
    """Copy PostgreSQL to a folder with a shorter path, and replace the path that micromamba wrote into its programs."""
    unneeded = shutil.ignore_patterns("include", "terminfo", "man", "doc", "*.a")
    shutil.copytree(INSTALLATION, folder, symlinks=True, ignore=unneeded, dirs_exist_ok=True)
    old_path = bytes(INSTALLATION)
    new_path = bytes(folder).rjust(len(old_path), b"/")
    assert len(new_path) == len(old_path)
    for name in ("initdb", "postgres"):
        program = folder / "bin" / name
        program.write_bytes(program.read_bytes().replace(old_path, new_path))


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
            if not all(parent.stat().st_mode & 0o001 for parent in self._programs.parents):
                copy_installation(folder)
                self._programs = folder / "bin"
            subprocess.run(["chown", "-R", self.user, folder], check=True)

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

    def start_as_standby(self, primary: PostgresServer) -> None:
        """Copy `primary`, and make its commits wait for this server."""
        url = primary.make_url()
        self.run("pg_basebackup", "-d", url, "-D", self.data, "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
        self.start()
        run_sql(url, "ALTER SYSTEM SET synchronous_standby_names = '*'")
        run_sql(url, "SELECT pg_reload_conf()")
        wait_until(lambda: run_sql(url, "SELECT pid FROM pg_stat_replication WHERE sync_state = 'sync'"))

    def follow(self, primary: PostgresServer) -> None:
        """Start a former primary as the standby of its successor, and wait until it has caught up."""
        url = primary.make_url()
        (self.data / "postgresql.auto.conf").write_text(f"primary_conninfo = '{url}'\n")
        (self.data / "standby.signal").touch()
        self.start()
        wait_until(lambda: run_sql(url, "SELECT pid FROM pg_stat_replication WHERE replay_lsn = pg_current_wal_lsn()"))

    def stop(self, mode: str = "immediate") -> None:
        if (self.data / "postmaster.pid").exists():
            self.run("pg_ctl", "stop", "-D", self.data, "-m", mode)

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
    with tempfile.TemporaryDirectory(prefix="pg-", dir="/tmp") as folder:
        server = PostgresServer(Path(folder))
        try:
            yield server
        finally:
            server.stop()


@contextmanager
def run_pgbouncer(url: str, folder: Path) -> Iterator[str]:
    """Yield the URL of a pooler in transaction mode, which resets a connection after each transaction."""
    target = urlsplit(url)
    port = find_free_port()
    (folder / "users").write_text(f'"{target.username}" "{target.password}"\n')
    (folder / "pgbouncer.ini").write_text(
        f"[databases]\n* = host=127.0.0.1 port={target.port}\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
        "auth_type = scram-sha-256\nauth_file = users\n"
        "pool_mode = transaction\ndefault_pool_size = 2\nserver_round_robin = 1\nserver_reset_query_always = 1\n"
    )
    folder.chmod(0o755)
    options = ["--user=nobody"] if os.geteuid() == 0 else []
    with subprocess.Popen(["pgbouncer", *options, "pgbouncer.ini"], cwd=folder) as pooler:

        def is_listening() -> bool:
            assert pooler.poll() is None, "PgBouncer has exited"
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        try:
            wait_until(is_listening)
            yield url.replace(f":{target.port}/", f":{port}/")
        finally:
            pooler.kill()
