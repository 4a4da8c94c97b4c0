"""Checks the vote ledger's checkpoints. Each is checked when the integrity pass reaches its size."""

from collections.abc import Callable
from typing import Any

from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.ledger import checkpoint
from cortex.ledger.findings import Findings

_Row = tuple[Any, ...]


class CheckpointChecker:
    """Checks the checkpoints beyond `start` leaves, and any other expected roots.

    The pass stops at the size that `get_next_size` returns and calls `check_size`. `vkey_at` returns the signing key
    for any size that the pass has reached.
    """

    def __init__(
        self, tx: Tx, origin: str, start: int, findings: Findings, vkey_at: Callable[[int], str | None]
    ) -> None:
        self._tx = tx
        self._origin = origin
        self._findings = findings
        self._vkey_at = vkey_at
        self._size = start
        self._expected: dict[int, tuple[str, bytes]] = {}
        covered: Any = tx.execute(
            "SELECT id, tree_size, created_at FROM vote_checkpoints WHERE tree_size BETWEEN 1 AND ?"
            " ORDER BY id DESC LIMIT 1",
            (start,),
        ).fetchone()
        self.seen: int = covered[0] if covered else 0
        self._last_size: int = covered[1] if covered else 0
        self._last_at: str | None = covered[2] if covered else None
        # A full pass reads every row, including any that an attacker numbered below 1.
        where = f"WHERE id > {self.seen:d}" if start else ""
        self._rows: Any = tx.execute(
            f"SELECT id, tree_size, tree_root, note, created_at FROM vote_checkpoints {where} ORDER BY id"
        )
        self._row = self._read_next_row()

    def expect(self, size: int, source: str, root: bytes) -> None:
        """Expect a root at a size. `source` names where the root came from, for the finding."""
        self._expected[size] = (source, root)

    def get_next_size(self) -> int | None:
        sizes = list(self._expected) if self._row is None else [*self._expected, self._row[1]]
        return min(sizes, default=None)

    def check_size(self, size: int, root: bytes, ts: str) -> None:
        self._size = size
        source, expected = self._expected.pop(size, ("", root))
        if root != expected:
            self._report_rewrite(source, size)
        while self._row is not None and self._row[1] == size:
            number, _, _, _, created_at = self._row
            signed_root = self._verify_row(self._row)
            if signed_root is not None and signed_root != root:
                self._report_rewrite(f"checkpoint {number}", size)
            elif signed_root is not None and created_at != ts:
                self._add(
                    "CHECKPOINT_SEQ",
                    f"checkpoint {number} ends at the time {ts}, but its row records {created_at}",
                    size,
                )
            self._row = self._read_next_row()

    def end(self, size: int) -> None:
        """Report any checkpoints beyond the log's `size` leaves. Then check the node's checkpoint state row."""
        while self._row is not None:
            number, covers = self._row[:2]
            self._verify_row(self._row)
            self._add("TRUNCATED", f"checkpoint {number} covers {covers} entries, but the log has only {size}")
            self._row = self._read_next_row()
        row: Any = self._tx.execute("SELECT checkpoints, sealed_size, sealed_at FROM vote_seal").fetchone()
        # There is no row before the first checkpoint.
        if (row or (0, 0, None)) != (self.seen, self._last_size, self._last_at):
            message = f"found {self.seen} checkpoints up to size {self._last_size}, but the state row records {row}"
            self._add("CHECKPOINT_SEQ", message)

    def _read_next_row(self) -> _Row | None:
        """Return the next checkpoint that the pass has not reached yet, reporting any that are out of order."""
        for row in self._rows:
            number, size, _, _, created_at = row
            self.seen += 1
            if number != self.seen or size <= self._last_size:
                self._add("CHECKPOINT_SEQ", f"checkpoint {number} of {size} entries is out of order", size)
            self._last_size = size
            self._last_at = created_at
            if size > self._size:
                return tuple(row)
            self._verify_row(row)
        return None

    def _verify_row(self, row: _Row) -> bytes | None:
        number, size, root, note, _ = row
        vkey = self._vkey_at(size)
        if vkey is None:
            self._add("CHECKPOINT_SIG", f"the log has no signing key at the size of checkpoint {number}", size)
            return None
        try:
            signed = checkpoint.verify(note, [vkey])
        except CortexError as error:
            self._add("CHECKPOINT_SIG", f"checkpoint {number}: {error.message}", size)
            return None
        if (signed.origin, signed.size, signed.root) != (self._origin, size, root):
            self._add("CHECKPOINT_SIG", f"checkpoint {number} does not match its database row", size)
            return None
        return signed.root

    def _report_rewrite(self, source: str, size: int) -> None:
        self._add("HISTORY_REWRITTEN", f"the entries do not match the root of {source}", size)

    def _add(self, code: str, what: str, entry: int | None = None) -> None:
        self._findings.add(code, what, origin=self._origin, entry=entry)
