"""An edited entry replaces a person's correction whole, and the review offers the correction unless they agree."""

import pytest

from cortex.documents.entries import rule
from cortex.documents.imports.import_files import ImportFiles
from cortex.memory.ops.facts.read import ListFacts, ReadHistory
from cortex.memory.ops.facts.write import ReviseFact

FIRST = "Deploys run on Fridays. Ana approves refunds."
CORRECTED = "Deploys run on Fridays. Ben approves refunds."
EDITS = {
    "another sentence": "Deploys run on Mondays. Ana approves refunds.",
    "the corrected sentence": "Deploys run on Fridays. Olga approves refunds.",
    "the correction and more": f"{CORRECTED} Call Olga if in doubt.",
    "only shortened": "Deploys run on Fridays.",
}


def import_after_correction(memory, path, edited):
    """Return the fact after the second import, and whether that import announced a question of the review."""
    request = ImportFiles(paths=[str(path)], name=path.name, project="shop")
    path.write_text(f"{FIRST}\n")
    memory.call(request)
    (fact,) = memory.call(ListFacts(project="shop")).facts
    memory.call(ReviseFact(id=fact.id, content=CORRECTED))
    memory.clock.advance(minutes=1)
    path.write_text(f"{edited}\n")
    (report,) = memory.call(request).files
    (fact,) = memory.call(ListFacts(project="shop")).facts
    return fact, rule.OVERRULED in repr(report)


def test_the_same_correction_in_the_file_raises_no_question(memory, tmp_path):
    fact, asks = import_after_correction(memory, tmp_path / "notes.md", CORRECTED)

    assert fact.content == CORRECTED
    assert not asks


@pytest.mark.parametrize("case", EDITS)
def test_an_edit_replaces_the_correction_and_keeps_it_in_the_history(memory, tmp_path, case):
    fact, asks = import_after_correction(memory, tmp_path / "notes.md", EDITS[case])

    assert fact.content == EDITS[case]
    assert asks
    assert CORRECTED in [version.content for version in memory.call(ReadHistory(id=fact.id)).revisions]
