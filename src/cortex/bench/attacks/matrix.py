"""The attack matrix: every attack at every level, with the findings for each kind of saved evidence."""

import shutil
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path
from types import MappingProxyType

import msgspec

from cortex.base.progress import Progress, ignore_progress
from cortex.bench import figures
from cortex.bench.attacks import fixture, on_entries, on_history, on_tables, verifiers
from cortex.bench.attacks.attacker import Attack, Attacker
from cortex.bench.attacks.fixture import BuiltLedger
from cortex.bench.attacks.verifiers import AttackFindings
from cortex.bench.figures import AttackRow, Figure, Task

ATTACKS: tuple[Attack, ...] = (*on_entries.ATTACKS, *on_history.ATTACKS, *on_tables.ATTACKS)
BY_NAME = MappingProxyType({attack.name: attack for attack in ATTACKS})

# Enough extra facts for their votes to complete a batch.
CROWD_FACTS = 130


def locate_table_file(folder: Path) -> Path:
    return folder / "attacks.json"


def probe(task: Task) -> list[Figure]:
    """Run all attacks. A quick run does only the first attack, at its highest level."""
    chosen = [(ATTACKS[0], ATTACKS[0].levels[-1])] if task.quick else _list_all_runs()
    results = list(run_attacks(task.path / "attacks", 0, ignore_progress, chosen))
    locate_table_file(task.path).write_bytes(msgspec.json.encode(results))
    return [
        figures.make_figure("attacks on a votes ledger, each at every level", "attacks", [len(chosen)]),
        figures.make_figure(
            "attacks that nobody finds", "attacks", [len(find_undetected(results))], figures.at_most(0)
        ),
    ]


def _list_all_runs() -> list[tuple[Attack, str]]:
    return [(attack, level) for attack in ATTACKS for level in attack.levels]


def find_undetected(results: Iterable[AttackRow]) -> set[tuple[str, str]]:
    """Return the (attack, level) pairs that no verifier detects, except changes that a server is allowed to make."""
    detected: dict[tuple[str, str], bool] = {}
    for row in results:
        findings = {*row.owner, *row.facts, *(row.outsider or ())} - {verifiers.UNCHECKED}
        detected[row.attack, row.level] = detected.get((row.attack, row.level), False) or bool(findings)
    return {key for key, findings in detected.items() if not findings and not BY_NAME[key[0]].allowed}


def run_attacks(
    folder: Path, seed: int, progress: Progress, runs: Sequence[tuple[Attack, str]] = ()
) -> Iterator[AttackRow]:
    """Run attacks in `folder` and yield their rows. `runs` selects (attack, level) pairs; the default is all."""
    runs = runs or _list_all_runs()
    small = crowded = fixture.build(folder / "small", seed=seed)
    if any(attack.crowded for attack, _ in runs):
        crowded = fixture.build(folder / "crowded", seed=seed, crowd_facts=CROWD_FACTS)
    for number, (attack, level) in enumerate(runs):
        place = folder / f"attack-{number}"
        findings = run_attack(attack, level, crowded if attack.crowded else small, place)
        shutil.rmtree(place)
        yield from _make_rows(attack, level, findings)
        progress(number + 1, len(runs), "attacks")


def _make_rows(attack: Attack, level: str, findings: AttackFindings) -> Iterator[AttackRow]:
    for memory, codes in findings.owner.items():
        outsider = findings.outsider.get(memory)
        yield AttackRow(
            row=attack.row,
            attack=attack.name,
            level=level,
            memory=memory,
            owner=sorted(codes),
            facts=sorted(findings.facts),
            outsider=None if outsider is None else sorted(outsider),
        )


def run_attack(
    attack: Attack, level: str, built: BuiltLedger, folder: Path, memories: Collection[str] = verifiers.MEMORIES
) -> AttackFindings:
    at = Attacker(built, folder)
    try:
        attack.run(at)
        at.recompute(level)
        attack.after(at)
    finally:
        at.close()
    return verifiers.report_attack(built, at.path, at.receipts, attack.bundle, memories)
