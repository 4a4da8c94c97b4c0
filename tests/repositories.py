"""Git repositories for tests of code memory, each with a Cortex home of its own."""

import asyncio
import dataclasses
import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Self

from msgspec import Struct

import forked
from cortex import settings
from cortex.app import App, create_context_without_database
from cortex.code.ops.running import run_job
from cortex.code.worker.launch import stop_workers
from cortex.dispatch.catalog import BY_REQUEST
from cortex.ops.operation import Request

_GIT = ("git", "-c", "user.name=Tester", "-c", "user.email=tester@example.org", "-c", "maintenance.auto=false")


class CodeHome:
    """A home folder and the code memory in it. `options` are settings; jobs run inline unless `code_worker="on"`."""

    def __init__(self, folder: Path, **options: object) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        config = {
            "code_worker": "off",
            "code_idle_seconds": 120,
            "code_deadline_ms": 120_000,
            "agent": "tester",
            **options,
        }
        variables = {f"CORTEX_{name.upper()}": str(value) for name, value in config.items()}
        self.environ = {**os.environ, "HOME": str(folder), "USERPROFILE": str(folder), **variables}
        self.settings = settings.load(environ=self.environ, cwd=folder)
        self.context = create_context_without_database(self.settings, folder)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def ask[R: Struct](self, request: Request[R], **caller: Any) -> R:
        """Run a request or a bare job, and return its result. `caller` overrides fields of the Caller."""
        context = dataclasses.replace(self.context, caller=dataclasses.replace(self.context.caller, **caller))
        return asyncio.run(App(context).call(request) if type(request) in BY_REQUEST else run_job(context, request))

    def close(self) -> None:
        """Close all resources and stop the worker. The next request starts cold, on the same files."""
        while self.context.ending:
            self.context.ending.pop()()
        self.context.code.client = None
        stop_workers(self.settings.code_folder)


class Repository:
    """A worktree, or with `git=False` a plain folder."""

    def __init__(self, root: Path, home: CodeHome, *, git: bool = True) -> None:
        root.mkdir(parents=True, exist_ok=True)
        self.root = root.resolve()
        self.home = home
        if git and not (root / ".git").exists():
            self.git("init", "-q", "-b", "main", "--template=")

    def write(self, files: Mapping[str, str | bytes | None]) -> Self:
        """Write files by their path; None deletes one."""
        for name, content in files.items():
            path = self.root / name
            if content is None:
                path.unlink()
            else:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(content.encode() if isinstance(content, str) else content)
        return self

    def git(self, *words: str) -> str:
        """Run a git command, and return its output."""
        return subprocess.check_output([*_GIT, *words], cwd=self.root, env=self.home.environ, text=True).strip()

    def commit(self, message: str = "Change") -> Self:
        """Commit every file."""
        self.git("add", "-A")
        self.git("commit", "-q", "--allow-empty", "-m", message)
        return self

    def add_worktree(self, name: str, folder: Path | None = None) -> Repository:
        """Add a worktree on a new branch `name`, in `folder` or else next to this one."""
        folder = folder or self.root.parent / name
        self.git("worktree", "add", "-q", "-b", name, str(folder))
        return Repository(folder, self.home)

    def ask[R: Struct](self, request: Request[R], **caller: Any) -> R:
        """Run a request as a caller whose working directory is this folder."""
        return self.home.ask(request, **{"folder": self.root, "project": self.root.name, **caller})

    def run_cli(self, *words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Run `cortex` in a subprocess in this folder."""
        command = [sys.executable, "-P", "-m", "cortex", *words]
        return forked.run(
            command, cwd=self.root, env=self.home.environ, input=stdin, capture_output=True, text=True, check=False
        )
