"""The text files that no parser reads, such as most templates. Only search needs them, so it indexes them itself."""

import time

from cortex.base.plurals import format_count
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.answers.inquiry import Inquiry, classify_file
from cortex.code.answers.text_search import is_data_file
from cortex.code.answers.unindexed import is_unindexed_code
from cortex.code.index.blob_data import PLAIN_TEXT, BlobKey
from cortex.code.index.view import IndexedTree
from cortex.code.trees.model import SkippedPath, SkipReason
from cortex.git.model import LINK

TEXT_FILES_MAX = 10_000
STYLE_ENDINGS = (".css", ".scss", ".sass", ".less")


class TextFiles:
    """The row id of each text file of a tree. Files that `previous` has need no lookup."""

    def __init__(self, inquiry: Inquiry, previous: TextFiles | None, deadline: float) -> None:
        view = inquiry.view
        paths = sorted(path for path in view.select_unparsed() if _may_be_text(view, path))
        self.notes: list[str] = []
        if len(paths) > TEXT_FILES_MAX:
            self.notes.append(f"Searched only {TEXT_FILES_MAX:,} of the {len(paths):,} files that are not parsed.")
            paths = sorted(paths, key=lambda path: classify_file(path) != "production")[:TEXT_FILES_MAX]
        oids = {path: view.files[path].blob for path in paths}
        self._indexer = inquiry.workspace.indexer
        self._reason_by_oid: dict[str, SkipReason] = previous._reason_by_oid if previous else {}  # noqa: SLF001
        known = previous.row_by_oid if previous else {}
        # The row id is 0 for a file that turned out to be binary, too large or a secrets file.
        self.row_by_oid: dict[str, int] = {oid: known[oid] for oid in oids.values() if oid in known}
        if missing := self._find_rows(oids):
            self._indexer.add(missing, view.read, lambda *_: inquiry.check_cancelled(), deadline)
            missing = self._find_rows(oids)
        self.is_interrupted = bool(missing) and time.monotonic() > deadline
        if missing:
            reason = "the next search continues indexing" if self.is_interrupted else "the content cannot be read"
            self.notes.append(f"Not searched: {format_count(len(missing), 'text file')}; {reason}.")
        self.row_by_path = {path: row for path, oid in oids.items() if (row := self.row_by_oid.get(oid))}
        self.skipped = [
            SkippedPath(path, self._reason_by_oid[oid]) for path, oid in oids.items() if oid in self._reason_by_oid
        ]

    def _find_rows(self, oids: dict[str, str]) -> dict[BlobKey, str]:
        """Look up the rows that are not known yet. Return the blobs that have none, each with a path."""
        missing = {}
        for path, oid in oids.items():
            if oid in self.row_by_oid:
                continue
            key = BlobKey(oid, PLAIN_TEXT)
            if row := self._indexer.find(key):
                self.row_by_oid[oid] = row.id if row.summary.language and not row.summary.skip_reason else 0
                if row.summary.skip_reason not in (None, "binary"):
                    self._reason_by_oid[oid] = row.summary.skip_reason
            else:
                missing[key] = path
        return missing


def _may_be_text(view: IndexedTree, path: str) -> bool:
    has_ending = "." in path.rpartition("/")[2]
    if has_ending and is_data_file(path) and not (path.endswith(STYLE_ENDINGS) or is_unindexed_code(path)):
        return False
    # HTML on one long line, as in an email template, is not parsed.
    return view.language(path) in (None, "html") and view.files[path].mode != LINK and not is_secret_file(path)
