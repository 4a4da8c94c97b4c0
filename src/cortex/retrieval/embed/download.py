"""Getting a local model: from Hugging Face, or from a file that is given.

The download is left to Hugging Face's own client, run as a process of its own: so the mirror, proxy, cache and
certificates set up for it count here too, it can be ended at any moment, and Cortex itself opens no connection.
Whatever comes is believed for its SHA-256 alone.
"""

import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from msgspec import Struct

from cortex.base import limits
from cortex.base.progress import Progress, silent
from cortex.base.system import files
from cortex.base.system.child_process import start_process
from cortex.base.system.python_command import build_python_command
from cortex.errors import Corrupt, CortexError, Unavailable
from cortex.retrieval.embed import model_files, model_install
from cortex.retrieval.embed.model_files import LocalModel
from cortex.retrieval.embed.model_install import DownloadedModel

# Or twice the published weights, where that is more.
MODEL_DOWNLOAD_BYTES_MAX = 256 << 20
MODEL_LEFTOVER_SECONDS = 2 * limits.MODEL_PULL_SECONDS_MAX
# Of what a program said that was to fetch the model: how much is read, and how much of its last complaint is told.
MODEL_SAID_BYTES_MAX = 1 << 20
MODEL_SAID_CHARS = 200

# The models are public, so no login is sent: an expired one would be refused. Only a mirror that demands one gets it.
# What lies behind an error says more than the error: "connection refused" instead of "check your connection".
_FROM_HUB = """
import hashlib, os, shutil, sys
from huggingface_hub import hf_hub_download, try_to_load_from_cache
def is_right(path, digest):
    with open(path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest() == digest
def fetch(name):
    try:
        hf_hub_download(sys.argv[1], name, local_dir=sys.argv[2], token=False)
    except Exception as error:
        statuses = {getattr(getattr(e, "response", None), "status_code", 0) for e in (error, error.__cause__)}
        if not (os.environ.get("HF_ENDPOINT") and statuses & {401, 403}):
            raise
        hf_hub_download(sys.argv[1], name, local_dir=sys.argv[2])
try:
    for name, digest in zip(sys.argv[3::2], sys.argv[4::2]):
        cached = try_to_load_from_cache(sys.argv[1], name)
        if isinstance(cached, str) and is_right(cached, digest):
            shutil.copyfile(cached, f"{sys.argv[2]}/{name}")
        else:
            fetch(name)
except Exception as error:
    sys.exit(" ".join(str(error.__cause__ or error).split()))
"""
_HUB_VARIABLES = {"HF_HUB_DISABLE_TELEMETRY": "1", "HF_HUB_DISABLE_PROGRESS_BARS": "1"}

_LOGIN = re.compile(r"//[^/@\s]*@")
_WORKPLACE = ".pull-"
_POLL_SECONDS = 0.1


class Source(Struct, frozen=True):
    """A place that has the model, and the command that puts it into a folder."""

    name: str
    command: Callable[[Path], list[str]]


def _hub_source(model: LocalModel) -> Source:
    wanted = [part for file in (model.published, model.tokenizer) for part in (file.name, file.sha256)]
    return Source(
        f"{model.repository} on Hugging Face",
        lambda folder: build_python_command("-c", _FROM_HUB, model.repository, str(folder), *wanted),
    )


class PullDeadline(Struct, frozen=True):
    """How long a pull may take, and how it is called off."""

    ends: float  # of time.monotonic
    stop: threading.Event


def pull(
    target: Path,
    model: LocalModel = model_files.ENGLISH,
    *,
    given: Path | None = None,
    seconds: float = limits.MODEL_PULL_SECONDS,
    stop: threading.Event | None = None,
    progress: Progress = silent,
    source: Source | None = None,
) -> str:
    """Have the model in the folder `target`, and return where it came from. What is there whole is left alone.

    Raises Unavailable where it cannot be had (no network, no space, no time), Corrupt where what came is something
    else, NotFound or Invalid for a `given` that is not there or no model.
    """
    if given is None and model_files.state(target, model) == "whole":
        return "there already"
    source = source or _hub_source(model)
    limit = PullDeadline(time.monotonic() + seconds, stop or threading.Event())
    try:
        with _workplace(target.parent) as work:
            if given is not None:
                found, origin = model_install.from_path(given, model), str(given)
            else:
                found, origin = _fetched(source, model, work, limit, progress), source.name
            model_install.install(found, work, target, model)
    except OSError as error:
        told = f"the model cannot be written to {target} ({error.strerror or error})"
        raise Unavailable(told, "free space there, or set embedder.folder to another folder") from None
    return origin


def _fetched(source: Source, model: LocalModel, work: Path, limit: PullDeadline, progress: Progress) -> DownloadedModel:
    folder = work / "fetched"
    folder.mkdir()
    try:
        _run(source, model, folder, limit, progress)
        return model_install.found_in(folder, model)
    except CortexError as error:
        kind = Corrupt if isinstance(error, Corrupt) else Unavailable
        hint = f"or get the file in another way and give it: `{model.pull_command} --from FILE` (docs/model.md)"
        raise kind(f"the model could not be had: {error.message}", hint) from None


def _run(source: Source, model: LocalModel, folder: Path, limit: PullDeadline, progress: Progress) -> None:
    """Let the source's program fill `folder`. Raises Unavailable where it does not."""
    command = source.command(folder)
    said = folder / "said.txt"
    # What programs write on their way goes where it is counted and removed.
    environment = {**os.environ, **_HUB_VARIABLES, **dict.fromkeys(("TMPDIR", "TEMP", "TMP"), str(folder))}
    try:
        with said.open("wb") as output:
            process = start_process(command, cwd=folder, env=environment, stdout=output, stderr=output)
    except OSError as error:
        raise Unavailable(f"{source.name}: {command[0]} cannot be run ({error.strerror})") from None
    try:
        _watch(process, source, model, folder, limit, progress)
    finally:
        _end(process)
    if process.returncode != 0:
        raise Unavailable(f"{source.name}: {_last_said(said) or f'ended with {process.returncode}'}")


def _watch(
    process: "subprocess.Popen[bytes]",
    source: Source,
    model: LocalModel,
    folder: Path,
    limit: PullDeadline,
    progress: Progress,
) -> None:
    most = max(MODEL_DOWNLOAD_BYTES_MAX, 2 * model.published.bytes)
    while True:
        # A bar wants to be whole at its end; what is fetched is about as large as the weights.
        size, total = _size(folder), model.published.bytes
        progress(min(size, total) >> 20, total >> 20, "MiB of the model")
        if size > most:
            raise Corrupt(f"{source.name}: more than {most >> 20} MiB came")
        if limit.stop.is_set():
            raise Unavailable(f"{source.name}: called off")
        if time.monotonic() >= limit.ends:
            raise Unavailable(f"{source.name}: not done in the time given")
        with suppress(subprocess.TimeoutExpired):
            process.wait(_POLL_SECONDS)
            return


def _end(process: "subprocess.Popen[bytes]") -> None:
    """End what still runs, with what it started."""
    if process.poll() is not None:
        return
    if os.name == "posix":
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    else:
        process.kill()
    process.wait()


def _size(folder: Path) -> int:
    """The bytes in a folder that changes meanwhile."""
    total = 0
    for path, _, names in os.walk(folder):
        for name in names:
            with suppress(OSError):
                total += os.lstat(os.path.join(path, name)).st_size  # noqa: PTH118 - many times a second
    return total


def _last_said(said: Path) -> str:
    """The last complaint of a program, on one line."""
    text = files.read_start(said, MODEL_SAID_BYTES_MAX).decode(errors="replace")
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return _LOGIN.sub("//", lines[-1])[:MODEL_SAID_CHARS] if lines else ""


@contextmanager
def _workplace(folder: Path) -> Iterator[Path]:
    """A folder beside the target, gone afterwards; also those that a killed pull left behind."""
    folder.mkdir(parents=True, exist_ok=True)
    long_ago = time.time() - MODEL_LEFTOVER_SECONDS
    for left in folder.glob(f"{_WORKPLACE}*"):
        with suppress(OSError):
            if left.stat().st_mtime < long_ago:
                shutil.rmtree(left, ignore_errors=True)
    work = Path(tempfile.mkdtemp(prefix=_WORKPLACE, dir=folder))
    try:
        yield work
    finally:
        shutil.rmtree(work, ignore_errors=True)
