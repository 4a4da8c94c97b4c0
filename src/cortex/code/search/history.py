"""The recent commits of a tree, searched by their subjects."""

import os
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from cortex.code.answers.inquiry import Inquiry
from cortex.code.index import blob_rows
from cortex.code.index.blob_rows import IndexedCommit
from cortex.code.search.unit_table import measure_rarity, pick_best, saturate_counts
from cortex.code.storage import transaction
from cortex.errors import Unavailable
from cortex.git.program import Git

COMMITS_MAX = 3_000
# A larger commit, such as a reformatting, says little about any one of its files.
COMMIT_FILES_MAX = 30
SIMILAR_COMMITS = 40

_COMMITS_AT_ONCE = 500
_SUBJECT_CHARS_MAX = 300


class CommitMatch(NamedTuple):
    """A commit whose subject resembles a query. `score` is about 1 if it has all of the query's terms."""

    commit: IndexedCommit
    score: float


class CommitHistory:
    """The newest ancestors of one commit. All statistics come from them, so other branches do not affect scores.

    If some cannot be read by `deadline` or at all, `notes` says so.
    """

    def __init__(self, inquiry: Inquiry, git: Git, head: str, deadline: float) -> None:
        self.notes: list[str] = []
        self._db = inquiry.view.db
        oids: list[str] = []
        try:
            # A commit without a parent, such as the oldest in a shallow clone, seems to add every file.
            oids = git.run("rev-list", "--min-parents=1", "--no-merges", f"-{COMMITS_MAX}", head, "--").split()
            self._index_commits(inquiry, git, oids, deadline)
        except Unavailable as error:
            self.notes.append(f"Some commit subjects were not searched: {error}.")
        term_counts = blob_rows.read_term_counts(self._db, oids)
        self._row_ids = np.fromiter(term_counts, np.int32)
        # Commits of other branches map to -1. The last element covers all higher ids.
        self._position_by_id = np.full(self._row_ids.max(initial=0) + 2, -1, np.int32)
        self._position_by_id[self._row_ids] = np.arange(len(self._row_ids))
        lengths = np.fromiter(term_counts.values(), np.float32)
        self._gains = saturate_counts(1, lengths * len(lengths) / max(float(lengths.sum()), 1)) / saturate_counts(1, 1)

    def find_similar(self, weights: Mapping[str, float]) -> list[CommitMatch]:
        """Find the commits whose subjects best match these terms by BM25. Of equal ones, the newest comes first."""
        scores = np.zeros(len(self._row_ids), np.float32)
        score_max = 0.0
        for term, weight in weights.items():
            row_ids = np.fromstring(blob_rows.read_commit_postings(self._db, term), np.int32, sep=",")
            positions = self._position_by_id.take(row_ids, mode="clip")
            positions = positions[positions >= 0]
            if len(positions) or weight >= 1:
                value = weight * measure_rarity(len(positions), len(scores))
                scores[positions] += value
                score_max += value
        scores *= self._gains / (score_max or 1)
        best = pick_best(scores, SIMILAR_COMMITS)
        commits = blob_rows.read_commits(self._db, self._row_ids[best].tolist())
        return list(map(CommitMatch, commits, scores[best].tolist(), strict=False))

    def _index_commits(self, inquiry: Inquiry, git: Git, oids: Sequence[str], deadline: float) -> None:
        missing = blob_rows.select_missing(self._db, oids)
        for start in range(0, len(missing), _COMMITS_AT_ONCE):
            inquiry.check_cancelled()
            if time.monotonic() > deadline:
                self.notes.append("Some commit subjects are not indexed yet. The next search continues with them.")
                return
            commits = _read_commits(git, missing[start : start + _COMMITS_AT_ONCE])
            with transaction(self._db) as tx:
                blob_rows.insert_commits(tx, commits)


def _read_commits(git: Git, oids: Sequence[str]) -> list[IndexedCommit]:
    """Read subjects and changed paths. This needs no file content, so it also works in a clone without blobs."""
    commits: list[IndexedCommit] = []
    fields = _stream_fields(git, oids)
    for field in fields:
        if field.lstrip("\n").startswith(":"):  # the modes and blobs of a change, followed by its path
            path = next(fields, "")
            if len(commits[-1].paths) <= COMMIT_FILES_MAX:
                commits[-1].paths.append(path)
        else:
            oid, _, subject = os.fsencode(field).decode(errors="replace").partition(" ")
            commits.append(IndexedCommit(oid, subject[:_SUBJECT_CHARS_MAX], []))
    return [commit._replace(paths=[]) if len(commit.paths) > COMMIT_FILES_MAX else commit for commit in commits]


def _stream_fields(git: Git, oids: Sequence[str]) -> Iterator[str]:
    options = ("--stdin", "-r", "-z", "--raw", "--always", "--no-renames", "--encoding=UTF-8", "--format=%H %s")
    for part in git.stream("diff-tree", *options, stdin="".join(f"{oid}\n" for oid in oids).encode()):
        yield from filter(None, part.split("\0"))
