"""Comparison of the vote ledger with outside evidence: agents' receipts and witnesses' last checkpoints.

The caller must read the evidence first, and the log afterwards. A log only grows, so any entry that the evidence covers
and the log lacks has been lost.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from cortex.base.system import files
from cortex.db.connect import Tx
from cortex.errors import Corrupt, CortexError, NotFound, Unavailable
from cortex.ledger import merkle, proof
from cortex.ledger.findings import PASSING, UNFORESEEN, Findings, report_unexpected_errors
from cortex.trust.votes import checkpoint_signing, events
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import Genesis, LogRestored
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.log import Log
from cortex.trust.votes.receipts import receipt_file
from cortex.trust.votes.receipts.receipt import AgentReceipt, verify
from cortex.trust.witnesses.client import WitnessNote, compare_note

# Matches receipt files, including copies and those set aside. Hidden copies are skipped, because other programs create
# them. An agent's own name may still start with a dot.
_RECEIPT_FILE = re.compile(r".+\.receipts(?:\.before-[0-9]+)?|[^.].*\.receipts.*")
# Matches the temporary file that `files` writes while it replaces a receipt file.
_UNFINISHED_FILE = re.compile(rf"\.((.+\.receipts)(?:\.before-[0-9]+)?){re.escape(files.UNFINISHED)}[a-z0-9_]{{8}}")


@dataclass(frozen=True, slots=True)
class HeldReceipt:
    """A receipt and the file that it is in."""

    path: Path
    receipt: AgentReceipt


class ReceiptPlace(NamedTuple):
    """The position that receipts claim for a ballot: the ballot's key, the entry index and the leaf hash."""

    ballot: str
    idx: int
    hashed: bytes


@dataclass(slots=True)
class ReceiptClaim:
    """The vote that the receipts expect at one position, and whether the log proved or only promised it."""

    vote: str
    proved: bool = False
    promised: bool = False


@dataclass(slots=True)
class SuspectReceipts:
    """The receipts in one file that may not match the log. `last` maps each ballot key to its last receipt."""

    path: Path
    claims: dict[ReceiptPlace, ReceiptClaim] = field(default_factory=dict)
    last: dict[str, AgentReceipt] = field(default_factory=dict)


@dataclass(slots=True)
class ReceiptsChecked:
    """Receipt counts: those `compared`, those of other logs (`others`), and those `ahead` of this log.

    If `wanted` is true, `unfit` collects the receipts that do not match the log, by file and ballot key.
    """

    wanted: bool = False
    compared: int = 0
    others: int = 0
    ahead: int = 0
    unfit: dict[Path, dict[str, AgentReceipt]] = field(default_factory=dict)


def list_local_files(home: Path, origin: str) -> list[Path]:
    """Return this log's receipt files on this machine.

    Raises Unavailable if their folder cannot be read. A glob would silently return nothing in that case.
    """
    try:
        return [path for path in _list_agent_folder(home, origin) if path.name.endswith(".receipts")]
    except Corrupt:
        return []  # the origin is invalid, which the integrity pass reports


def _list_agent_folder(home: Path, origin: str) -> list[Path]:
    folder = home / "agents" / agent_keys.get_log_folder(origin)
    if files.stat_or_none(folder) is None:
        return []
    try:
        return sorted(folder.iterdir())
    except OSError as error:
        raise Unavailable(f"cannot read {folder}: {error.strerror}", "make it readable for its owner") from None


def drop_reasons(home: Path, origin: str, *facts: str) -> list[str]:
    """Remove the reasons of votes on these facts from all local receipt files. Return a message for each failure."""
    failures: list[str] = []
    done: set[Path] = set()
    try:
        # Repeat to catch receipts that were set aside meanwhile. New temporary files are safe to ignore, because they
        # are written from files that are already cleaned.
        while new := [
            path
            for path in _list_agent_folder(home, origin)
            if path not in done and (not done or _RECEIPT_FILE.fullmatch(path.name))
        ]:
            done.update(new)
            failures += [failure for path in new if (failure := _drop_reasons_from_file(path, facts)) is not None]
    except CortexError as error:
        failures.append(f"receipts may still contain reasons of votes on the fact: {error.message}")
    return failures


def _drop_reasons_from_file(path: Path, facts: tuple[str, ...]) -> str | None:
    """Remove the reasons of votes on these facts from one file. Return a message on failure, or None.

    A temporary file left by a killed process is deleted. If a process is still writing it, wait for that first.
    """
    unfinished = _UNFINISHED_FILE.fullmatch(path.name)
    try:
        if _RECEIPT_FILE.fullmatch(path.name):
            receipt_file.drop_reasons(path, *facts)
        elif unfinished is not None:
            receipt_file.remove_leftover(path, [path.with_name(name) for name in unfinished.groups()])
    except NotFound:
        pass  # the file was just set aside or removed
    except CortexError as error:
        return f"{path} may still contain reasons of votes on the fact: {error.message}"
    return None


def read_latest_receipts(paths: Iterable[Path]) -> list[HeldReceipt]:
    return [HeldReceipt(path, receipt) for path in paths for receipt in receipt_file.read_ballots(path).values()]


class OutsideEvidence:
    """Compares the log with receipts and witnesses' notes, and reports mismatches as findings.

    `own` lists the local receipt files. In those, a promise beyond the end of the log means that an entry was lost.
    This node has the complete log and promises only entries that exist.
    """

    def __init__(self, findings: Findings, own: set[Path], checked: ReceiptsChecked) -> None:
        self._findings = findings
        self._own = own
        self._checked = checked

    def compare_notes(self, tx: Tx, log: Log, notes: Iterable[WitnessNote]) -> None:
        """Compare notes with the log. Read the notes before opening `tx`."""
        comparison = _SnapshotComparison(tx, log, self._findings, self._own, self._checked)
        for note in notes:
            compare_note(logs.open_log(tx), log.size, note, self._findings, comparison.explain_loss)

    def flag_suspects(self, tx: Tx, log: Log, receipts: Iterable[AgentReceipt]) -> list[bool]:
        """Flag each receipt that belongs to this log but whose entry is missing.

        That is not yet a finding. A later receipt may give the ballot another index, or the log may never have promised
        this entry.
        """
        comparison = _SnapshotComparison(tx, log, self._findings, self._own, self._checked)
        return [comparison.is_suspect(receipt) for receipt in receipts]

    def collect_claims(self, tx: Tx, log: Log, receipts: Iterable[AgentReceipt], suspects: SuspectReceipts) -> None:
        """Add receipts to the suspects' claims. A receipt can strengthen the claim for a position, never weaken it."""
        comparison = _SnapshotComparison(tx, log, self._findings, self._own, self._checked)
        for receipt in receipts:
            with report_unexpected_errors(self._findings, "the receipts", origin=log.origin):
                comparison.add_claim(receipt, suspects.claims)
            if self._checked.wanted:
                suspects.last[receipt.key] = receipt

    def compare_claims(self, tx: Tx, log: Log, suspects: SuspectReceipts, places: Iterable[ReceiptPlace]) -> None:
        """Compare the claims for `places` with the log. Read the receipts before opening `tx`."""
        comparison = _SnapshotComparison(tx, log, self._findings, self._own, self._checked)
        for place in places:
            with report_unexpected_errors(self._findings, "the receipts", origin=log.origin):
                comparison.compare_claim(suspects, place)


class _SnapshotComparison:
    def __init__(self, tx: Tx, log: Log, findings: Findings, own: set[Path], checked: ReceiptsChecked) -> None:
        self._tx = tx
        self._log = log
        self._findings = findings
        self._own = own
        self.checked = checked
        self._vkeys: list[str] | None = None
        self._restore_points: list[RestorePoint] | None = None

    def is_suspect(self, receipt: AgentReceipt) -> bool:
        if receipt.ballot.get("log") != self._log.origin:
            self.checked.others += 1
            return False
        self.checked.compared += 1
        exists = receipt.idx < self._log.size
        return not exists or self._read_leaf_hash(receipt.idx) != merkle.hash_leaf(receipt.leaf.encode())

    def add_claim(self, receipt: AgentReceipt, claims: dict[ReceiptPlace, ReceiptClaim]) -> None:
        place = ReceiptPlace(receipt.key, receipt.idx, merkle.hash_leaf(receipt.leaf.encode()))
        claim = claims.setdefault(place, ReceiptClaim(receipt.id))
        claim.proved = claim.proved or self._has_valid_proof(receipt, place.hashed)
        claim.promised = claim.promised or (not claim.proved and self._has_valid_promise(receipt, place.hashed))

    def compare_claim(self, suspects: SuspectReceipts, place: ReceiptPlace) -> None:
        claim = suspects.claims[place]
        if place.idx < self._log.size:
            if self._read_leaf_hash(place.idx) != place.hashed:
                broken = claim.promised and not claim.proved
                code = "PROMISE_BROKEN" if broken else "RECEIPT_MISSING"
                self._report_mismatch(code, suspects, place, "a different entry is at its index")
        elif claim.proved:
            self._report_mismatch("RECEIPT_MISSING", suspects, place, f"the log has only {self._log.size} entries")
        elif claim.promised and suspects.path in self._own:
            self._report_mismatch("PROMISE_BROKEN", suspects, place, f"the log has only {self._log.size} entries")
        else:
            self.checked.ahead += 1

    def _read_leaf_hash(self, idx: int) -> bytes | None:
        try:
            return merkle.hash_leaf(logs.read_leaf_bytes(self._tx, self._log.origin, idx))
        except PASSING:
            raise
        except UNFORESEEN:
            return None  # the integrity pass reports the damaged leaf

    def _has_valid_promise(self, receipt: AgentReceipt, hashed: bytes) -> bool:
        if receipt.promise is None:
            return False
        try:
            signed = verify(receipt.promise, self._list_vkeys(), self._log.origin)
        except CortexError:
            return False
        return (signed.idx, signed.leaf_hash) == (receipt.idx, hashed)

    def _has_valid_proof(self, receipt: AgentReceipt, hashed: bytes) -> bool:
        if receipt.proof is None:
            return False
        try:
            idx, _ = proof.verify(receipt.proof, hashed, self._list_vkeys(), origin=self._log.origin)
        except CortexError:
            return False
        return idx == receipt.idx

    def _list_vkeys(self) -> list[str]:
        if self._vkeys is None:
            self._vkeys = list_signing_vkeys(self._tx, self._log)
        return self._vkeys

    def _report_mismatch(self, code: str, suspects: SuspectReceipts, place: ReceiptPlace, problem: str) -> None:
        if self.checked.wanted:
            self.checked.unfit.setdefault(suspects.path, {})[place.ballot] = suspects.last[place.ballot]
        subject = f"the vote {suspects.claims[place].vote[:64]}, which has a receipt in {suspects.path.name}"
        self._fail(code, f"{subject}: {problem}{self.explain_loss(place.idx)}", place.idx)

    def explain_loss(self, entry: int) -> str:
        """Return a message suffix if a recorded restore explains the lost entry."""
        if self._restore_points is None:
            self._restore_points = list_restore_points(self._tx, self._log)
        description = next((point.told for point in reversed(self._restore_points) if point.entry <= entry), None)
        if description is None:
            return ""
        return (
            f"; {description}, so run `cortex vote-ledger resubmit` to recover the votes that agents have receipts for"
        )

    def _fail(self, code: str, message: str, entry: int | None = None) -> None:
        self._findings.add(code, message, origin=self._log.origin, entry=entry)


@dataclass(frozen=True, slots=True)
class RestorePoint:
    """An entry at which the log resumed after a restore or a node key change. `told` describes it."""

    entry: int
    told: str


def list_restore_points(tx: Tx, log: Log) -> list[RestorePoint]:
    points = []
    previous_vkey = ""
    for event in _iter_vkey_events(tx):
        if isinstance(event, LogRestored):
            same = event.vkey == previous_vkey
            how = "was restored from a backup" if same else "was restored from a backup, or given another node key,"
            points.append(RestorePoint(event.size, f"the log {how} at entry {event.size}"))
        previous_vkey = event.vkey
    if checkpoint_signing.read_checkpoint_state(tx).restored:
        description = (
            f"the log was restored from a backup at entry {log.size} and is waiting for `cortex vote-ledger init`"
        )
        points.append(RestorePoint(log.size, description))
    return points


def list_signing_vkeys(tx: Tx, log: Log) -> list[str]:
    return list(dict.fromkeys([log.vkey, *(event.vkey for event in _iter_vkey_events(tx))]))


def _iter_vkey_events(tx: Tx) -> Iterator[Genesis | LogRestored]:
    # Read bytes, because invalid UTF-8 in a text column would abort the query.
    rows: Any = tx.execute(
        "SELECT kind, CAST(event AS BLOB) FROM vote_ledger WHERE kind IN ('genesis', 'restored') ORDER BY id"
    )
    for kind, event in rows:
        try:
            decoded = events.decode(kind, event or b"")
        except PASSING:
            raise
        except UNFORESEEN:
            continue  # the integrity pass reports the damaged leaf
        assert isinstance(decoded, Genesis | LogRestored), "the query selects only these kinds"
        yield decoded
