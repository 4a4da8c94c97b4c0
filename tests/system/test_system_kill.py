"""After kill -9 at any moment, acknowledged writes persist, other writes are atomic, and the ledger verifies."""

import asyncio
import json
import os
import random
from pathlib import Path

import apsw
import pytest
from writing_child import IMPORT_LINES, application, write_until_killed

from child_process import Child
from cortex.documents.imports.import_files import ImportFiles
from cortex.trust.ops.ledger.ledger import VerifyLedger
from sampling import examples

pytestmark = pytest.mark.skipif(os.name == "nt", reason="needs kill -9")

LIVES_PER_FILE = 25
SEED = 20_260_301


class Promises:
    """What the lives so far were told, and what the one that was killed had not been told yet."""

    def __init__(self) -> None:
        self.kept: dict[str, str] = {}
        self.gone: set[str] = set()
        self.adding: list[list[str]] = []
        self.changing: dict[str, str | None] = {}

    def take(self, line: bytes) -> None:
        """One line of a child."""
        ((what, told),) = json.loads(line).items()
        if what == "try":
            self.adding += told.get("add", [])
            if "change" in told:
                self.changing[told["change"]] = told["to"]
            return
        assert told.get("error") is None, told
        for fact_id, text in told.get("add", {}).items():
            self.kept[fact_id] = text
        acknowledged = set(told.get("add", {}).values())
        self.adding = [texts for texts in self.adding if not acknowledged & set(texts)]
        if "change" in told:
            self._change(told["change"], self.changing.pop(told["change"]))

    def _change(self, fact_id: str, text: str | None) -> None:
        if text is None:
            del self.kept[fact_id]
            self.gone.add(fact_id)
        else:
            self.kept[fact_id] = text

    def settle(self, found: dict[str, str]) -> None:
        """Compare with what a killed life left behind. What it was about to do was done wholly or not at all."""
        for fact_id, text in self.changing.items():
            assert found.get(fact_id) in {self.kept[fact_id], text}
            if found.get(fact_id) == text:
                self._change(fact_id, text)
        texts = {text: fact_id for fact_id, text in found.items()}
        for request in self.adding:
            there = [text for text in request if text in texts]
            assert there in ([], request), "half a request is there"
            self.kept |= {texts[text]: text for text in there}
        self.adding = []
        self.changing = {}
        assert self.kept == found
        assert not self.gone & found.keys()


def _read_current(path: Path) -> tuple[dict[str, str], list[str]]:
    connection = apsw.Connection(str(path))
    rows = connection.execute("SELECT fact_id, content FROM revision WHERE retired_at IS NULL ORDER BY id").fetchall()
    connection.close()
    imported = [text for _, text in rows if text.startswith("line ")]
    return {fact_id: text for fact_id, text in rows if not text.startswith("line ")}, imported


def _verify(path: Path) -> None:
    app = application(path)
    try:
        report = asyncio.run(app.call(VerifyLedger()))
    finally:
        app.close()
    assert report.findings == []
    assert report.ok is True
    assert {"integrity", "text"} <= set(report.passes)


def _live_and_die(path: Path, life: int, chance: random.Random, promises: Promises) -> None:
    writes = chance.randint(1, 1_200) if chance.random() < 0.5 else None
    lines = chance.randint(1, 60)
    child = Child(write_until_killed, path, life, str(chance.random()), writes)
    for number, line in enumerate(child.output, start=1):
        promises.take(line)
        if writes is None and number == lines:
            child.kill()
    assert child.wait() == (-9, "")


def _run_lives(folder: Path, seed: int, lives: int) -> None:
    print(f"seed {seed}")
    chance = random.Random(seed)
    path = folder / "memory.db"
    lines = folder / "lines.jsonl"
    given = [f"line {n}" for n in range(IMPORT_LINES)]
    lines.write_text("".join(json.dumps({"content": text}) + "\n" for text in given))
    promises = Promises()
    for life in range(lives):
        print(f"life {life}")
        _live_and_die(path, life, chance, promises)
        if not path.exists():
            continue
        _verify(path)
        found, imported = _read_current(path)
        promises.settle(found)
        assert given[: len(imported)] == imported, "an import is a beginning of its file, each line once"

    app = application(path)
    report = asyncio.run(app.call(ImportFiles(paths=[str(lines)], format="jsonl")))
    app.close()
    assert None is report.files[0].error
    assert _read_current(path) == (promises.kept, given)
    assert len(promises.kept) > lives
    _verify(path)


def test_killed_processes_lose_no_acknowledged_writes(tmp_path: Path) -> None:
    _run_lives(tmp_path, SEED, examples(4, 8))


@pytest.mark.soak
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("seed", range(1_000 // LIVES_PER_FILE))
def test_thousand_killed_processes_lose_no_acknowledged_writes(tmp_path: Path, seed: int) -> None:
    _run_lives(tmp_path, SEED + seed, LIVES_PER_FILE)


@pytest.mark.parametrize("step", [examples(22, 11), pytest.param(1, marks=pytest.mark.soak)])
def test_kill_during_the_first_writes_loses_nothing_acknowledged(tmp_path: Path, step: int) -> None:
    for writes in range(1, 90, step):
        folder = tmp_path / str(writes)
        folder.mkdir()
        (folder / "lines.jsonl").touch()
        path = folder / "memory.db"
        promises = Promises()
        child = Child(write_until_killed, path, 0, "first", writes)
        for line in child.output:
            promises.take(line)
        assert child.wait() == (-9, "")
        _verify(path)  # opens the file, and makes whole what was begun
        promises.settle(_read_current(path)[0])
