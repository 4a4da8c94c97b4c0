"""Fetching a local model from Hugging Face or from a local file.

Hugging Face's own client downloads the model, so its mirror, proxy, cache and certificate settings apply. It runs in a
separate process, which can be stopped at any time. Cortex itself opens no connection. A file is trusted only if its
SHA-256 matches.
"""

import os
import re
import shutil
import signal
import stat
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from msgspec import Struct

from cortex.base import limits
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system import files
from cortex.base.system.child_process import start_process
from cortex.base.system.python_command import build_python_command
from cortex.errors import Corrupt, CortexError, Internal, Invalid, NotFound, Unavailable
from cortex.memory.embed import model_files
from cortex.memory.embed.model_files import LocalModel, PinnedFile

# For a large model, the limit is raised to twice the size of its published weights.
MODEL_DOWNLOAD_BYTES_MAX = 256 << 20
MODEL_LEFTOVER_SECONDS = 2 * limits.MODEL_PULL_SECONDS_MAX
# Limits on the bytes read from the downloader's output, and on the characters shown from its last line.
MODEL_OUTPUT_BYTES_MAX = 1 << 20
MODEL_ERROR_CHARS = 200

# Send a login only to a mirror that requires one. The models are public, and an expired login would be rejected. The
# script reports an error's underlying cause: "connection refused" is more useful than "check your connection".
# Some mirrors and caches have only the main branch. Its files will do if their hashes match.
_FROM_HUB = """
import hashlib, os, shutil, sys
from huggingface_hub import hf_hub_download, try_to_load_from_cache
def is_right(path, digest):
    with open(path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest() == digest
def has_status(error, *statuses):
    return any(getattr(getattr(e, "response", None), "status_code", 0) in statuses for e in (error, error.__cause__))
def fetch(name, revision):
    try:
        hf_hub_download(repository, name, revision=revision, local_dir=folder, token=False)
    except Exception as error:
        if not (os.environ.get("HF_ENDPOINT") and has_status(error, 401, 403)):
            raise
        hf_hub_download(repository, name, revision=revision, local_dir=folder)
def copy_or_fetch(name, digest):
    for revision in (commit, "main"):
        cached = try_to_load_from_cache(repository, name, revision=revision)
        if isinstance(cached, str) and is_right(cached, digest):
            return shutil.copyfile(cached, f"{folder}/{name}")
    try:
        fetch(name, commit)
    except Exception as error:
        if not has_status(error, 403, 404):
            raise
        fetch(name, "main")
repository, commit, folder, *wanted = sys.argv[1:]
try:
    for name, digest in zip(wanted[::2], wanted[1::2]):
        copy_or_fetch(name, digest)
except Exception as error:
    sys.exit(" ".join(str(error.__cause__ or error).split()))
"""
_HUB_VARIABLES = {"HF_HUB_DISABLE_TELEMETRY": "1", "HF_HUB_DISABLE_PROGRESS_BARS": "1"}
_HUB_TIMEOUT_VARIABLES = ("HF_HUB_ETAG_TIMEOUT", "HF_HUB_DOWNLOAD_TIMEOUT")

_LOGIN = re.compile(r"//[^/@\s]*@")
_WORKPLACE = ".pull-"
_POLL_SECONDS = 0.1


class Source(Struct, frozen=True):
    """A source of the model, and the command that downloads it into a folder."""

    name: str
    command: Callable[[Path], list[str]]


def _make_hub_source(model: LocalModel) -> Source:
    wanted = [part for file in (model.published, model.tokenizer) for part in (file.name, file.sha256)]
    return Source(
        f"{model.repository} on Hugging Face",
        lambda folder: build_python_command("-c", _FROM_HUB, model.repository, model.revision, str(folder), *wanted),
    )


class PullDeadline(Struct, frozen=True):
    """The deadline of a download, and the event that cancels it."""

    ends: float  # on the monotonic clock
    stop: threading.Event


def pull(
    target: Path,
    model: LocalModel = model_files.ENGLISH,
    *,
    given: Path | None = None,
    seconds: float = limits.MODEL_PULL_SECONDS,
    stop: threading.Event | None = None,
    progress: Progress = ignore_progress,
    source: Source | None = None,
) -> str:
    """Install the model in the folder `target` unless an intact copy is there. Return the model's source.

    Raises Unavailable if the network, disk space or time runs out, and Corrupt if the download is wrong. Raises
    NotFound or Invalid if the path `given` is missing or is not a model.
    """
    if given is None and model_files.read_state(target, model) == "whole":
        return "there already"
    source = source or _make_hub_source(model)
    limit = PullDeadline(time.monotonic() + seconds, stop or threading.Event())
    try:
        with _create_work_folder(target.parent) as work:
            if given is not None:
                downloaded, origin = _from_path(given, model), str(given)
            else:
                downloaded, origin = _fetch(source, model, work, limit, progress), source.name
            _install_download(downloaded, work, target, model)
    except OSError as error:
        message = f"cannot write the model to {target} ({error.strerror or error})"
        raise Unavailable(message, "free some disk space, or set embedder.folder to another folder") from None
    return origin


def _fetch(source: Source, model: LocalModel, work: Path, limit: PullDeadline, progress: Progress) -> DownloadedModel:
    folder = work / "fetched"
    folder.mkdir()
    try:
        _run(source, model, folder, limit, progress)
        return _from_folder(folder, model)
    except CortexError as error:
        kind = Corrupt if isinstance(error, Corrupt) else Unavailable
        hint = f"or download the file another way and run `{model.pull_command} --from FILE` (docs/concepts/search.md)"
        raise kind(f"cannot download the model: {error.message}", hint) from None


def _run(source: Source, model: LocalModel, folder: Path, limit: PullDeadline, progress: Progress) -> None:
    """Run the source's command to fill `folder`. Raises Unavailable if it fails."""
    command = source.command(folder)
    output_path = folder / "output.txt"
    environment = _build_environment(folder)
    try:
        with output_path.open("wb") as output:
            process = start_process(command, cwd=folder, env=environment, stdout=output, stderr=output)
    except OSError as error:
        raise Unavailable(f"{source.name}: cannot run {command[0]} ({error.strerror})") from None
    try:
        _watch(process, source, model, folder, limit, progress)
    finally:
        _kill(process)
    if process.returncode != 0:
        raise Unavailable(f"{source.name}: {_read_last_line(output_path) or f'exited with code {process.returncode}'}")


def _build_environment(folder: Path) -> dict[str, str]:
    # Temporary files go into the folder too, so that they are counted and removed.
    environment = {**os.environ, **_HUB_VARIABLES, **dict.fromkeys(("TMPDIR", "TEMP", "TMP"), str(folder))}
    # A huge timeout overflows in the client, and no download outlasts our own limit. A value that is not a positive
    # whole number is dropped, so that the client uses its default.
    for name in _HUB_TIMEOUT_VARIABLES:
        seconds = environment.pop(name, "").strip()
        if seconds.isdecimal():
            environment[name] = str(min(int(seconds), limits.MODEL_PULL_SECONDS_MAX))
    return environment


def _watch(
    process: subprocess.Popen[bytes],
    source: Source,
    model: LocalModel,
    folder: Path,
    limit: PullDeadline,
    progress: Progress,
) -> None:
    max_bytes = max(MODEL_DOWNLOAD_BYTES_MAX, 2 * model.published.bytes)
    while True:
        # The download is about as large as the weights. Cap the size so that progress does not exceed 100%.
        size = _measure_folder(folder)
        total = model.published.bytes
        progress(min(size, total) >> 20, total >> 20, "MiB of the model")
        if size > max_bytes:
            raise Corrupt(f"{source.name}: the download exceeds {max_bytes >> 20} MiB")
        if limit.stop.is_set():
            raise Unavailable(f"{source.name}: cancelled")
        if time.monotonic() >= limit.ends:
            raise Unavailable(f"{source.name}: timed out")
        with suppress(subprocess.TimeoutExpired):
            process.wait(_POLL_SECONDS)
            return


def _kill(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is not None:
        return
    if sys.platform != "win32":
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    else:
        process.kill()
    process.wait()


def _measure_folder(folder: Path) -> int:
    total = 0
    for path, _, names in os.walk(folder):
        for name in names:
            with suppress(OSError):
                total += os.lstat(os.path.join(path, name)).st_size  # noqa: PTH118  # called many times a second
    return total


def _read_last_line(output_path: Path) -> str:
    text = files.read_start(output_path, MODEL_OUTPUT_BYTES_MAX).decode(errors="replace")
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return _LOGIN.sub("//", lines[-1])[:MODEL_ERROR_CHARS] if lines else ""


@contextmanager
def _create_work_folder(folder: Path) -> Iterator[Path]:
    """Yield a temporary folder inside `folder`. First remove any that killed downloads left behind."""
    folder.mkdir(parents=True, exist_ok=True)
    long_ago = time.time() - MODEL_LEFTOVER_SECONDS
    for leftover in folder.glob(f"{_WORKPLACE}*"):
        with suppress(OSError):
            if leftover.stat().st_mtime < long_ago:
                shutil.rmtree(leftover, ignore_errors=True)
    work = Path(tempfile.mkdtemp(prefix=_WORKPLACE, dir=folder))
    try:
        yield work
    finally:
        shutil.rmtree(work, ignore_errors=True)


# Installation of a downloaded model. It is verified and converted, then each file is moved into place atomically.


class DownloadedModel(Struct, frozen=True):
    """Verified files to install from. The weights are either as published or already converted."""

    weights: Path
    tokenizer: Path
    converted: bool


def _from_path(path: Path, model: LocalModel) -> DownloadedModel:
    """Verify a path from the user. It is a weights file next to `tokenizer.json`, or the folder with both."""
    status = files.stat_or_none(path)
    if status is None:
        raise NotFound(f"{path} does not exist", _describe_accepted(model))
    if stat.S_ISDIR(status.st_mode):
        return _from_folder(path, model)
    if not stat.S_ISREG(status.st_mode):
        raise Invalid(f"{path} is not a file", _describe_accepted(model))
    return _verify_files(path, path.with_name(model.tokenizer.name), model, converted=path.name == model.weights.name)


def _from_folder(folder: Path, model: LocalModel) -> DownloadedModel:
    for pinned in (model.weights, model.published):
        if files.stat_or_none(folder / pinned.name) is not None:
            return _verify_files(
                folder / pinned.name, folder / model.tokenizer.name, model, converted=pinned is model.weights
            )
    raise Invalid(f"{folder} contains no model", _describe_accepted(model))


def _install_download(downloaded: DownloadedModel, work: Path, target: Path, model: LocalModel) -> None:
    """Move the model's files into `target` one by one. That is safe, since each file has only one valid content.

    Raises OSError if `target` cannot be written.
    """
    from cortex.memory.embed.quantize import convert  # it loads NumPy

    weights = work / model.weights.name
    if downloaded.converted:
        shutil.copyfile(downloaded.weights, weights)
    elif (digest := convert(downloaded.weights, weights, model)) != model.weights.sha256:
        raise Internal(
            f"converting the model gave an unexpected hash on this machine ({digest})", "report this as a bug in Cortex"
        )
    shutil.copyfile(downloaded.tokenizer, work / model.tokenizer.name)
    shutil.copyfile(model_files.locate_graph(model), work / model.graph.name)
    model_files.check(work, model)
    target.mkdir(parents=True, exist_ok=True)
    for file in model.files:
        _move_into_place(work / file.name, target / file.name, file, model.pull_hint)
    files.sync_folder(target)


def _move_into_place(source: Path, target: Path, pinned: PinnedFile, hint: str) -> None:
    with source.open("rb+") as written:
        os.fsync(written.fileno())
    try:
        source.replace(target)
    except PermissionError:
        # Windows cannot replace a file that another process has open. That is fine if its content is already right.
        model_files.check_file(target, pinned, hint)


def _describe_accepted(model: LocalModel) -> str:
    weights = f"{model.published.name} of {model.name}"
    return f"pass {weights} with {model.tokenizer.name} next to it, or their folder (docs/concepts/search.md)"


def _verify_files(weights: Path, tokenizer: Path, model: LocalModel, *, converted: bool) -> DownloadedModel:
    model_files.check_file(weights, model.weights if converted else model.published, _describe_accepted(model))
    model_files.check_file(
        tokenizer, model.tokenizer, f"put the matching tokenizer next to the weights; {_describe_accepted(model)}"
    )
    return DownloadedModel(weights, tokenizer, converted)
