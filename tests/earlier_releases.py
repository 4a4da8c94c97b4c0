"""The sources of earlier releases, for tests that run them in a subprocess."""

import io
import re
import subprocess
import sys
import tarfile
import tempfile
import venv
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from cortex.db import migrate
from suites import describe_missing

ROOT = Path(__file__).parents[1]
# All tests and runs share these folders, because compiling a release takes longer than most of its tests.
RELEASES = ROOT / ".venv" / "releases"
# The commit of each version, as the changelog's last table lists them.
COMMITS = dict(re.findall(r"(?m)^\| ([\d.]+) \| `(\w+)` \|", (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")))
assert len(COMMITS) >= 6, "the table of releases in CHANGELOG.md has changed its format"
LAST_VERSION, LAST_RELEASE = next(iter(COMMITS.items()))


def use_release(commit: str) -> dict[str, str]:
    """Return the variables with which Python runs this commit. Skip the test if the clone lacks it."""
    sources = RELEASES / commit
    if not sources.exists():
        _unpack_sources(commit, sources)
    return {"PYTHONPATH": str(sources), "PYTHONDONTWRITEBYTECODE": ""}


def install_release(commit: str) -> Path:
    """Return a Python like this one, with the dependencies of a commit. Only with those can it run its local model."""
    environment = RELEASES / f"{commit}-{sys.implementation.cache_tag}"
    python = environment / "bin" / "python"
    if not (environment / "ready").exists():
        venv.create(environment, clear=True, symlinks=True)
        for name in ("pyproject.toml", "constraints.txt"):  # the oldest releases have no lock file
            shown = subprocess.run(["git", "show", f"{commit}:{name}"], cwd=ROOT, capture_output=True, check=False)
            (environment / name).write_bytes(shown.stdout)
        command = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--compile-bytecode", "--python", python]
        requirements = ["--requirements", "pyproject.toml", "--constraints", "constraints.txt"]
        subprocess.run([*command, *requirements], cwd=environment, check=True)
        (environment / "ready").touch()
    return python


def read_files(commit: str, *paths: str) -> dict[str, bytes]:
    """Return a commit's files at or below these paths, by their names."""
    with tarfile.open(fileobj=io.BytesIO(_archive(commit, *paths))) as archive:
        return {member.name: archive.extractfile(member).read() for member in archive if member.isfile()}


def read_manual(commit: str) -> dict[str, str]:
    return {
        name: text.decode() for name, text in read_files(commit, "README.md", "docs").items() if name.endswith(".md")
    }


def _archive(commit: str, *paths: str) -> bytes:
    archive = subprocess.run(["git", "archive", commit, *paths], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(describe_missing(f"the commit {commit}", "git fetch --unshallow"))
    return archive.stdout


def _unpack_sources(commit: str, target: Path) -> None:
    archive = _archive(commit, "src")
    RELEASES.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=RELEASES) as folder:
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        try:
            Path(folder, "src").rename(target)
        except OSError:
            if not target.exists():  # otherwise another process was faster
                raise


def return_to_schema_19(home: Path) -> None:
    """Undo the later migrations of the databases in a folder, so that the release 2f9b56ae can open them.

    Of the state records, only the privacy switches stay.
    """
    later = "\n".join(migration.sql for migration in migrate.load_migrations()[19:])
    created = re.findall(
        r"^CREATE (?!TEMP)(?:UNIQUE |VIRTUAL )?(\w+) (?:IF NOT EXISTS main.)?(\w+)", later, re.MULTILINE
    )
    with closing(apsw.Connection(":memory:")) as older:
        migrate.apply(older, migrate.load_migrations()[:19])
        definitions = dict(older.execute("SELECT name, sql FROM sqlite_schema"))
    added = re.findall(r"^ALTER TABLE (\w+) ADD COLUMN (\w+)", later, re.MULTILINE)
    for path in (home / "cortex.db", home / "cortex.db.private"):
        if not path.exists():
            continue
        with closing(apsw.Connection(str(path))) as connection:
            connection.set_busy_timeout(60_000)
            if connection.pragma("user_version") <= 19:
                continue
            with connection:
                connection.execute(f"{definitions['hub_state']}; {definitions['outcome_vector']}")
                for switch in ("keeps_user", "keeps_episodes"):
                    connection.execute(f"INSERT INTO hub_state SELECT '{switch}', '1' FROM node_state WHERE {switch}")
                for kind, name in reversed(created):
                    connection.execute(f"DROP {kind} IF EXISTS {name}")
                    if name in definitions:  # a later migration replaced it
                        connection.execute(definitions[name])
                for table, column in added:
                    if table in definitions:  # a later table is gone with its columns
                        connection.execute(f"ALTER TABLE {table} DROP COLUMN {column}")
                connection.execute("DELETE FROM migration WHERE number > 19; PRAGMA user_version = 19")
