"""An edited file keeps a person's correction of its entry, or the review asks which text is right."""

import pytest

from cortex.documents.imports.import_files import ImportFiles
from cortex.ops.facts.read import ListFacts, ReadHistory
from cortex.ops.facts.write import ReviseFact

# The file, the person's correction, the edited file and the resulting fact.
MERGED = {
    "both make the same correction": (
        "Deploys run on Fridays. Ana approves refunds. Ben is on call.",
        "Deploys run on Mondays. Ben is on call.",
        "Deploys run on Mondays. Ben is on call.",
        "Deploys run on Mondays. Ben is on call.",
    ),
    "the file adopts the correction and adds to it": (
        "Deploys run on Fridays. Ana approves refunds.",
        "Deploys run on Fridays. Ben approves refunds.",
        "Deploys run on Fridays. Ben approves refunds. Call Olga if in doubt.",
        "Deploys run on Fridays. Ben approves refunds. Call Olga if in doubt.",
    ),
    "both add the same sentence": (
        "Deploys run on Fridays. Ana approves refunds.",
        "Deploys run on Fridays. Ana approves refunds. Call Olga if in doubt.",
        "Deploys run on Mondays. Ana approves refunds. Call Olga if in doubt.",
        "Deploys run on Mondays. Ana approves refunds. Call Olga if in doubt.",
    ),
    "the person moves a line": (
        "- Take a backup.\n- Stop the app.\n- Run migrations.\n- Notify support.",
        "- Stop the app.\n- Run migrations.\n- Take a backup.\n- Notify support.",
        "- Take a backup.\n- Stop the app.\n- Run migrations.\n- Notify sales.",
        "- Stop the app.\n- Run migrations.\n- Take a backup.\n- Notify sales.",
    ),
    "the person moves a line that the file deletes": (
        "- Take a backup.\n- Stop the app.\n- Run migrations.",
        "- Stop the app.\n- Run migrations.\n- Take a backup.",
        "- Stop the app.\n- Run migrations.\n- Notify sales.",
        "- Stop the app.\n- Run migrations.\n- Notify sales.",
    ),
    "the person repeats a line that the file changes": (
        "Staging:\n- Host is stage1.\n\nProduction:\n- Host is prod1.\n- Backups are on.",
        "Staging:\n- Host is stage1.\n- Backups are on.\n\nProduction:\n- Host is prod1.\n- Backups are on.",
        "Staging:\n- Host is stage1.\n\nProduction:\n- Host is prod1.\n- Backups are off.",
        "Staging:\n- Host is stage1.\n- Backups are on.\n\nProduction:\n- Host is prod1.\n- Backups are off.",
    ),
    "the person adds a line that stands elsewhere": (
        "Staging:\n- Host is stage1.\n\nProduction:\n- Host is prod1.\n- Backups are on.",
        "Staging:\n- Host is stage1.\n- Backups are on.\n\nProduction:\n- Host is prod1.\n- Backups are on.",
        "Staging:\n- Host is stage1.\n\nProduction:\n- Host is prod2.\n- Backups are on.",
        "Staging:\n- Host is stage1.\n- Backups are on.\n\nProduction:\n- Host is prod2.\n- Backups are on.",
    ),
}
# The file, the person's correction and the edited file.
CONFLICTS = {
    "the file edits a deleted sentence": (
        "Ana approves refunds. Deploys run on Fridays.",
        "Ana approves refunds.",
        "Ana approves refunds. Deploys run on Fridays at noon.",
    ),
    "the file edits a deleted sentence and adopts the next one": (
        "Deploys run on Fridays. Ana approves refunds.",
        "Ben approves refunds.",
        "Deploys run on Fridays at noon. Ben approves refunds.",
    ),
    "the corrected line also stands elsewhere": (
        "Staging:\n- Host is stage1.\n- Backups are off.\n\nProduction:\n- Host is prod1.\n- Backups are on.",
        "Staging:\n- Backups are on.\n\nProduction:\n- Host is prod1.\n- Backups are on.",
        "Staging:\n- Host is stage2.\n- Backups are off.\n\nProduction:\n- Host is prod1.\n- Backups are on.",
    ),
    "both put a new line in different places": (
        "- Stop the app.\n- Run migrations.",
        "- Take a backup.\n- Run migrations.",
        "- Stop the app.\n- Run migrations.\n- Take a backup.",
    ),
    "the file adds a line within rewritten ones": (
        "- Stop the app.\n- Run migrations.",
        "- Stop the app and workers.\n- Run all migrations.\n- Restart the app.",
        "- Stop the app.\n- Take a backup.\n- Run migrations.",
    ),
}


def import_after_correction(memory, path, first, corrected, edited):
    """Return the fact after the second import, and whether that import announced a question of the review."""
    request = ImportFiles(paths=[str(path)], name=path.name, project="shop")
    path.write_text(f"{first}\n")
    memory.call(request)
    (fact,) = memory.call(ListFacts(project="shop")).facts
    memory.call(ReviseFact(id=fact.id, content=corrected))
    memory.clock.advance(minutes=1)
    path.write_text(f"{edited}\n")
    (report,) = memory.call(request).files
    (fact,) = memory.call(ListFacts(project="shop")).facts
    return fact, "`cortex review` asks" in repr(report)


@pytest.mark.parametrize("case", MERGED)
def test_edits_that_agree_are_merged_without_a_question(memory, tmp_path, case):
    *texts, expected = MERGED[case]

    fact, asks = import_after_correction(memory, tmp_path / "notes.md", *texts)

    assert (fact.content, asks) == (expected, False)


@pytest.mark.parametrize("case", CONFLICTS)
def test_the_review_asks_about_a_conflict_and_can_restore_the_correction(memory, tmp_path, case):
    first, corrected, edited = CONFLICTS[case]

    fact, asks = import_after_correction(memory, tmp_path / "notes.md", first, corrected, edited)

    assert asks
    assert corrected in [version.content for version in memory.call(ReadHistory(id=fact.id)).revisions]
