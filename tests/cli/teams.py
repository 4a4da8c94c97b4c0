"""Teammates, each with a home and a clone of one bare repository."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from tests.cli.argv import drive

import forked
from hook_timeouts import PATIENT_CORTEX

FOLDER = ".cortex/team"


def run_git(folder: Path, *words: str, **variables: str) -> str:
    identity = ("-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false")
    command = ["git", "-C", str(folder), *identity, *words]
    done = subprocess.run(command, capture_output=True, encoding="utf-8", check=False, env=os.environ | variables)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


@dataclass
class Teammate:
    home: Path
    clone: Path
    variables: dict[str, str] = field(default_factory=dict)

    @contextmanager
    def at_work(self) -> Iterator[None]:
        with pytest.MonkeyPatch.context() as patch:
            patch.delenv("CORTEX_PROJECT")
            for name, value in {"HOME": str(self.home), "USERPROFILE": str(self.home), **self.variables}.items():
                patch.setenv(name, value)
            patch.chdir(self.clone)
            yield

    def run(self, *words: str, code: int = 0) -> str:
        with self.at_work():
            result, out, err = drive(list(words))
        assert result == code, (out + err).decode()
        return (out + err).decode()

    def ask(self, *words: str) -> Any:
        with self.at_work():
            result, out, err = drive([*words, "--json"])
        assert result == 0, (out + err).decode()
        return json.loads(out)

    def git(self, *words: str, **variables: str) -> str:
        return run_git(self.clone, *words, **variables)

    def store(self, text: str, *options: str) -> str:
        return self.ask("store", text, *options)["id"]

    def share(self, fact_id: str) -> Path:
        return self.clone / self.ask("share", fact_id)["files"][0]["path"]

    def write(self, name: str, content: str | bytes) -> Path:
        path = self.clone / FOLDER / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return path

    def edit(self, old: str, new: str) -> None:
        (path,) = (path for path in self.list_files() if old.encode() in path.read_bytes())
        path.write_bytes(path.read_bytes().replace(old.encode(), new.encode()))

    def list_files(self) -> list[Path]:
        return sorted((self.clone / FOLDER).rglob("*.md"))

    def commit(self) -> None:
        self.git("add", "-A")
        self.git("commit", "--allow-empty", "-m", "Change the team memory")

    def push(self) -> None:
        self.commit()
        self.git("push", "origin", "HEAD")

    def pull(self) -> None:
        self.git("pull", "--no-rebase", "--no-edit", "origin", "main")

    def revert(self) -> None:
        self.git("revert", "--no-edit", "HEAD")
        self.git("push", "origin", "HEAD")

    def list_facts(self) -> list[dict[str, Any]]:
        """Return the current facts. The search updates them first."""
        self.ask("search", "anything")
        return self.ask("list", "--limit", "200")["facts"]

    def list_texts(self) -> list[str]:
        return sorted(fact["content"] for fact in self.list_facts())

    def start_session(self, session: str, **variables: str) -> dict[str, Any]:
        """Run the real start hook, and return its reply."""
        event = {"session_id": session, "cwd": str(self.clone), "hook_event_name": "SessionStart", "source": "startup"}
        event["transcript_path"] = str(self.home / "transcript.jsonl")
        with self.at_work():
            command = [*PATIENT_CORTEX, "hook", "claude-code", "SessionStart"]
            env = os.environ | variables
            done = forked.run(command, input=json.dumps(event).encode(), capture_output=True, check=True, env=env)
        return json.loads(done.stdout or "{}")


class Team:
    def __init__(self, folder: Path, branch: str = "main", *, is_empty: bool = False) -> None:
        self.folder = folder
        self.branch = branch
        self.remote = folder / "acme" / "shop.git"
        run_git(folder, "init", "--bare", "-b", branch, str(self.remote))
        run_git(self.remote, "config", "uploadpack.allowFilter", "true")
        if not is_empty:
            self.join("founder", follow=False).push()

    def join(self, name: str, *options: str, follow: bool = True, **variables: str) -> Teammate:
        mate = Teammate(self.folder / name, self.folder / name / "shop", variables)
        run_git(
            self.folder,
            "-c",
            f"init.defaultBranch={self.branch}",
            "clone",
            *options,
            self.remote.as_uri(),
            str(mate.clone),
        )
        if follow:
            mate.run("share", "--follow")
        return mate
