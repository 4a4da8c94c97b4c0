"""Embedding a tree's symbols in the process that has the embedder. The worker supplies texts and stores vectors."""

import os
import pickle  # nosec B403
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from msgspec.structs import replace

from cortex.base import channel
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system.daemon.launch import spawn_detached
from cortex.base.system.file_lock import hold_lock, try_lock
from cortex.base.system.python_command import build_python_command
from cortex.code.jobs import JobCaller
from cortex.code.search.jobs import ExchangeVectors, SearchCode, TextBatch
from cortex.code.worker.files import WorkerFiles
from cortex.code.workspaces.locating import locate_folder
from cortex.errors import CortexError, Unavailable
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Vectors

# The number of texts that a search embeds before it responds. This takes about half a second with the local model.
URGENT_TEXTS = 128
BATCH_TEXTS = 128

_INT8_MAX = 127

EmbeddingState = Literal["running", "queued"]

# Each waiting tree has a thread or a process.
EMBEDDING_TREES_MAX = 8
_POLL_SECONDS = 0.25


@dataclass(frozen=True)
class TreeEmbedder:
    """An embedder for one tree. `job` names the tree and the model, and `exchange` sends it to the worker."""

    job: ExchangeVectors
    exchange: Callable[[ExchangeVectors], TextBatch]
    embed: Callable[[Sequence[str]], Iterable[tuple[str, Vectors | CortexError]]]
    refused: dict[int, CortexError] = field(default_factory=dict)

    def embed_urgent(self, search: SearchCode) -> TextBatch:
        """Embed the symbols that a search needs most. If only a few are missing, embed them all."""
        batch = self.exchange(replace(self.job, search=search, limit=URGENT_TEXTS))
        if batch.texts:
            batch = self.exchange(replace(self.job, search=search, vectors=self._embed_batch(batch)))
        return batch

    def embed_all(self, progress: Progress = ignore_progress) -> TextBatch:
        """Embed until only refused texts are missing. Each batch is stored, so an interrupted run resumes."""
        batch = self.exchange(replace(self.job, limit=BATCH_TEXTS))
        while batch.texts and batch.vectors.pending > len(self.refused):
            progress(batch.vectors.embedded, batch.vectors.total, "symbols embedded")
            batch = self.exchange(replace(self.job, limit=BATCH_TEXTS, vectors=self._embed_batch(batch)))
        return batch

    def _embed_batch(self, batch: TextBatch) -> dict[int, bytes]:
        texts = {key: text for key, text in batch.texts.items() if key not in self.refused}
        outcomes = dict(self.embed(list(texts.values())))
        vectors = {}
        for key, text in texts.items():
            outcome = outcomes[text]
            if isinstance(outcome, CortexError):
                self.refused[key] = outcome
            else:
                vectors[key] = quantize_vector(outcome)
        return vectors


def start_embedder_process(settings: Settings, caller: JobCaller, job: ExchangeVectors) -> bool:
    """Start a separate process that embeds the job's tree. Return False if no worker is running."""
    files = WorkerFiles(settings.code_folder)
    if settings.code_worker == "off" or not is_worker_running(files):
        return False
    command = build_python_command("-m", "cortex.code.worker.embedder_process")
    pipe = spawn_detached(files, command, piped=True).stdin
    assert pipe is not None
    with pipe:  # use a pipe: other users can read arguments, and the settings may contain an API key
        pickle.dump((settings, caller, job), pipe)
    return True


def is_worker_running(files: WorkerFiles) -> bool:
    """Check whether a worker accepts connections, without starting one."""
    if (connection := channel.connect(files.address)) is not None:
        connection.close()
    return connection is not None


def quantize_vector(vector: Vectors) -> bytes:
    """Encode a vector as one signed byte for each dimension. Only its direction is preserved."""
    quantized: bytes = (vector * (_INT8_MAX / abs(vector).max())).round().astype("int8").tobytes()
    return quantized


# The queue for background embedding. One tree is embedded at a time, which limits processor and memory use. A thread or
# process locks its tree's ticket file, then waits for the shared lock. The system releases both if it dies.


class EmbeddingTicket:
    """One tree's place in the queue. Its file is empty until the tree's turn comes."""

    def __init__(self, files: WorkerFiles, caller: JobCaller, job: ExchangeVectors) -> None:
        self._files = files
        self._lock = files.folder / "embedding.lock"
        root = caller.folder and locate_folder(Path(caller.folder), []).tree_root
        tree_hash = channel.hash_path(repr((job.workspace, job.tree, root, job.space)))
        self._path = files.folder / f"embedding-{tree_hash}.lock"

    def is_taken(self) -> bool:
        return _is_locked(self._path)

    def is_queue_full(self) -> bool:
        return sum(map(_is_locked, self._files.folder.glob("embedding-*.lock"))) >= EMBEDDING_TREES_MAX

    def must_wait(self) -> bool:
        """Check whether another tree is being embedded. Raises OSError if the folder is not writable."""
        with suppress(FileNotFoundError):
            if self.is_taken() and self._path.stat().st_size:
                return False
        with self._files.open_file(self._lock) as lock, try_lock(lock) as is_free:
            return not is_free

    def run_in_turn(self, embed: Callable[[], object], should_wait: Callable[[], bool]) -> None:
        """Call `embed` once no other tree is being embedded. Do nothing if this tree is already in the queue."""
        with ExitStack() as stack:
            ticket = stack.enter_context(self._files.open_file(self._path))
            try:  # a search that only checks the ticket also locks it for a moment
                stack.enter_context(hold_lock(ticket, self._path, seconds=_POLL_SECONDS))
            except Unavailable:
                return
            os.ftruncate(ticket, 0)
            while should_wait():
                with self._files.open_file(self._lock) as lock, try_lock(lock) as is_ours:
                    if is_ours:
                        os.write(ticket, b"running")
                        embed()
                        break
                time.sleep(_POLL_SECONDS)
        with suppress(OSError):  # Windows cannot delete it while a search checks it
            self._path.unlink()


def _is_locked(path: Path) -> bool:
    try:
        with path.open("r+b") as file, try_lock(file.fileno()) as is_free:
            return not is_free
    except FileNotFoundError:
        return False
