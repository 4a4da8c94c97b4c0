"""Dismissed entries and forgotten sentences stay out, whichever file and database they turn up in."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from tests.model.world import World
from tests.promises.test_histories import ILL, import_office, import_text, list_texts, opens_at
from tests.sync.hub.sites import Site

import cortex
from cortex.base import times
from cortex.documents.stored import file_parts
from cortex.documents.watchlist import check
from cortex.memory.erasure import forgotten_lines

LUNCH = "## Lunch\n\nAt noon\n\n"
PARKING = "## Parking\n\nFree\n\n"
also_on_a_client = pytest.mark.parametrize("memory", ["local", "client"], indirect=True)


@pytest.fixture
def memory(request: pytest.FixtureRequest) -> Iterator[Any]:
    with closing(World()) as world:
        if getattr(request, "param", "local") == "local":
            yield world.memory
            return
        with (
            closing(Site(world.root / "hub", "node").serve()) as hub,
            cortex.open(hub.url, key=hub.make_key(name="ana", scopes=["admin"])) as client,
        ):
            yield client


def office(hour: int) -> str:
    return f"## Office\n\n{opens_at(hour)}\n"


def find_ids(memory: Any, words: str) -> list[str]:
    return [fact.id for fact in memory.list_facts() if words in fact.content]


def dismiss(memory: Any, how: str) -> str:
    (fact_id,) = find_ids(memory, "Orlo")
    if how == "retract":
        memory.retract(fact_id)
    elif how == "end":
        memory.revise(fact_id, valid_until=times.now())
    else:
        memory.store("Everyone is well", replaces=[fact_id])
    return fact_id


def forget_whole_entry(memory: Any) -> None:
    """Forget as earlier versions of Cortex did."""
    with mock.patch.object(forgotten_lines, "_compute_hashes", file_parts.compute_hashes):
        memory.forget(*find_ids(memory, "Orlo"))


@pytest.mark.parametrize("how", ["retract", "end", "replace"])
def test_a_dismissed_section_arrives_before_it_leaves_its_file(memory: Any, how: str) -> None:
    import_text(memory, LUNCH + office(8), "a.md")
    dismiss(memory, how)

    for old, new in (("a.md", "b.md"), ("b.md", "c.md"), ("c.md", "a.md")):
        import_text(memory, LUNCH + office(8), new)
        assert not find_ids(memory, "Orlo")
        import_text(memory, LUNCH, old, end_missing=True)
        assert not find_ids(memory, "Orlo")

    import_text(memory, LUNCH + office(9), "a.md")
    assert [one for one in list_texts(memory) if "Office" in one] == [f"Office: {opens_at(9)}"]


@also_on_a_client
def test_a_moved_section_keeps_its_history_among_many_changed_files(memory: Any) -> None:
    Path("many").mkdir()
    paths = [Path(f"many/{number:02}.md") for number in range(52)]
    for path in paths:
        path.write_text(LUNCH + office(8) * (path == paths[-1]), "utf-8")
    memory.import_files(["many"], follow=True)
    (moved,) = find_ids(memory, "Orlo")

    for path in paths:
        path.write_text(LUNCH + "\n" + office(8) * (path == paths[0]), "utf-8")
    memory.import_files(["many"], follow=True)

    assert find_ids(memory, "Orlo") == [version.id for version in memory.history(moved).versions]


def test_forget_erases_a_retracted_section_that_moved_with_an_edit(memory: Any) -> None:
    import_text(memory, LUNCH + office(8), "a.md")
    import_text(memory, PARKING, "b.md")
    retracted = dismiss(memory, "retract")
    import_text(memory, PARKING + office(9), "b.md")
    import_text(memory, LUNCH, "a.md", end_missing=True)

    memory.forget(*find_ids(memory, "Orlo"))

    with pytest.raises(cortex.NotFound):
        memory.history(retracted)


def test_an_edited_copy_joins_no_history_and_can_be_restored(memory: Any) -> None:
    import_text(memory, LUNCH + office(8), "a.md")
    retracted = dismiss(memory, "retract")
    import_text(memory, office(9), "b.md")

    import_text(memory, office(9), "b.md", restore_forgotten=True)
    import_text(memory, office(10), "b.md")

    assert find_ids(memory, opens_at(10))
    assert not memory.history(retracted).versions


def test_a_retraction_leaves_common_sentences_and_unrelated_sections_alone(memory: Any) -> None:
    common = "Ask the front desk for details."
    import_text(memory, f"## Office\n\n{ILL} {common}\n\n## Lunch\n\nAt noon. {common}\n", "a.md")
    dismiss(memory, "retract")
    play = f"Our play has three acts and begins with one famous line. {ILL}"

    import_text(memory, f"## Tea\n\nAt five. {common}\n\n## Play\n\n{play}\n", "b.md")

    assert list_texts(memory) == [f"Lunch: At noon. {common}", f"Play: {play}", f"Tea: At five. {common}"]


@also_on_a_client
@pytest.mark.parametrize("how", ["retract", "replace"])
def test_a_dismissed_share_returns_privately_only_after_an_edit(memory: Any, how: str) -> None:
    memory.share_private(import_office(memory, opens_at(8), private=True))
    dismiss(memory, how)

    for hour in (8, 8, 9, 9, 10):
        Path("notes.md").write_text(office(hour), "utf-8")
        assert "was forgotten" not in str(memory.import_files(["notes.md"], private=True))
        assert len(find_ids(memory, "Orlo")) == (hour > 8)


@pytest.mark.parametrize("memory", ["client"], indirect=True)
@pytest.mark.parametrize("in_bulk", [False, True])
def test_a_client_forgets_before_its_first_private_import(memory: Any, in_bulk: bool) -> None:
    ids = import_office(memory, opens_at(8))
    if in_bulk:
        memory.forget_many(ids=ids, yes=True)
    else:
        memory.forget(*ids)

    import_office(memory, opens_at(9), private=True)

    assert list_texts(memory) == ["Office: The office opens at 9"]


@pytest.mark.parametrize("removal", ["forget", "retract"])
def test_an_operator_makes_another_statement(memory: Any, removal: str) -> None:
    signs = ["= ", "> ", ">= ", "== ", "+= ", "-= ", "+ ", "* ", "/ ", "&& ", "|| ", "= -"]
    for sign in signs:
        (fact_id,) = import_office(memory, f"Use x {sign}5 here.")
        getattr(memory, removal)(fact_id)

    assert not import_office(memory, "> Use **x**>5\n> here." if removal == "forget" else "> Use **x** = -5\n> here.")


def test_an_operator_before_a_forgotten_line_does_not_hide_it(memory: Any) -> None:
    memory.forget(*import_office(memory, ILL))

    assert not import_office(memory, f"News > {ILL}", f"news != {ILL}", f"<b>{ILL}")


@pytest.mark.parametrize("private", [False, True])
@pytest.mark.parametrize(("name", "form"), [("a.md", "## A\n\n{}\n"), ("a.txt", "{}\n"), ("a.csv", "id,text\n1,{}\n")])
def test_an_entry_forgotten_as_a_whole_is_learned_from_its_file(
    memory: Any, name: str, form: str, private: bool
) -> None:
    import_text(memory, form.format(opens_at(8)), name)
    forget_whole_entry(memory)

    for hour in (8, 9):
        import_text(memory, form.format(opens_at(hour)), name, private=private)

    assert not find_ids(memory, "Orlo")
    assert find_ids(memory, "at 9")
    assert memory.import_files([name], project="other", private=private).files[0].notices == []


def test_an_upgrade_learns_from_an_unchanged_followed_file(memory: Any) -> None:
    Path("a.md").write_text(office(8), "utf-8")
    os.utime("a.md", (1e9, 1e9))
    with mock.patch.object(check, "STAMPS_VERSION", 0):
        memory.import_files(["a.md"], follow=True)
        forget_whole_entry(memory)
    assert list_texts(memory) == []

    Path("a.md").write_text(office(9), "utf-8")

    assert list_texts(memory) == ["Office: The office opens at 9"]
