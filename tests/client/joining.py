"""People with a home folder and a clone each, who have yet to connect to their team's server."""

import json
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from tests.cli.argv import drive
from tests.sync.hub.sites import Site

SHOP = "acme/shop"
RULES = (
    "# Rules\n\n## Runtime\n\nEvery service runs on Node 22.\n\n## Review\n\nTwo people review each migration script.\n"
)


class Joiner:
    """A person whose clone has RULES in its published AGENTS.md. All clones have the same commit."""

    def __init__(self, home: Path, server: Site, patch: pytest.MonkeyPatch) -> None:
        self.home = home
        self.clone = home / "shop"
        self.server = server
        self.key = server.make_key(name=home.name)
        self._patch = patch
        self.clone.mkdir(parents=True)
        self.git("init", "-q", "-b", "main")
        self.git("remote", "add", "origin", f"git@git.invalid:{SHOP}.git")
        self.publish(RULES)
        self.git("symbolic-ref", "refs/remotes/origin/HEAD", "refs/remotes/origin/main")

    def git(self, *words: str) -> None:
        identity = ("-c", "user.name=Ana", "-c", "user.email=ana@example.org")
        subprocess.run(["git", *identity, *words], cwd=self.clone, check=True)

    def publish(self, rules: str) -> None:
        (self.clone / "AGENTS.md").write_text(rules)
        self.git("add", "AGENTS.md")
        self.git("commit", "-qm", "Write the rules")
        self.git("update-ref", "refs/remotes/origin/main", "HEAD")

    def enter(self) -> None:
        self._patch.setenv("HOME", str(self.home))
        self._patch.setenv("USERPROFILE", str(self.home))
        self._patch.chdir(self.clone)

    def run(self, *words: object, typed: bytes = b"") -> tuple[int, str]:
        self.enter()
        code, out, err = drive(list(map(str, words)), typed)
        return code, (out + err).decode()

    def ask(self, *words: object, code: int = 0) -> dict:
        self.enter()
        actual, out, err = drive([*map(str, words), "--json"])
        assert actual == code, (out + err).decode()
        return json.loads(out)

    def store(self, *words: object) -> str:
        return self.ask("store", *words)["id"]

    def connect(self, *words: object, code: int = 0) -> dict:
        return self.ask("connect", self.server.url, "--key", self.key, "--yes", *words, code=code)

    def texts(self, *words: object) -> list[str]:
        return sorted(fact["content"] for fact in self.ask("list", *words)["facts"])

    def find(self, text: str) -> dict:
        (fact,) = (fact for fact in self.ask("list")["facts"] if text in fact["content"])
        return fact


def find_files(folder: Path, text: str) -> list[str]:
    return [path.name for path in folder.rglob("*") if path.is_file() and text.encode() in path.read_bytes()]


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.setenv("GIT_AUTHOR_DATE", "2025-01-01T00:00:00Z")
    monkeypatch.setenv("GIT_COMMITTER_DATE", "2025-01-01T00:00:00Z")
    with closing(Site(tmp_path / "server", "node", project=SHOP).serve()) as site:
        yield site


@pytest.fixture
def ana(tmp_path, server, monkeypatch):
    return Joiner(tmp_path / "ana", server, monkeypatch)


@pytest.fixture
def bo(tmp_path, server, monkeypatch):
    return Joiner(tmp_path / "bo", server, monkeypatch)
