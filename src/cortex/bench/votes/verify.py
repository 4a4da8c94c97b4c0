"""Benchmarks for full and incremental verification of a vote ledger, and for the cost of appending as it grows."""

import statistics
from contextlib import closing
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from typing import Any

from cortex.base.progress import ignore_progress
from cortex.bench import clock, figures
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Task
from cortex.bench.votes import fixture
from cortex.db import schema_check
from cortex.db.connect import Tx, connect
from cortex.ledger import merkle
from cortex.ledger.findings import Findings
from cortex.ledger.node_key import NodeKey
from cortex.ledger.verified_state import VerifiedVotesLog
from cortex.trust.ops.verification.votes_log import TABLES
from cortex.trust.votes import log as logs
from cortex.trust.votes.verification import entries, key_validity, replay, replay_copy, signatures
from cortex.trust.votes.verification.key_validity import KeyHistory

_MORE = 1_000
_MILLION = 1_000_000
_ROUNDS = 5
_ROUNDS_QUICK = 1
_EXPECTED_CPU_MS = {10_000: 100.0, _MILLION: 6_000.0}
_EXPECTED_SIGNED_CPU_MS = {10_000: 700.0}
_EXPECTED_PEAK_MIB = {_MILLION: 150.0}
_EXPECTED_RATIO = 1.2
# Appended votes are so close in time that no verdict becomes final. Every log then does the same work.
_APPENDED_EVERY = timedelta(milliseconds=1)
_BUSY_MS = 30_000


@dataclass
class _Laps:
    """The CPU milliseconds of each verification pass, per round."""

    integrity: list[float] = field(default_factory=list)
    signatures: list[float] = field(default_factory=list)
    rules: list[float] = field(default_factory=list)

    @property
    def signed(self) -> list[float]:
        """The combined time of the integrity and signature passes."""
        return [one + other for one, other in zip(self.integrity, self.signatures, strict=True)]


def verification(task: Task) -> list[Figure]:
    """Time each verification pass over `task.size` votes, first in full and then incrementally."""
    size = task.size
    path = fixture.locate_votes_db(task.path, task.size)
    rounds = _ROUNDS_QUICK if task.quick else _ROUNDS
    with closing(connect(path, busy_timeout_ms=_BUSY_MS)) as tx:
        first, remembered = _time_integrity_pass(tx, None)
        peak = clock.read_peak_mib()
        floor = _measure_hashing(tx, size, rounds) if size < _MILLION else []
        copy = path.with_name(f"{path.name}.copy")
        full = _time_full_passes(tx, copy, 1 if size >= _MILLION else rounds, first)
        incremental = _time_incremental_passes(tx, copy, rounds, remembered, _load_node_key(path))
        pages = [_time_structure_check(tx) for _ in range(1 if size >= _MILLION else rounds)]
    name = f"{size:,} votes"
    later = f"{name}, {_MORE:,} later, incremental: CPU"
    return [
        figures.make_figure(
            f"integrity of {name}: CPU", "ms", full.integrity, figures.choose_target(_EXPECTED_CPU_MS, size)
        ),
        *floor,
        figures.build_memory_figure(
            f"integrity of {name}: peak memory", [peak], figures.choose_target(_EXPECTED_PEAK_MIB, size)
        ),
        figures.make_figure(
            f"integrity and all signatures of {name}: CPU",
            "ms",
            full.signed,
            figures.choose_target(_EXPECTED_SIGNED_CPU_MS, size),
        ),
        figures.make_figure(f"rules of {name}, replayed: CPU", "ms", full.rules),
        figures.make_figure(f"structure of {name}: CPU", "ms", pages),
        figures.make_figure(f"integrity of {later}", "ms", incremental.integrity),
        figures.make_figure(f"integrity and signatures of {later}", "ms", incremental.signed),
        figures.make_figure(f"rules of {later}", "ms", incremental.rules),
    ]


def _measure_hashing(tx: Tx, size: int, rounds: int) -> list[Figure]:
    """Measure the floor of the integrity pass: hashing encoded leaves, which are all in memory, and their tree."""
    origin = logs.require_log(tx).origin
    rows: Any = tx.execute(f"SELECT {logs.LEAF_COLUMNS} FROM vote_ledger ORDER BY id")
    leaves = [logs.encode_row(row, origin) for row in rows]
    laps = []
    for _ in range(rounds):
        with Lap() as lap:
            merkle.compute_root(map(merkle.hash_leaf, leaves))
        laps.append(lap.cpu_ms)
    return [figures.make_figure(f"hashing alone of {size:,} votes: CPU", "ms", laps)]


def _time_full_passes(tx: Tx, copy: Path, rounds: int, first: float) -> _Laps:
    """Time all passes from the start of the log, leaving the replayed state in `copy`.

    `first` is the time of an integrity pass that has already run.
    """
    laps = _Laps(integrity=[first, *(_time_integrity_pass(tx, None)[0] for _ in range(rounds - 1))])
    for _ in range(rounds):
        laps.signatures.append(_time_signature_pass(tx, 0, KeyHistory()))
        copy.unlink(missing_ok=True)
        laps.rules.append(_time_rules_pass(tx, copy, keep=True))
    return laps


def _time_incremental_passes(tx: Tx, copy: Path, rounds: int, remembered: VerifiedVotesLog, key: NodeKey) -> _Laps:
    """Time all passes over newly added votes. Each round is rolled back, so the log keeps its size."""
    laps = _Laps()
    keys = key_validity.load_keys_at(tx, None, remembered.origin, remembered.size)
    for _ in range(rounds):
        tx.execute("BEGIN IMMEDIATE")
        fixture.append_events(tx, key, fixture.generate_ballots(logs.require_log(tx), _MORE))
        laps.integrity.append(_time_integrity_pass(tx, remembered)[0])
        laps.signatures.append(_time_signature_pass(tx, remembered.size, keys))
        laps.rules.append(_time_rules_pass(tx, copy, keep=False))
        tx.execute("ROLLBACK")
    return laps


def appending(task: Task) -> list[Figure]:
    """Time appending to each log, alternating between them so that background load affects all equally."""
    rounds = _ROUNDS_QUICK if task.quick else _ROUNDS
    paths = {int(path.stem.partition("-")[2]): path for path in task.path.glob("votes-*.db")}
    sizes = sorted(paths)
    laps: dict[int, list[float]] = {size: [] for size in sizes}
    for number in range(rounds + 1):
        for size in sizes:
            cpu_ms = _time_append(paths[size])
            if number:  # The first round only warms the file cache.
                laps[size].append(cpu_ms / _MORE)
    results = [figures.make_figure(f"append to {size:,} votes: CPU per vote", "ms", laps[size]) for size in sizes]
    first = sizes[0]
    last = sizes[-1]
    ratio = statistics.median(laps[last]) / statistics.median(laps[first])
    name = f"append to {last:,} votes: times that of {first:,}"
    return [*results, figures.make_figure(name, "times", [ratio], figures.at_most(_EXPECTED_RATIO))]


def _time_append(path: Path) -> float:
    """Return the CPU milliseconds to append votes in one transaction, which is then rolled back."""
    key = _load_node_key(path)
    with closing(connect(path, busy_timeout_ms=_BUSY_MS)) as tx:
        tx.execute("BEGIN IMMEDIATE")
        signed = list(fixture.generate_ballots(logs.require_log(tx), _MORE + 1, every=_APPENDED_EVERY))
        fixture.append_events(tx, key, signed[:1])  # Warm up the page cache.
        with Lap() as lap:
            fixture.append_events(tx, key, signed[1:])
        tx.execute("ROLLBACK")
    return lap.cpu_ms


def _time_integrity_pass(tx: Tx, remembered: VerifiedVotesLog | None) -> tuple[float, VerifiedVotesLog]:
    """Return the pass's CPU milliseconds, including reading the database, and the new verification state."""
    findings = Findings()
    with Lap() as lap, tx:
        _, later = entries.check(
            tx,
            logs.require_log(tx),
            findings,
            remembered=remembered,
            incremental=remembered is not None,
            progress=ignore_progress,
        )
    assert not findings.list, f"the benchmark's log must verify, but found {findings.list[:1]}"
    return lap.cpu_ms, later


def _time_structure_check(tx: Tx) -> float:
    with Lap() as lap, tx:
        damage = list(schema_check.find_damage(tx, TABLES))
    assert not damage, f"the benchmark's tables must match their indexes, but found {damage[:1]}"
    return lap.cpu_ms


def _time_signature_pass(tx: Tx, start: int, keys: KeyHistory) -> float:
    findings = Findings()
    with Lap() as lap, tx:
        signatures.check(tx, logs.require_log(tx).origin, findings, start=start, keys=keys, progress=ignore_progress)
    assert not findings.list, f"the benchmark's signatures must be valid, but found {findings.list[:1]}"
    return lap.cpu_ms


def _time_rules_pass(tx: Tx, copy: Path, *, keep: bool) -> float:
    """Return the CPU milliseconds of the policy pass, which resumes from `copy` if it exists."""
    findings = Findings()
    resume = copy.exists()
    with Lap() as lap, tx:
        log = logs.require_log(tx)
        with replay_copy.open_copy(copy, tx, log.origin, log.size, log.root, resume=resume) as replayed:
            assert replayed.resumed == resume, "an existing copy must be resumed"
            replay.check(tx, log.origin, findings, replayed, size=log.size, void=set(), progress=ignore_progress)
            if keep:
                replayed.keep()
    assert not findings.list, f"the benchmark's votes must follow the rules, but found {findings.list[:1]}"
    return lap.cpu_ms


def _load_node_key(path: Path) -> NodeKey:
    return NodeKey(path.with_name(f"{path.name}.key"))
