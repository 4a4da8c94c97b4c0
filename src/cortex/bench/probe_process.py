"""The launcher for probes. A probe is a function that takes measurements in a separate worker process."""

import contextlib
import os
import signal
import site
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from types import MappingProxyType

import msgspec

from cortex import settings
from cortex.base.system.python_command import build_python_command
from cortex.bench.figures import Answer, Task

# A probe that measures the resident process turns it on. In other probes it would hide work and outlive them.
NO_RESIDENT = MappingProxyType({"CORTEX_RESIDENT": "off"})
REASON_CHARS = 200

_HOMES = ("HOME", "USERPROFILE", "XDG_CACHE_HOME", "LOCALAPPDATA")
_STDERR_FILE = "complaints"
_DROPPED = ("CORTEX_", "_CORTEX_")
# Probes use their own database but the user's embedder, because no other is available.
_EMBEDDER_PREFIX = "CORTEX_EMBEDDER_"
_ETCD = "CORTEX_ETCD_BIN"


def measure(task: Task, variables: Mapping[str, str] = MappingProxyType({})) -> Answer:
    """Run a probe until it finishes or times out. Its process has exited when this function returns or raises."""
    with start_worker("cortex.bench.worker", task, variables) as process:
        try:
            output, _ = process.communicate(timeout=task.seconds)
        except subprocess.TimeoutExpired:
            return Answer(failed=f"timed out after {task.seconds} s")
    try:
        return msgspec.json.decode(output, type=Answer)
    except msgspec.DecodeError, UnicodeDecodeError:
        return Answer(failed=read_last_error(task))


@contextlib.contextmanager
def start_worker(module: str, task: Task, variables: Mapping[str, str]) -> Iterator[subprocess.Popen[bytes]]:
    """Run `module` with the task as its argument. After the block, kill it and every process that it has started."""
    # Nothing is written to this pipe. Closing it makes the worker exit.
    reading, holding = os.pipe()
    try:
        with (task.path / _STDERR_FILE).open("wb") as errors:
            process = subprocess.Popen(  # noqa: S603 - our own worker
                build_python_command("-m", module, msgspec.json.encode(task).decode()),
                stdin=reading,
                stdout=subprocess.PIPE,
                stderr=errors,
                env={**build_environment(task.path), **variables},
                cwd=task.path,
                # Ctrl-C reaches only this process, which then kills the worker and its children.
                start_new_session=True,
            )
        try:
            yield process
        finally:
            _kill_worker(process)
    finally:
        os.close(reading)
        os.close(holding)


def exit_with_parent() -> None:
    """Wait until the launcher exits, and then end this worker and its children. A worker runs this in a thread."""
    os.read(0, 1)  # Nothing is written to stdin, so this returns only when the parent exits.
    _kill_process_tree(os.getpid())
    os._exit(1)


def read_last_error(task: Task) -> str:
    """Return the last line that the task's worker wrote to stderr."""
    lines = (task.path / _STDERR_FILE).read_text(encoding="utf-8", errors="replace").split("\n")
    last = next((line.strip() for line in reversed(lines) if line.strip()), "the probe exited without a result")
    return last[:REASON_CHARS]


def build_environment(folder: Path) -> dict[str, str]:
    """Return a probe's environment: a home in the temporary folder, no telemetry and no downloads.

    Only the user's settings for the etcd path, the embedder and the model folder are passed on.
    """
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(_DROPPED) or name == _ETCD}
    if inherited.pop("PYTHONDONTWRITEBYTECODE", ""):
        # Cache bytecode anyway, because an installed Cortex does not recompile its modules on every start.
        inherited["PYTHONPYCACHEPREFIX"] = str(folder / "bytecode")
    return (
        inherited
        | read_embedder_variables()
        | {
            **NO_RESIDENT,
            "HOME": str(folder),
            "USERPROFILE": str(folder),
            "TMPDIR": str(folder),
            # With a different HOME, Python would not find packages installed with `pip --user`.
            "PYTHONUSERBASE": site.getuserbase(),
            "ANONYMIZED_TELEMETRY": "False",
            "DO_NOT_TRACK": "1",
            "MEM0_TELEMETRY": "False",
            "MEM0_DIR": str(folder / ".mem0"),
            "HF_HUB_OFFLINE": "1",
        }
    )


def read_embedder_variables() -> dict[str, str]:
    """Return the embedder's environment variables, always including the model folder."""
    variables = {name: value for name, value in os.environ.items() if name.startswith(_EMBEDDER_PREFIX)}
    homes = {name: os.environ[name] for name in _HOMES if name in os.environ}
    # Use a home that does not exist, so that no settings file is read.
    nowhere = {"home": Path(os.devnull) / "cortex"}
    folder = settings.load(flags=nowhere, environ=homes | variables, cwd=Path(os.devnull)).embedder_folder
    return variables | {f"{_EMBEDDER_PREFIX}FOLDER": str(folder)}


def _kill_worker(process: subprocess.Popen[bytes]) -> None:
    _kill_process_tree(process.pid)
    process.kill()
    process.wait()
    assert process.stdout is not None
    process.stdout.close()


def _kill_process_tree(worker_pid: int) -> None:
    with contextlib.suppress(OSError):  # The processes have already exited.
        if sys.platform == "win32":
            command = ["taskkill", "/F", "/T", "/PID", str(worker_pid)]
            subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)  # noqa: S603
        else:
            os.killpg(worker_pid, signal.SIGKILL)
