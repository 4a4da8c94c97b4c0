"""Time and memory to import an Obsidian vault without a model, and whether later notes are slower to import."""

import asyncio
import time
from dataclasses import replace
from pathlib import Path

from cortex.bench import clock, corpus, figures, fixture
from cortex.bench.figures import Figure, Task
from cortex.documents.imports.import_files import ImportFiles

_NOTES = 1_000
_QUICK_NOTES = 10
_SECTIONS = 8
_SECTION_WORDS = 125


def write_vault(folder: Path, notes: int) -> None:
    (folder / ".obsidian").mkdir(parents=True)
    words = (
        word for text in corpus.generate_facts(notes * _SECTIONS * _SECTION_WORDS) for word in text.content.split()
    )
    for number in range(notes):
        lines = ["---", f"tags: [area-{number % 20}]", f'parent: "[[Note {number // 10}]]"', "---"]
        for section in range(_SECTIONS):
            text = " ".join(next(words) for _ in range(_SECTION_WORDS))
            lines += [f"## Part {section}", "", f"{text} [[Note {(7 * number + section) % notes}]] #topic{section}", ""]
        (folder / f"Note {number}.md").write_text("\n".join(lines), encoding="utf-8")


def probe(task: Task) -> list[Figure]:
    """Import a vault into a new database, then import it again unchanged."""
    notes = task.size or (_QUICK_NOTES if task.quick else _NOTES)
    write_vault(task.path / "vault", notes)
    request = ImportFiles(paths=[str(task.path / "vault")])
    used: list[float] = []

    def record(_done: int, _total: int, label: str) -> None:
        if label == "files":
            used.append(time.process_time())

    with fixture.open_throwaway(task.path / "vault.db") as app:
        with clock.Lap() as first:
            report = asyncio.run(app.call(request, context=replace(app.context, progress=record)))
        with clock.Lap() as again:
            asyncio.run(app.call(request))
    assert report.stored == notes * (_SECTIONS + 1), (
        "expected one fact per section, plus one for each note's properties"
    )
    name = f"import of a vault of {notes:,} notes"
    tenth = notes // 10
    peak = clock.read_peak_mib()
    growth = (used[-1] - used[-1 - tenth]) / max(used[tenth] - used[0], 1e-6)
    return [
        figures.make_figure(
            name, "s", [first.wall_ms / 1e3], figures.below(60), f"{first.cpu_ms / 1e3:.1f} s of processor"
        ),
        figures.make_figure(f"{name}, unchanged", "s", [again.wall_ms / 1e3]),
        figures.make_figure(f"{name}, last tenth against first", "times", [growth], note="processor time"),
        figures.skip_figure(f"{name}, peak memory", "MB", "this system does not report it")
        if peak is None
        else figures.make_figure(f"{name}, peak memory", "MB", [peak * 2**20 / 1e6], figures.at_most(200)),
    ]
