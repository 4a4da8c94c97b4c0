"""Finding a client's program, and running it in an empty folder with limits on time and output."""

import asyncio
import os
import re
import subprocess
import sys
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, NamedTuple

import msgspec

from cortex.base import outgoing
from cortex.base.providers.retries import Cause, ProviderError, ProviderLabel
from cortex.base.system.child_main import write_frame
from cortex.base.system.child_process import kill_process_group, start_process
from cortex.base.system.git_program import list_program_folders, read_neutral_environment
from cortex.base.system.python_command import build_python_command
from cortex.base.system.temporary_folders import make_temporary_folder
from cortex.errors import CortexError, Unavailable
from cortex.sessions.learning.models import failures, supervisor
from cortex.sessions.learning.models.providers import ClientProvider
from cortex.settings.project_detection import find_repository_root, find_user_home, list_worktrees, resolve_path

SYSTEM_PROMPT = "Reply with one JSON object. You have no tools. Keep Unicode escapes unchanged when you quote."
OTHER_MODEL_HINT = "choose another client or a URL with --via"

_POLL_SECONDS = 0.02
# Clients expand `/command`, `@path` and `$skill`. A JSON escape hides the sign from the client, and turns back into the
# sign when the reply is parsed.
_EXPANDED_SIGN = re.compile(r"\A/|(?<![A-Za-z0-9])@|\$")
_DOUBLED_ESCAPE = re.compile(r"(?<!\\)\\(\\u00(?:24|40))")
# These would tie the client to the folder, agent session or editor from which Cortex was started.
_CALLER_VARIABLES = ("PWD", "CLAUDECODE", "CLAUDE_PROJECT_DIR", "CLAUDE_CODE_SSE_PORT", "CODEX_THREAD_ID")


class ClientOutput(NamedTuple):
    exit_code: int
    stdout: bytes
    stderr: bytes

    def parse_events[T](self, kind: type[T]) -> Iterator[T]:
        """Yield the lines of stdout that have this form. Clients and their wrapper scripts print others too."""
        for line in self.stdout.splitlines():
            with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
                yield msgspec.json.decode(line, type=kind)


class ClientModel(ABC):
    """The user's own client without a window. It signs in by itself, so Cortex needs no credentials."""

    recipient: str
    title: str
    command: str
    sign_in_hint: str
    provider_type: type[ClientProvider]

    def __init__(self, project_folder: Path, timeout_seconds: float, model: str | None) -> None:
        roots = _list_project_roots(project_folder)
        folders = [folder for folder in list_program_folders() if _is_outside(Path(folder), roots)]
        self._program = self._find_program(folders, roots)
        self._timeout_seconds = timeout_seconds
        self._environ = {
            name: value for name, value in read_neutral_environment().items() if name not in _CALLER_VARIABLES
        }
        # The program may be a script that looks up its interpreter.
        self._environ["PATH"] = os.pathsep.join(folders)
        self.provider = self.provider_type()
        self.route = msgspec.structs.replace(self.provider.route, model=model)
        self._model_options = [f"--model={model}"] if model else []

    def describe(self) -> str:
        model = "its default model"
        if self.route.model:
            model = f"model {self.route.model}"
        elif self.provider.default_model:
            model += f", now {self.provider.default_model}"
        return f"{self.route.host} through {self.recipient} ({self.route.account}, {model})"

    async def ask(self, prompt: str) -> str:
        prompt = outgoing.screen(prompt, "request")
        attempt = 0
        while True:
            try:
                return await self._ask_once(prompt)
            except ProviderError as error:
                attempt += 1
                pause = failures.RETRIES.choose_pause(error, attempt)
                if pause is None:
                    raise
            await asyncio.sleep(pause)

    async def _ask_once(self, prompt: str) -> str:
        if self.provider_type().route != self.provider.route:
            raise Unavailable(f"the provider or account of {self.title} has changed", "run `cortex learn` again")
        escaped = _EXPANDED_SIGN.sub(lambda sign: f"\\u{ord(sign[0]):04x}", prompt.lstrip())
        try:
            with make_temporary_folder() as scratch:
                async with asyncio.timeout(self._timeout_seconds):
                    reply = await self._request_reply(escaped, scratch)
        except TimeoutError:
            raise failures.make_timeout_error(self.title, self._timeout_seconds) from None
        except OSError as error:
            raise Unavailable(f"cannot run {self.title} ({error.strerror})", OTHER_MODEL_HINT) from None
        return _DOUBLED_ESCAPE.sub(r"\1", failures.require_text(self.title, reply))

    @abstractmethod
    async def _request_reply(self, prompt: str, scratch: Path) -> str | None:
        """Run the client once. `scratch` is a private folder for its configuration files."""

    def _find_program(self, folders: list[str], roots: list[Path]) -> Path:
        suffixes = (".exe", ".cmd") if sys.platform == "win32" else ("",)
        for path in (Path(folder, self.command + suffix) for folder in folders for suffix in suffixes):
            if os.access(path, os.X_OK) and path.is_file() and _is_outside(path, roots):
                return path
        message = f"cannot find `{self.command}` on PATH outside this project"
        raise Unavailable(message, f"install {self.title}, or {OTHER_MODEL_HINT}")

    async def _run(self, arguments: Sequence[str], scratch: Path, prompt: str = "", **variables: str) -> ClientOutput:
        folder = tempfile.mkdtemp(dir=scratch)
        command = build_python_command("-m", supervisor.__name__, folder, str(self._program), *arguments)
        options = {"cwd": Path(__file__).parents[4], "env": self._environ | variables, "stdin": subprocess.PIPE}
        # These files have no name, so a killed run leaves no text behind.
        with (
            tempfile.TemporaryFile(dir=scratch) as stdout,
            tempfile.TemporaryFile(dir=scratch) as stderr,
            start_process(command, stdout=stdout, stderr=stderr, **options) as process,
        ):
            assert process.stdin is not None
            try:
                await asyncio.to_thread(write_frame, process.stdin, prompt.encode(errors="replace"))
                while process.poll() is None:
                    await asyncio.sleep(_POLL_SECONDS)
                    self._check_size(stdout, stderr)
            finally:
                kill_process_group(process.pid)
            self._check_size(stdout, stderr)
            if process.returncode == supervisor.CANNOT_START:
                raise Unavailable(f"cannot start {self._program}", self._advise_check())
            stdout.seek(0)
            stderr.seek(0)
            return ClientOutput(process.returncode, stdout.read(), stderr.read())

    def _check_size(self, *files: IO[bytes]) -> None:
        if sum(os.fstat(file.fileno()).st_size for file in files) > failures.OUTPUT_BYTES_MAX:
            raise failures.make_output_error(self.title)

    def _advise_check(self) -> str:
        if self.route.model:
            return f"check that {self.title} offers {self.route.model}, which learn.model names, or {OTHER_MODEL_HINT}"
        return f"check that `{self.command}` answers a prompt in a terminal, or {OTHER_MODEL_HINT}"

    def _make_error(self, output: ClientOutput, cause: Cause | None = None) -> CortexError:
        hint = self._advise_check()
        if cause is None:
            return Unavailable(f"{self.title} ended without a reply (exit code {output.exit_code})", hint)
        hints: dict[Cause, str] = {
            "bad_key": f"if you are not signed in, {self.sign_in_hint}",
            "unreachable": "check the network, then try again",
            "unknown": hint,
        }
        return ProviderLabel(f"the provider of {self.title}", hints).make_error(cause)

    def _make_tools_error(self) -> Unavailable:
        message = f"cannot turn off the tools and hooks of {self.title} in its installed version and configuration"
        return Unavailable(message, f"update {self.title} and Cortex, or {OTHER_MODEL_HINT}")


def _list_project_roots(folder: Path) -> list[Path]:
    """Return the project's worktrees. The home folder is no project, and clients are often installed in it."""
    folder = resolve_path(folder)
    home = resolve_path(find_user_home() or Path(folder.anchor))
    root = find_repository_root(folder, home=home) or folder
    return [tree for tree in (root, *list_worktrees(root)) if not home.is_relative_to(tree)]


def _is_outside(path: Path, roots: list[Path]) -> bool:
    """Check every folder on the way, since a link may lead into the project or out of it."""
    return not any(resolve_path(step).is_relative_to(root) for step in (path, *path.parents) for root in roots)
