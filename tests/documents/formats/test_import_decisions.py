"""In every format, importing a file again leaves a user's revision, retraction or erasure as it is."""

import zipfile
from pathlib import Path

import pytest
from format_samples import FIRST, SAMPLES, SECOND

import cortex


def write_sample(name):
    if name in SAMPLES:
        suffix, text, _ = SAMPLES[name]
        Path(f"sample{suffix}").write_text(text, encoding="utf-8")
        return f"sample{suffix}"
    if name == "vault":
        Path("vault/.obsidian").mkdir(parents=True)
        Path("vault/A.md").write_text(f"---\ntags: [a]\n---\n{FIRST} [[B]]\n", encoding="utf-8")
        Path("vault/B.md").write_text(SECOND)
        return "vault"
    if name == "xlsx":
        book = pytest.importorskip("openpyxl").Workbook()
        for text in ("content", FIRST, SECOND):
            book.active.append([text])
        book.save("sample.xlsx")
        return "sample.xlsx"
    with zipfile.ZipFile("sample.zip", "w") as archive:
        archive.writestr("notes/a.md", f"# One\n{FIRST}\n# Two\n{SECOND}\n")
    return "sample.zip"


@pytest.mark.parametrize("name", [*SAMPLES, "vault", "xlsx", "zip"])
def test_reimport_preserves_user_decisions(name, tmp_path, monkeypatch):
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    paths = [write_sample(name)]
    with cortex.open(tmp_path / "a.db") as memory:
        for decision in ("revise", "retract", "forget"):
            memory.import_files(paths, project=decision)
            (fact,) = (fact for fact in memory.list_facts(project=decision) if FIRST in fact.content)
            getattr(memory, decision)(fact.id, **({"content": "Changed."} if decision == "revise" else {}))
            before = list(memory.list_facts(project=decision))

            report = memory.import_files(paths, project=decision)

            assert list(memory.list_facts(project=decision)) == before, decision
            assert report.skipped == 1, decision
            assert report.exit_code == 0, decision
