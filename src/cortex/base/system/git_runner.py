"""Running git. Cortex starts it only through this module, so that a program in a repository never takes its place."""

import subprocess
from collections.abc import Container, Mapping
from pathlib import Path
from typing import Any

from cortex.base.system import git_program
from cortex.base.system.child_process import start_process
from cortex.errors import Unavailable

GIT_SECONDS_MAX = 120

_REASON_CHARS_MAX = 500


def build_git_command(*arguments: str) -> list[str]:
    """Return a command line that starts with the absolute path of git. Raises Unavailable if git is missing."""
    program = git_program.find_git()
    if program is None:
        raise Unavailable("git is not installed", "install git, or put it on PATH")
    return [program, *arguments]


def start_git(
    folder: Path, *arguments: str, env: Mapping[str, str] | None = None, is_detached: bool = False, **options: Any
) -> subprocess.Popen[bytes]:
    """Start git in a folder, with pipes for its streams unless the `Popen` options say otherwise. Raises Unavailable.

    Ctrl-C does not reach a detached git. Use that for writes, since a killed git leaves its lock files behind.
    """
    command = build_git_command("-C", str(folder), *arguments)
    if env is None:
        env = git_program.read_neutral_environment()
    options = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE) | options
    try:
        if is_detached:
            return start_process(command, env=env, **options)
        return subprocess.Popen(command, env=env, **options)  # noqa: S603 - no shell is involved
    except (OSError, ValueError) as error:
        raise Unavailable(f"cannot run git in {folder}: {error}", "try again") from None


def run_git(
    folder: Path,
    *arguments: str,
    stdin: bytes = b"",
    stdout: int = subprocess.PIPE,
    env: Mapping[str, str] | None = None,
    is_detached: bool = False,
    timeout_seconds: float = GIT_SECONDS_MAX,
    ok_codes: Container[int] | None = (0,),
) -> subprocess.CompletedProcess[bytes]:
    """Run git to its end. Raises Unavailable if it fails. With `ok_codes=None`, the caller checks the exit code."""
    with start_git(folder, *arguments, env=env, is_detached=is_detached, stdout=stdout) as process:
        try:
            output, errors = process.communicate(stdin, timeout_seconds)
        except subprocess.TimeoutExpired:
            raise Unavailable(f"git in {folder} took over {timeout_seconds} s", "check what is blocking git") from None
        finally:
            process.kill()
    if ok_codes is not None and process.returncode not in ok_codes:
        raise Unavailable(
            describe_failure(folder, errors or output or b""), "run `git status` there to see the problem"
        )
    return subprocess.CompletedProcess(process.args, process.returncode, output, errors)


def describe_failure(folder: Path, errors: bytes) -> str:
    """Return an error message with the first line of git's own, without control characters."""
    line = errors.decode(errors="replace").strip().partition("\n")[0]
    reason = "".join(filter(str.isprintable, line[:_REASON_CHARS_MAX]))
    return f"git failed in {folder} ({reason})"
