"""The probe that compares a batch in a large database with one in a small database."""

from pathlib import Path

from cortex.bench.figures import Task
from cortex.bench.memory import search, store


def test_the_sizes_are_compared_on_copies(tmp_path: Path) -> None:
    for size in (30, 20, 60):
        search.fill(Task(probe="fill", folder=str(tmp_path), quick=True, size=size))
    before = {path: path.read_bytes() for path in tmp_path.glob("*.db")}

    *_, ratio = store.compare_sizes(Task(probe="store growth", folder=str(tmp_path), quick=True))

    assert ratio.name == "add a batch of 100 to 60 against 20 facts"
    assert ratio.target.value == 1.15
    assert {path: path.read_bytes() for path in tmp_path.rglob("*.db")} == before
