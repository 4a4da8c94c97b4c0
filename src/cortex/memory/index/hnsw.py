"""HNSW graphs over sign bits, stored in sidecar files, for finding candidates without scanning every vector.

There is one memory-mapped file per kind of vector, built with usearch (the `scale` extra) from the in-memory index. A
graph only proposes candidates, which are then scored as usual. Vectors newer than the graph are scanned by their sign
bits. A graph can be deleted at any time, and is deleted whenever a fact is forgotten.

usearch does not validate its input, so a file is opened only if it matches its row in `vector_sidecar`. NumPy and
usearch are imported on first use.
"""

import hashlib
import importlib
import importlib.util
import mmap
import os
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cortex.base.system import files
from cortex.db.connect import Tx, is_writable, query_integer
from cortex.errors import Corrupt, CortexError, Unavailable, advise_extra
from cortex.memory.index import vector_store
from cortex.memory.index.vector_store import PASSAGE

if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray

# Rebuild a graph once over a quarter of the vectors are newer than it. A builder's claim expires after 60 idle seconds.
SIDECAR_NEWER_ONE_IN = 4
SIDECAR_CLAIM_SECONDS = 60

KINDS = (PASSAGE,)
# Up to schema 21, dialogue windows had vectors and a graph. Its file may remain.
_WINDOW_KIND = 2
INSTALL_HINT = advise_extra("scale")

_LIBRARY = "usearch"
# The links per vector, and the candidates considered for those links. These values give the recall of a full scan.
_CONNECTIVITY = 16
_EXPANSION = 128
# Vectors added per step. A step takes a fraction of a second, and a build can be stopped between steps.
_STEP = 2_000
_TOKEN_BYTES = 16


@dataclass(frozen=True)
class GraphExpectation:
    """The database's record of a graph file: its digest, its file identity and the last vector that it includes."""

    kind: int
    last_id: int
    vectors: int
    digest: bytes
    identity: str


@dataclass(frozen=True)
class GraphInput:
    """The input for building a graph: the sign bits of the vectors at one state of the database."""

    kind: int
    embedder: int
    epoch: bytes
    forgotten: int
    ids: NDArray[np.int64]
    signs: NDArray[np.uint64]


def is_installed() -> bool:
    """Check whether usearch is installed, without importing it."""
    return importlib.util.find_spec(_LIBRARY) is not None


def get_graph_path(database: Path, kind: int) -> Path:
    return database.with_name(f"{database.name}.hnsw-{kind}")


def delete(database: Path) -> bool:
    """Delete a database's graph files, including unfinished ones. Return False if any cannot be deleted."""
    names = (name(database, kind) for kind in (*KINDS, _WINDOW_KIND) for name in (get_graph_path, _get_claim_path))
    # Cortex never creates a folder with such a name, so a folder cannot hold data from the database.
    existing = [path for path in names if os.path.lexists(path) and (path.is_symlink() or not path.is_dir())]
    try:
        for path in existing:
            files.remove_file(path)
        if existing:
            files.sync_folder(database.parent)
    except OSError:
        return False
    return True


def read_expected_graph(tx: Tx, kind: int, embedder: int | None) -> GraphExpectation | None:
    row: Any = tx.execute(
        "SELECT s.last_id, s.vectors, s.digest, s.identity FROM vector_sidecar AS s JOIN vector_epoch AS e"
        " ON e.epoch = s.epoch AND e.forgotten = s.forgotten WHERE s.kind = ? AND s.embedder_id = ?",
        (kind, embedder),
    ).fetchone()
    return row and GraphExpectation(kind, *row)


class HnswGraph:
    """An open graph."""

    def __init__(self, expected: GraphExpectation, index: Any, buffer: object) -> None:
        self.entry = expected
        self._index = index
        self._buffer = buffer  # keeps the index's memory alive
        self._lock = threading.Lock()

    def find_closest(self, bits: NDArray[np.uint64], limit: int) -> NDArray[np.int64] | None:
        with self._lock:
            if self._index is None:
                return None
            matches = self._index.search(bits.view("u1"), limit, threads=1)
        ids: NDArray[np.int64] = matches.keys.astype("i8")
        return ids

    def close(self) -> None:
        with self._lock:
            self._index.reset()
            self._index = self._buffer = None


def open_graph(path: Path, expected: GraphExpectation, dimension: int) -> HnswGraph:
    """Open a graph file. Raises Corrupt if it does not match its record, and Unavailable if it is unreadable."""
    try:
        if _read_identity(path) != expected.identity:
            raise Corrupt(f"{path} is not the file that was built for this database", "rebuild it with `cortex embed`")
        data = _map_file(path)
    except FileNotFoundError:
        raise Unavailable(f"{path} does not exist", "rebuild it with `cortex embed`") from None
    except OSError as error:
        raise Unavailable(f"{path} cannot be read ({error.strerror})", "make it readable, or remove it") from None
    if _compute_digest(data) != expected.digest:
        raise Corrupt(f"{path} was changed", "rebuild it with `cortex embed`")
    index = _create_empty_index(dimension)
    try:
        index.view(data)
    except (RuntimeError, ValueError) as error:
        raise Corrupt(f"{path} cannot be used ({error})", "rebuild it with `cortex embed`") from None
    return HnswGraph(expected, index, data)


class Sidecars:
    """The open graphs of one database, by kind of vector. Use this only while holding the vector index's lock.

    A kind gets a graph once it has `min_vectors` vectors. A value of 0 disables graphs.
    """

    def __init__(self, database: Path, min_vectors: int) -> None:
        self._database = database
        self._min_vectors = min_vectors if is_writable(database) and is_installed() else 0
        self._open: dict[int, HnswGraph] = {}
        self._refused: dict[int, GraphExpectation] = {}
        # The reason why a file is not used, by kind.
        self.told: dict[int, str] = {}

    def get(self, kind: int) -> HnswGraph | None:
        return self._open.get(kind)

    def refresh(self, tx: Tx, embedder: int | None, dimension: int, counts: dict[int, int]) -> None:
        for kind in KINDS:
            wanted = read_expected_graph(tx, kind, embedder) if self._has_enough_vectors(counts.get(kind, 0)) else None
            graph = self._open.get(kind)
            if graph is not None and graph.entry == wanted:
                continue
            if graph is not None:
                self._open.pop(kind).close()
            if wanted is not None and wanted != self._refused.get(kind):
                self._try_open(wanted, dimension)

    def is_build_due(self, kind: int, count: int, newer: int) -> bool:
        """Check whether to build a graph. Of the `count` vectors, `newer` are not in the current graph."""
        return self._has_enough_vectors(count) and (kind not in self._open or newer * SIDECAR_NEWER_ONE_IN > count)

    def close(self) -> None:
        for kind in list(self._open):
            self._open.pop(kind).close()

    def _has_enough_vectors(self, count: int) -> bool:
        return 0 < self._min_vectors <= count

    def _try_open(self, wanted: GraphExpectation, dimension: int) -> None:
        try:
            self._open[wanted.kind] = open_graph(get_graph_path(self._database, wanted.kind), wanted, dimension)
            self.told.pop(wanted.kind, None)
        except CortexError as error:
            # Search falls back to scanning sign bits. `cortex doctor` also reports the problem.
            self._refused[wanted.kind] = wanted
            self.told[wanted.kind] = error.message


class GraphBuild:
    """A graph under construction. Call `step` until it returns False, then `save` and `publish`. Always call `end`.

    A claim file next to the database shows that the build is in progress. Another process may delete that file if it
    forgets a fact or finds the claim expired. The build is then abandoned.
    """

    def __init__(self, database: Path, source: GraphInput) -> None:
        self.source = source
        self.done = 0
        self._database = database
        self._path = _get_claim_path(database, source.kind)
        self._token = os.urandom(_TOKEN_BYTES)
        self._identity: str | None = None
        self._digest = b""
        self._index = _create_empty_index(64 * source.signs.shape[1])
        # A cancelled step may still be running when `end` is called.
        self._lock = threading.Lock()
        self._claimed = _claim_file(self._path, self._token)

    @property
    def holds_claim(self) -> bool:
        try:
            if self._identity is not None:
                return _read_identity(self._path) == self._identity
            return self._claimed and files.read_start(self._path, _TOKEN_BYTES) == self._token
        except OSError:
            return False

    def step(self) -> bool:
        """Add the next batch of vectors. Return False if none are left or the claim was lost."""
        end = min(self.done + _STEP, len(self.source.ids))
        with self._lock:
            if self.done == end or not self.holds_claim:
                return False
            self._index.add(self.source.ids[self.done : end], self.source.signs[self.done : end].view("u1"), threads=1)
        self.done = end
        try:
            os.utime(self._path)
        except FileNotFoundError:
            return False
        return True

    def save(self) -> bool:
        """Write the graph into the claim file. Return False if it is incomplete or the claim was lost.

        Raises Unavailable if the file cannot be written.
        """
        try:
            with self._lock:
                if self.done < len(self.source.ids) or not self.holds_claim:
                    return False
                self._index.save(self._path)
            self._path.chmod(0o600)  # saving creates a new file if the claim was just deleted
            with self._path.open("rb+") as written:
                os.fsync(written.fileno())
            self._digest = _compute_digest(_map_file(self._path))
            self._identity = _read_identity(self._path)
        except FileNotFoundError:
            return False
        except (OSError, RuntimeError) as error:
            self._path.unlink(missing_ok=True)
            raise Unavailable(f"{self._path} cannot be written ({error})", "free space on its disk") from None
        return True

    def publish(self, tx: Tx) -> bool:
        """Rename the graph into place and record it. Return False if its input has been invalidated.

        Call this in a write transaction, so that no fact can be forgotten between the check and the rename.
        """
        source = self.source
        state = tx.execute("SELECT epoch, forgotten FROM vector_epoch").fetchone()
        if state != (source.epoch, source.forgotten) or self._identity is None or not self.holds_claim:
            return False
        path = get_graph_path(self._database, source.kind)
        try:
            files.move_file(self._path, path)
            identity = _read_identity(path)
        except OSError as error:
            raise Unavailable(
                f"{path} cannot be written ({error.strerror})", "check what else exists at that path"
            ) from None
        self._claimed = False
        last = int(source.ids[-1])
        tx.execute(
            "INSERT OR REPLACE INTO vector_sidecar VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
            (source.kind, source.embedder, *state, last, len(source.ids), self._digest, identity),
        )
        return True

    def end(self) -> None:
        """Free the index. Delete the claim file unless the graph was published."""
        with self._lock:
            if self._claimed and self.holds_claim:
                self._path.unlink(missing_ok=True)
            self._claimed = False
            self._index.reset()


def describe_problems(tx: Tx, database: Path, min_vectors: int) -> tuple[bool, str]:
    """Return whether the database's graph files are healthy, and a description of their state."""
    if not min_vectors:
        return True, "disabled (vectors.sidecar_from is 0)"
    row: Any = tx.execute("SELECT id, dimension FROM embedder").fetchone()
    statuses: list[tuple[bool, str]] = []
    for kind in KINDS:
        count = query_integer(tx, "SELECT count(*) FROM vector WHERE kind = ?", (kind,))
        if count >= min_vectors:
            statuses.append(
                _describe_graph(
                    tx, get_graph_path(database, kind), read_expected_graph(tx, kind, row and row[0]), count, row[1]
                )
            )
    if not statuses:
        return True, f"not needed below {min_vectors} vectors"
    return all(ok for ok, _ in statuses), "; ".join(one for _, one in statuses)


def _describe_graph(
    tx: Tx, path: Path, expected: GraphExpectation | None, count: int, dimension: int
) -> tuple[bool, str]:
    if not is_installed():
        return True, f"usearch would speed up searching {count} vectors: {INSTALL_HINT}"
    try:
        if expected is None:
            _create_empty_index(dimension)
            return True, f"{path.name} has not been built yet"
        open_graph(path, expected, dimension).close()
    except CortexError as error:
        return False, error.message
    return True, f"{path.name} covers {expected.vectors} of {count} vectors"


def _get_claim_path(database: Path, kind: int) -> Path:
    return database.with_name(f"{database.name}.hnsw-{kind}.building")


def _claim_file(path: Path, token: bytes) -> bool:
    """Create the claim file. Return False if another process holds the claim."""
    try:
        if os.path.lexists(path) and time.time() - path.lstat().st_mtime > SIDECAR_CLAIM_SECONDS:
            path.unlink(missing_ok=True)  # the process that held the claim has died
        with os.fdopen(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600), "wb") as file:
            file.write(token)
    except FileExistsError:
        return False
    except OSError as error:
        raise Unavailable(f"{path} cannot be written ({error.strerror})", "make its folder writable") from None
    return True


def _read_identity(path: Path) -> str:
    """Return a fingerprint that changes if the file is modified, copied or replaced."""
    status = path.lstat()
    return f"{status.st_ino} {status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"


def _map_file(path: Path) -> mmap.mmap | bytes:
    """Memory-map a file. On Windows, read it instead, because a mapped file cannot be deleted there."""
    with path.open("rb") as file:
        return file.read() if os.name == "nt" else mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)


def _compute_digest(data: mmap.mmap | bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=16).digest()


def _create_empty_index(dimension: int) -> Any:
    """Create an index with the dimension rounded up to 64-bit words. Raises Unavailable if usearch is broken."""
    try:
        # Load onnxruntime first. Both bundle parts of the C++ runtime, and the opposite order crashes the process.
        if importlib.util.find_spec("onnxruntime") is not None:
            import cortex.memory.embed.local  # noqa: F401

        library = importlib.import_module("usearch.index")
    except (ImportError, OSError) as error:
        raise Unavailable(f"usearch cannot be imported ({error})", INSTALL_HINT) from None
    return library.Index(
        ndim=64 * vector_store.count_sign_words(dimension),
        metric="hamming",
        dtype="b1",
        connectivity=_CONNECTIVITY,
        expansion_add=_EXPANSION,
        enable_key_lookups=False,
    )
