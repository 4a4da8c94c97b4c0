"""Parsing of blobs that are not indexed yet. Each batch is committed, so an interrupted run can resume."""

import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from typing import NamedTuple

from cortex.base.progress import Progress
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.index import blob_data, blob_rows
from cortex.code.index.blob_data import PLAIN_TEXT, BlobKey, BlobSummary, DerivedBlob, skip_blob
from cortex.code.index.blob_rows import BlobRow
from cortex.code.index.index_file import IndexFile
from cortex.code.index.parsers import LARGE_FILE_BYTES, MEDIUM_FILE_BYTES, PARSERS, PARSERS_MAX
from cortex.code.languages.component_names import name_component
from cortex.code.storage import LockBusy, hold_lock, transaction
from cortex.code.syntax.detection import COMPONENT_LANGUAGES, detect_indexed_language, needs_head
from cortex.code.trees.disk_tree import ChangedMeanwhile
from cortex.errors import NotFound, TooLarge
from cortex.git.blobs import CONTENT_BYTES_MAX
from cortex.git.model import LINK, FileEntry

_COMMIT_SECONDS = 0.25
_QUEUED_FILES_MAX = 128
_QUEUED_BYTES_MAX = 2 << 20
# The minimum number of files for which a second parser process is worth starting.
_PARALLEL_FILES_MIN = 12
_MERGE_FILES_MIN = 500


class _QueuedFile(NamedTuple):
    key: BlobKey
    size: int
    future: Future[DerivedBlob]


def make_key(path: str, entry: FileEntry | None) -> BlobKey | None:
    """Return a file's index key, or None if it cannot be source code or is named like a secrets file."""
    if entry is None or entry.mode == LINK:
        return None
    language = "" if needs_head(path) else detect_indexed_language(path)
    if language is None or is_secret_file(path):
        return None
    return BlobKey(entry.blob, f"{language} {name_component(path)}" if language in COMPONENT_LANGUAGES else language)


class BlobIndexer:
    """Lookup and insertion of blobs in an index database. Files over `source_bytes_max` are not parsed."""

    def __init__(self, file: IndexFile, source_bytes_max: int) -> None:
        self.file = file
        self.source_bytes_max = source_bytes_max
        self.parsed_count = self._merged_at_count = 0
        # Parses that were still running at a deadline. The next run reuses them instead of restarting a slow file.
        self._unfinished: dict[BlobKey, Future[DerivedBlob]] = {}

    def find(self, key: BlobKey) -> BlobRow | None:
        """Find a blob's row, applying the current size limit, which may differ from the limit when it was indexed."""
        row = blob_rows.find_blob(self.file.db, key)
        if row is None or row.summary.language is None:
            return row
        if oversized := self._skip_if_too_large(row.summary.language, row.summary.size):
            return BlobRow(row.id, oversized.summary)
        return None if row.summary.skip_reason == "too_large" else row

    def add(
        self, missing: Mapping[BlobKey, str], read: Callable[[str], bytes], progress: Progress, deadline: float | None
    ) -> None:
        """Index blobs, reading each from its path in `missing`. Skip any that are unreadable or miss the deadline."""
        # The lock only keeps two processes from doing the same work.
        with suppress(LockBusy), hold_lock(self.file.path.with_name("parse.lock"), progress, deadline):
            missing = {key: path for key, path in missing.items() if self.find(key) is None}
            with closing(self._derive_all(missing, read, deadline)) as derived:
                self._store(derived, len(missing), progress)
            if self.parsed_count - self._merged_at_count >= _MERGE_FILES_MIN and not self._unfinished:
                with transaction(self.file.db) as tx:
                    blob_data.merge_segments(tx)
                self._merged_at_count = self.parsed_count
            if len(missing) >= _PARALLEL_FILES_MIN:
                self.file.shrink_log()
            if not self._unfinished:
                PARSERS.shrink()

    def _store(self, derived: Iterable[tuple[BlobKey, DerivedBlob]], total: int, progress: Progress) -> None:
        batch: dict[BlobKey, DerivedBlob] = {}
        due = time.monotonic() + _COMMIT_SECONDS
        for done, (key, blob) in enumerate(derived, 1):
            batch[key] = blob
            if time.monotonic() > due or done == total >= _PARALLEL_FILES_MIN:
                self._commit(batch)
                progress(done, total, "files indexed")
                batch = {}
                due = time.monotonic() + _COMMIT_SECONDS
        self._commit(batch)

    def _commit(self, batch: Mapping[BlobKey, DerivedBlob]) -> None:
        with transaction(self.file.db) as tx:
            if not self.file.is_current():  # another version of Cortex may have rebuilt the index
                raise ChangedMeanwhile("another process rebuilt the index", "try again", retry_after_ms=100)
            for key, blob in batch.items():
                blob_rows.insert_blob(tx, key, blob)
                self.parsed_count += bool(blob.units)

    def _derive_all(
        self, missing: Mapping[BlobKey, str], read: Callable[[str], bytes], deadline: float | None
    ) -> Generator[tuple[BlobKey, DerivedBlob]]:
        queue: deque[_QueuedFile] = deque()
        is_parallel = sum(key.path_language != PLAIN_TEXT for key in missing) >= _PARALLEL_FILES_MIN
        small_files = ThreadPoolExecutor(PARSERS_MAX if is_parallel else 1, "cortex-parse")
        # Larger files are parsed one at a time in a separate queue, so that they do not delay small ones.
        larger_files = ThreadPoolExecutor(1, "cortex-parse") if is_parallel else small_files
        try:
            for key, path, content in _read_large_last(missing, read):
                threads = larger_files if len(content or b"") > MEDIUM_FILE_BYTES else small_files
                future = self._unfinished.pop(key, None) or threads.submit(self._derive, key, path, content)
                queue.append(_QueuedFile(key, len(content or b""), future))
                while len(queue) > _QUEUED_FILES_MAX or sum(file.size for file in queue) > _QUEUED_BYTES_MAX:
                    yield _take_oldest(queue, deadline)
            while queue:
                yield _take_oldest(queue, deadline)
            self._unfinished.clear()
        except TimeoutError:
            self._unfinished = {file.key: file.future for file in queue if not file.future.cancel()}
        finally:
            for threads in (small_files, larger_files):
                threads.shutdown(wait=False, cancel_futures=True)

    def _derive(self, key: BlobKey, path: str, content: bytes | None) -> DerivedBlob:
        language = PLAIN_TEXT if key.path_language == PLAIN_TEXT else detect_indexed_language(path, content or b"")
        size = CONTENT_BYTES_MAX + 1 if content is None else len(content)
        if language is None:
            return DerivedBlob(BlobSummary(None, size))
        return self._skip_if_too_large(language, size) or PARSERS.derive(content or b"", language, name_component(path))

    def _skip_if_too_large(self, language: str, size: int) -> DerivedBlob | None:
        cap = min(self.source_bytes_max, CONTENT_BYTES_MAX)
        return skip_blob(language, size, "too_large", f"over {cap >> 10:,} KB") if size > cap else None


def _read_large_last(
    missing: Mapping[BlobKey, str], read: Callable[[str], bytes]
) -> Iterator[tuple[BlobKey, str, bytes | None]]:
    """Yield files like `_read_all`, but put large ones last. Parsing one stops the other parsers to free memory."""
    large = {}
    for key, path, content in _read_all(missing, read):
        if content and len(content) > LARGE_FILE_BYTES:
            large[key] = path
        else:
            yield key, path, content
    yield from _read_all(large, read)


def _read_all(
    missing: Mapping[BlobKey, str], read: Callable[[str], bytes]
) -> Iterator[tuple[BlobKey, str, bytes | None]]:
    """Yield each readable blob with its path and content. The content is None if it is too large to load."""
    for key, path in missing.items():
        try:
            yield key, path, read(path)
        except TooLarge:
            yield key, path, None
        except ChangedMeanwhile, NotFound:
            continue


def _take_oldest(queue: deque[_QueuedFile], deadline: float | None) -> tuple[BlobKey, DerivedBlob]:
    derived = queue[0].future.result(None if deadline is None else deadline - time.monotonic())
    return queue.popleft().key, derived
