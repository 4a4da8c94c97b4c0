"""One statement has one history: `forget`, `retract`, pins and corrections reach all of its ids."""

import json
from collections.abc import Iterator
from contextlib import closing, nullcontext, suppress
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from tests.model.world import World
from tests.sync.hub.sites import Site

import cortex
from cortex.errors import CortexError, NotFound, RevisionConflict, Unavailable
from cortex.hooks import save_queue
from cortex.memory.ops.erasure import places, scrub, stores
from cortex.memory.versions import histories
from cortex.requests import ForgetFact, ImportFiles, ListFacts, ReviseFact
from cortex.settings import state_files
from cortex.sync.ops.hub import follow_ups

ILL = "Orlovic is ill."


@pytest.fixture
def world() -> Iterator[World]:
    with closing(World()) as opened:
        yield opened


@pytest.fixture
def memory(world: World) -> Any:
    return world.memory


@pytest.fixture
def hub(world: World) -> Iterator[Site]:
    with closing(Site(world.root / "hub", "node").serve()) as site:
        yield site
        world.close_memory()


def import_text(memory: Any, text: str, name: str = "notes.md", **options: Any) -> None:
    Path(name).write_text(text, "utf-8")
    memory.import_files([name], **options)


def import_office(memory: Any, *bodies: str, **options: Any) -> list[str]:
    """Import successive versions of one section, and return their ids."""
    ids = []
    for body in bodies:
        import_text(memory, f"## Office\n\n{body}\n", **options)
        ids += [fact.id for fact in memory.list_facts() if fact.content.startswith("Office")][:1]
    return ids


def opens_at(hour: int) -> str:
    return f"{ILL} The office opens at {hour}"


def list_texts(memory: Any) -> list[str]:
    return sorted(fact.content for fact in memory.list_facts(all_projects=True))


def find_traces(world: World, word: bytes = b"orlovic") -> list[str]:
    world.close_memory()
    return [one.name for one in world.state_folder.rglob("*") if one.is_file() and word in one.read_bytes().lower()]


def without_links() -> Any:
    """Write data as earlier versions of Cortex did."""
    return mock.patch.object(histories, "write_link")


@pytest.mark.parametrize("private", [False, True])
@pytest.mark.parametrize("named", [0, 2])
def test_forget_erases_every_version(world: World, memory: Any, named: int, private: bool) -> None:
    ids = import_office(memory, "Orlovic has a cough.", opens_at(8), opens_at(9), private=private)
    assert ids[:2] == [one.id for one in memory.history(ids[2]).versions]

    receipt = memory.forget(ids[named])

    assert receipt.state == "scrubbed"
    assert receipt.erased == ids
    assert "notes.md" in receipt.note
    assert list_texts(memory) == []
    assert memory.verify().ok
    assert find_traces(world) == []


def test_bulk_forget_previews_and_erases_versions(world: World, memory: Any) -> None:
    ids = import_office(memory, "Orlovic has a cough.", opens_at(9))
    memory.revise(ids[1], tags=["health"])

    preview = memory.forget_tagged(["health"])
    assert set(ids) == {fact.id for fact in preview.newest}
    assert memory.forget_tagged(["health"], yes=True, if_digest=preview.digest).facts == 2
    assert find_traces(world) == []


def test_decisions_about_an_earlier_id_reach_the_current_version(memory: Any) -> None:
    first, second = import_office(memory, opens_at(8), opens_at(9))

    assert second == memory.pin(first).id
    assert second == memory.unpin(first).id
    assert second == memory.revise(first, content="The office is closed").id
    with pytest.raises(RevisionConflict, match=second):
        memory.revise(first, content="The office is open", if_revision=1)
    assert second == memory.retract(first).id
    assert list_texts(memory) == []


def test_replacing_an_earlier_id_ends_the_current_version(memory: Any) -> None:
    first, _ = import_office(memory, opens_at(8), opens_at(9))

    memory.store("The office is closed", replaces=[first])

    assert list_texts(memory) == ["The office is closed"]


def test_a_history_moves_to_the_private_database(world: World, memory: Any) -> None:
    for text in ("Orlovic has a cough.", "All are well."):
        import_text(memory, f"## Health\n\n{text}", project="user")
    world.run_command("private", "enable")

    memory.forget(memory.list_facts(project="user")[0].id)

    assert find_traces(world) == []


@pytest.mark.parametrize("many", [False, True])
def test_retract_revives_no_unlinked_version(memory: Any, many: bool) -> None:
    with without_links():
        ids = import_office(memory, opens_at(7), opens_at(8), opens_at(9))

    if many:
        memory.retract_many(ids=ids[2:], yes=True)
    else:
        memory.retract(ids[2])

    assert list_texts(memory) == []


def test_unlinked_versions_are_erased_only_with_a_forgotten_line(world: World, memory: Any) -> None:
    with without_links():
        ids = import_office(memory, "The office opens at 7", opens_at(8), opens_at(9))
        Path("notes.md").unlink()
        memory.end_documents(names=["~/shop/notes.md"], missing=True)
        ids += import_office(memory, opens_at(9), name="moved.md")

    receipt = memory.forget(ids[3])

    assert ids[1:] == receipt.erased
    assert ids[:1] == receipt.kept
    assert list_texts(memory) == []
    assert "opens at 7" in memory.show(ids[0]).content
    assert find_traces(world) == []


def store_as_old_import(memory: Any, *texts: str, **options: Any) -> list[str]:
    """Store versions of a section that only their key puts in order."""
    return [memory.store(text, key="notes.md#office", source="notes.md#office", **options).id for text in texts]


@pytest.mark.parametrize("removal", ["forget", "retract"])
@pytest.mark.parametrize("valid_from", [None, "2024-01-01"])
def test_a_shadowed_version_neither_revives_nor_hides(memory: Any, removal: str, valid_from: str | None) -> None:
    ids = store_as_old_import(memory, "It opens at 6", "It opens at 7", ILL, "It opens at 9", valid_from=valid_from)

    getattr(memory, removal)(ids[2])
    assert list_texts(memory) == ["It opens at 9"]
    getattr(memory, removal)(ids[3])
    assert list_texts(memory) == []


def test_a_key_a_replacement_and_similarity_join_nothing(memory: Any) -> None:
    replaced = memory.store(opens_at(7))
    earlier = memory.store(opens_at(8), key="office")
    latest = memory.store(opens_at(9), key="office", replaces=[replaced.id])
    private = memory.store(ILL, private=True)

    receipt = memory.forget(latest.id)

    assert receipt.state == "scrubbed"
    assert receipt.erased == [latest.id]
    assert set(receipt.copies) == {replaced.id, earlier.id, private.id}
    assert list_texts(memory) == [ILL]


@pytest.mark.parametrize("named", [0, 1])
def test_forget_erases_both_sides_of_an_unlinked_undo(world: World, memory: Any, named: int) -> None:
    first = memory.store(opens_at(8))
    memory.retract(first.id)
    ids = (first.id, memory.store(first.content, valid_from=first.valid_from).id)  # the earliest releases' undo

    assert memory.forget(ids[named]).state == "scrubbed"
    assert find_traces(world) == []


def test_a_correction_survives_an_undo_and_an_edit_elsewhere(memory: Any) -> None:
    (first,) = import_office(memory, opens_at(8))
    memory.revise(first, content="The office is closed at the moment")
    assert memory.review_decide([memory.review().items[0].id], "retract").ok
    assert memory.review_undo().ok

    import_office(memory, f"{opens_at(8)}\n\n## Lunch\n\nLunch is at noon")

    assert list_texts(memory) == ["Lunch: Lunch is at noon", "The office is closed at the moment"]


@pytest.mark.parametrize(
    ("body", "options"),
    [
        (opens_at(10), {}),
        ("Orlovic\nis **ill**. The office opens at 10", {}),
        ("1. Orlovic is ill\n\nThe office opens at 10", {}),
        ("Sadly, Orlovic is ill again. The office opens at 10", {}),
        (opens_at(10), {"name": "moved.md"}),
        (opens_at(10), {"private": True}),
    ],
)
def test_forgotten_lines_are_held_back(world: World, memory: Any, body: str, options: dict[str, Any]) -> None:
    memory.forget(*import_office(memory, opens_at(9)))

    import_office(memory, body, **options)

    assert [" ".join(text.split()) for text in list_texts(memory)] == ["Office: The office opens at 10"]
    assert find_traces(world) == []


def test_private_lines_are_held_back_after_a_rename_until_restored(memory: Any) -> None:
    memory.store("Lunch is at noon")
    memory.forget(*import_office(memory, opens_at(9), private=True))
    memory.rename_project("shop", "store")

    import_office(memory, opens_at(10), name="other.md", project="store")
    assert "Office: The office opens at 10" in list_texts(memory)
    import_office(memory, opens_at(10), name="other.md", project="store", restore_forgotten=True)
    import_office(memory, opens_at(11), name="other.md", project="store")
    assert ["Lunch is at noon", f"Office: {opens_at(11)}"] == list_texts(memory)


def test_an_independent_entry_keeps_its_lines_when_edited(memory: Any) -> None:
    (shared,) = import_office(memory, opens_at(9))
    import_office(memory, opens_at(8), name="mine.md", private=True)
    memory.forget(shared)

    import_office(memory, opens_at(10), name="mine.md", private=True)

    assert [f"Office: {opens_at(10)}"] == list_texts(memory)


def test_common_lines_stay_in_other_documents(memory: Any) -> None:
    import_text(memory, "## Lunch\n\nLunch is at noon. Ask the front desk.", "lunch.md")
    memory.forget(*import_office(memory, f"{ILL} Thanks. Ask the front desk. Run the tests."))
    text = "Office. Thanks. Ask the front desk. Run the tests before you push."

    import_text(memory, f"## Rules\n\n{text}", "rules.md")

    assert f"Rules: {text}" in list_texts(memory)


@pytest.mark.parametrize(
    "rows",
    [
        ["name,city,age", "Orlovic,Graz,33", "Bo,Graz,33"],
        ["id,text,status", "1,Orlovic is ill,open", "2,Bo is in Graz,open"],
        ["text,status", "Orlovic is ill,open", "Bo is in Graz,open"],
    ],
)
def test_an_added_column_revives_no_forgotten_row(world: World, memory: Any, rows: list[str]) -> None:
    import_text(memory, "\n".join(rows), "people.csv")
    memory.forget(memory.search("Orlovic")[0].fact.id)

    widened = [row.replace(",", f",{cell},", 1) for row, cell in zip(rows, ["team", "red", "blue"], strict=True)]
    import_text(memory, "\n".join(widened), "people.csv", end_missing=True)

    (text,) = list_texts(memory)
    assert "Graz" in text
    assert find_traces(world) == []


@pytest.mark.parametrize("named", ["first", "private", "shared"])
def test_a_shared_fact_continues_the_private_one(world: World, memory: Any, named: str) -> None:
    first, second = import_office(memory, "Zed has a cough.", opens_at(9), private=True)
    shared = memory.share_private([second]).facts[0].id
    import_office(memory, f"{opens_at(9)}\n\n## Lunch\n\nAt noon", private=True)
    assert ["Lunch: At noon", f"Office: {opens_at(9)}"] == list_texts(memory)
    assert shared == memory.pin(second).id
    assert memory.history(shared).versions == []
    import_office(memory, opens_at(10), private=True)
    assert f"Office: {opens_at(10)}" in list_texts(memory)

    assert memory.forget({"first": first, "private": second, "shared": shared}[named]).copies == []

    import_office(memory, f"Zed has a cough. {opens_at(11)}", private=True)
    assert find_traces(world) + find_traces(world, b"cough") == []


def test_revising_a_former_private_id_publishes_nothing(memory: Any) -> None:
    private = memory.store(ILL, private=True).id
    shared = memory.share_private([private]).facts[0].id

    with pytest.raises(NotFound) as refusal:
        memory.revise(private, content="Orlovic has measles")

    assert shared in refusal.value.hint


def test_an_export_keeps_the_history(world: World, memory: Any) -> None:
    import_office(memory, "Orlovic has a cough.", opens_at(9))
    memory.export_facts("all.jsonl")

    with cortex.open(world.root / "other.db") as other:
        other.import_files(["all.jsonl"])
        other.import_files(["all.jsonl"])
        assert len(other.forget(other.list_facts()[0].id).erased) == 2
        assert other.list_facts(every=True) == []


def test_a_device_with_a_write_key_forgets_a_history(memory: Any, hub: Site) -> None:
    memory.set_hub(hub.url, key=hub.make_key(name="laptop", scopes=["write"]))
    ids = import_office(memory, "Orlovic has a cough.", opens_at(8), opens_at(9))
    memory.sync_hub()

    assert memory.forget(ids[2]).unconfirmed == []
    assert hub.call(ListFacts(all_projects=True, every=True)).facts == []


def test_an_erasure_from_the_hub_covers_a_concurrent_edit_and_later_ones(memory: Any, hub: Site) -> None:
    memory.set_hub(hub.url, key=hub.make_key(name="laptop", scopes=["write"]))
    (first,) = import_office(memory, opens_at(8))
    memory.sync_hub()
    import_office(memory, opens_at(9))

    hub.call(ForgetFact(id=first))
    memory.sync_hub()

    assert list_texts(memory) == []
    import_office(memory, opens_at(10))
    assert list_texts(memory) == ["Office: The office opens at 10"]


def test_a_client_holds_back_what_it_forgot_on_its_server(hub: Site) -> None:
    with cortex.open(hub.url, key=hub.make_key(name="ana", scopes=["write"])) as client:
        private = client.store(ILL, private=True).id
        ids = import_office(client, opens_at(8), opens_at(9))

        receipt = client.forget(ids[0])

        assert receipt.erased == ids
        assert receipt.copies == [private]
        import_office(client, opens_at(10), private=True)
        assert list_texts(client) == ["Office: The office opens at 10", ILL]


def test_a_limited_key_learns_of_no_other_project_or_path(hub: Site) -> None:
    hub.store(ILL, project="secret")
    Path(f"{hub.db}.schema-2.bak").touch()

    with cortex.open(hub.url, key=hub.make_key(name="ana", scopes=["write"], projects=["shop"])) as client:
        receipt = client.forget(client.store(ILL).id)

    assert receipt.state == "erased"
    assert receipt.copies == []
    assert "schema-2" not in receipt.note


def test_forget_names_backups_and_holds_after_a_restore(world: World, memory: Any) -> None:
    import_office(memory, opens_at(8))
    backup = world.root / "saved.db"
    memory.backup(str(backup))
    saved = backup.read_bytes()

    receipt = memory.forget(*import_office(memory, opens_at(9)))

    assert receipt.state == "erased"
    assert str(backup) in receipt.note
    assert saved == backup.read_bytes()
    world.close_memory()
    world.run_command("restore", backup)
    ids = import_office(world.memory, opens_at(10))
    assert list_texts(world.memory) == ["Office: The office opens at 10"]
    assert ".before-restore-" in world.memory.forget(*ids).note


def test_forget_cleans_the_save_queue(world: World, memory: Any) -> None:
    fact = memory.store(ILL)
    for text in (ILL, opens_at(9)):
        flags = {"project": "shop"}
        queued = save_queue.QueuedCandidate(text=text, type="decision", host="codex", at=fact.recorded_at, flags=flags)
        save_queue.enqueue_candidate(world.state_folder, queued)

    assert memory.forget(fact.id).state == "scrubbed"

    (left,) = save_queue.list_queued_paths(world.state_folder)
    assert json.loads(left.read_bytes())["text"] == "The office opens at 9"


def test_forget_cleans_every_file_that_the_registry_promises() -> None:
    promised = {row.name for row in state_files.STATE_FILES if row.text == "erased"}

    assert promised == {*scrub.DELETED_FILES, *(name for place in places.PLACES for name in place.files)}


def test_a_new_section_does_not_continue_one_with_the_same_heading(memory: Any) -> None:
    import_text(memory, "## Note\n\nAna owns billing.\n")
    memory.pin(memory.list_facts()[0].id)
    import_text(memory, f"## Note\n\n{ILL}\n\n## Note\n\nAna owns billing now.\n")

    assert [fact.content for fact in memory.list_facts(pinned=True)] == ["Note: Ana owns billing now."]
    assert len(memory.forget(memory.search("Orlovic")[0].fact.id).erased) == 1


@pytest.mark.parametrize(("name", "versions"), [("Bo", 1), ("Anna", 2)])
def test_common_cells_do_not_join_two_rows(memory: Any, name: str, versions: int) -> None:
    for one in ("Ana", name):
        import_text(memory, f"name,team,city\n{one},Platform,Graz\nCy,Web,Linz\n", "people.csv", end_missing=True)

    assert versions == len(memory.forget(memory.search(name)[0].fact.id).erased)


@pytest.mark.parametrize("common", ["```sh\ncd /srv/app/current\n```", "不要在生产环境运行。"])
def test_other_sections_keep_a_common_line_when_added_or_moved(memory: Any, common: str) -> None:
    text = f"## Office\n\n{ILL}\n\n{common}\n\n## Reset\n\nWipe the build folder first.\n\n{common}\n"
    import_text(memory, text)
    memory.forget(memory.search("Orlovic")[0].fact.id)

    import_text(memory, f"{text}\n## Seed\n\nLoad the sample data next.\n\n{common}\n")
    assert [common in one for one in list_texts(memory)] == [True, True]

    Path("notes.md").rename("moved.md")
    memory.import_files(["notes.md", "moved.md"], end_missing=True)
    assert [common in one for one in list_texts(memory)] == [True, True]


def test_holding_back_leaves_no_empty_or_reformatted_code(memory: Any) -> None:
    old = f"{ILL}\n\n```shell-session\nnotify the team\n```"
    new = "```python\nimport os\n\n\nprint(os.name)\n```"
    memory.forget(*import_office(memory, old))

    import_office(memory, f"{old}\n\n{new}")

    assert list_texts(memory) == [f"Office:\n\n{new}"]


def test_forget_names_the_heading_and_the_section_that_the_text_left(memory: Any) -> None:
    (first,) = import_office(memory, opens_at(8))
    import_office(memory, f"The office opens at 8\n\n## Health\n\n{ILL}")

    receipt = memory.forget(memory.search("Orlovic")[0].fact.id)

    assert receipt.state == "erased"
    assert receipt.copies == [first]
    assert "A heading is imported again" in receipt.note


def test_an_edit_after_a_share_is_marked_until_it_is_shared(memory: Any) -> None:
    shared = memory.share_private(import_office(memory, opens_at(8), private=True, follow=True)).facts[0].id
    for body in (opens_at(10), opens_at(7), f"{opens_at(7)}\n\n## Lunch\n\nAt noon"):
        Path("notes.md").write_text(f"## Office\n\n{body}\n", "utf-8")
        (edit,) = (fact for fact in memory.list_facts() if fact.caveats)
        assert edit.caveats == [f"unshared edit of the shared fact {shared[-8:]}"]

    memory.share_private([edit.id])

    assert ["Lunch: At noon", f"Office: {opens_at(7)}"] == list_texts(memory)
    assert not any(fact.caveats for fact in memory.list_facts())


def forget_on_hub(hub: Site) -> None:
    with cortex.open(hub.url, key=hub.make_key(name="ana", scopes=["write"])) as client:
        (fact_id,) = import_office(client, opens_at(8))
    hub.call(ForgetFact(id=fact_id))  # the client would leave marks on this machine


@pytest.mark.parametrize("hour", [8, 9])
def test_a_new_device_does_not_bring_forgotten_lines_back(world: World, memory: Any, hub: Site, hour: int) -> None:
    forget_on_hub(hub)
    memory.set_hub(hub.url, key=hub.make_key(name="bo", scopes=["write"]))
    import_office(memory, opens_at(hour))
    memory.sync_hub()

    expected = ["Office: The office opens at 9"] if hour == 9 else []
    assert [fact.content for fact in hub.call(ListFacts(all_projects=True, every=True)).facts] == expected
    import_office(memory, opens_at(hour), end_missing=True)
    assert list_texts(memory) == expected
    import_office(memory, opens_at(10))
    memory.sync_hub()
    assert list_texts(memory) == ["Office: The office opens at 10"]
    assert memory.verify().ok
    assert find_traces(world) == []


def test_the_hub_keeps_decisions_about_the_rest_of_an_import(world: World, memory: Any, hub: Site) -> None:
    forget_on_hub(hub)
    last = import_office(memory, opens_at(8), f"{opens_at(9)}. Bring a key.")[-1]
    memory.revise(last, content=f"Office: {opens_at(9)}. Bring a badge.")
    memory.pin(last)

    memory.set_hub(hub.url, key=hub.make_key(name="bo", scopes=["write"]))
    memory.sync_hub()
    import_office(memory, f"{opens_at(9)}. Bring a key.")
    assert list_texts(memory) == ["Office: The office opens at 9. Bring a badge."]

    import_office(memory, f"{opens_at(10)}. Bring a key.")

    (fact,) = memory.list_facts()
    assert fact.content == "Office: The office opens at 10. Bring a key."
    assert "Bring a badge" in str(memory.review().items)
    assert fact.pinned
    assert find_traces(world) == []


def test_the_hub_accepts_lines_that_are_restored_on_purpose(memory: Any, hub: Site) -> None:
    forget_on_hub(hub)
    memory.set_hub(hub.url, key=hub.make_key(name="bo", scopes=["write"]))

    for hour in (8, 9):
        import_office(memory, opens_at(hour), restore_forgotten=hour == 8)
        memory.sync_hub()
        assert [f"Office: {opens_at(hour)}"] == list_texts(memory)


def test_a_client_uploads_nothing_that_it_forgot_privately(hub: Site) -> None:
    with cortex.open(hub.url, key=hub.make_key(name="ana", scopes=["write"])) as client:
        import_text(client, f"## Staff\n\n{ILL}\n", "staff.md")
        client.forget(*import_office(client, opens_at(8), private=True))
        Path("staff.md").write_text(f"## Staff\n\n{ILL} Bo is back.\n", "utf-8")

        refused, independent = client.import_files(["notes.md", "staff.md"]).files

        assert "you forgot" in str(refused.error)
        assert independent.error is None
        assert list_texts(client) == [f"Staff: {ILL} Bo is back."]
        assert import_office(client, opens_at(8), restore_forgotten=True)


def test_a_client_holds_back_a_shared_entry_that_a_colleague_forgot(hub: Site) -> None:
    with cortex.open(hub.url, key=hub.make_key(name="ana", scopes=["write"])) as client:
        shared = client.share_private(import_office(client, opens_at(8), private=True)).facts[0].id
        hub.call(ForgetFact(id=shared))

        import_office(client, opens_at(9), private=True)

        assert list_texts(client) == ["Office: The office opens at 9"]


@pytest.mark.parametrize("others", [0, 11])
def test_a_client_without_private_facts_cleans_its_save_queue(world: World, hub: Site, others: int) -> None:
    with cortex.open(hub.url, key=hub.make_key(name="ana", scopes=["admin"])) as client:
        fact = client.store(ILL)
        ids = [client.store(f"Desk {number} is free").id for number in range(others)]
        flags = {"project": "shop"}
        queued = save_queue.QueuedCandidate(text=ILL, type="decision", host="codex", at=fact.recorded_at, flags=flags)
        save_queue.enqueue_candidate(world.state_folder, queued)

        client.forget_many(ids=[fact.id, *ids], yes=True)

    assert not save_queue.list_queued_paths(world.state_folder)


@pytest.mark.parametrize(("old", "new"), [("a.md", "b.md"), ("b.md", "a.md")])
def test_a_retraction_follows_a_section_into_an_existing_file(memory: Any, old: str, new: str) -> None:
    import_text(memory, f"## Lunch\n\nAt noon\n\n## Office\n\n{opens_at(8)}\n", old)
    import_text(memory, "## Parking\n\nFree\n", new)
    memory.retract(memory.search("Orlovic")[0].fact.id)
    Path(old).write_text("## Lunch\n\nAt noon\n\n## Tea\n\nAt five\n", "utf-8")
    Path(new).write_text(f"## Parking\n\nFree\n\n## Office\n\n{opens_at(8)}\n", "utf-8")

    memory.import_files(["a.md", "b.md"], end_missing=True)

    assert list_texts(memory) == ["Lunch: At noon", "Parking: Free", "Tea: At five"]


def test_one_chinese_word_holds_back_no_other_sentence(memory: Any) -> None:
    memory.forget(*import_office(memory, "- bc: 计算器\n- 奥洛生病了。"))

    import_text(memory, "## Tips\n\n需要计算器时请找安娜。听说奥洛生病了。\n")

    assert list_texts(memory) == ["Tips: 需要计算器时请找安娜。"]


@pytest.mark.parametrize("is_partial", [False, True])
def test_the_hub_removes_unlinked_versions(world: World, memory: Any, hub: Site, is_partial: bool) -> None:
    memory.set_hub(hub.url, key=hub.make_key(name="laptop", scopes=["write"]))
    with without_links():
        ids = import_office(memory, "The office opens at 8", opens_at(8), opens_at(9))
    memory.sync_hub()
    plan_erasure = stores.plan_erasure

    def plan_one_version(*arguments: Any) -> Any:
        """Erase as a device may have done before its upgrade."""
        return plan_erasure(*arguments)._replace(erased=ids[2:], shadowed=[])

    with mock.patch.object(stores, "plan_erasure", plan_one_version if is_partial else plan_erasure):
        memory.forget(ids[2])
    memory.sync_hub()

    assert ids[:1] == [fact.id for fact in hub.call(ListFacts(all_projects=True, every=True)).facts]
    assert list_texts(memory) == []
    assert find_traces(world) == []


@pytest.mark.parametrize("is_interrupted", [False, True])
@pytest.mark.parametrize("is_earlier", [False, True])
def test_the_hub_erases_versions_that_the_device_had_not_received(
    world: World, memory: Any, hub: Site, is_interrupted: bool, is_earlier: bool
) -> None:
    Path("notes.md").write_text(f"## Office\n\n{opens_at(8)}\n", "utf-8")
    with closing(Site(world.root / "other")) as other:
        if is_earlier:
            memory.import_files(["notes.md"], name="notes.md", project="work")
        other.call(ImportFiles(paths=["notes.md"], name="notes.md", project="work"))
        memory.import_files(["notes.md"], name="notes.md", project="work")
        [fact] = memory.list_facts(project="work")
        memory.set_hub(hub.url, key=hub.make_key(name="laptop", scopes=["write"]))
        memory.sync_hub()
        other.join(hub).sync()
    assert hub.column("SELECT count(DISTINCT fact_id) FROM revision WHERE content LIKE '%Orlovic%'") == [2]
    stopped = mock.patch.object(follow_ups, "complete_follow_ups", side_effect=Unavailable("it stopped", "start it"))

    with stopped if is_interrupted else nullcontext():
        memory.forget(fact.id)
    memory.sync_hub()

    assert hub.column("SELECT content FROM revision WHERE content LIKE '%Orlovic%'") == []
    assert list_texts(memory) == []
    assert find_traces(world) == []


@pytest.mark.parametrize("is_earlier", [False, True])
@pytest.mark.parametrize("is_received", [False, True])
@pytest.mark.parametrize(("name", "start"), [("a.txt", ""), ("rows.csv", "text\n"), ("ids.csv", "id,text\n1,")])
def test_forget_erases_an_entry_that_two_devices_imported(
    world: World, memory: Any, hub: Site, name: str, start: str, is_received: bool, is_earlier: bool
) -> None:
    Path(name).write_text(f"{start}{opens_at(8)}\n", "utf-8")
    with closing(Site(world.root / "other")) as other:
        if is_earlier:
            memory.import_files([name], name=name, project="work")
        other.call(ImportFiles(paths=[name], name=name, project="work"))
        memory.import_files([name], name=name, project="work")
        [fact] = memory.list_facts(project="work")
        memory.set_hub(hub.url, key=hub.make_key(name="laptop", scopes=["admin"]))
        memory.sync_hub()
        other.join(hub).sync()
    if is_received:
        memory.sync_hub()

    memory.forget(fact.id)
    memory.sync_hub()

    assert hub.column("SELECT content FROM revision WHERE content LIKE '%Orlovic%'") == []
    assert find_traces(world) == []


@pytest.mark.parametrize(("name", "start"), [("a.txt", ""), ("rows.csv", "text\n")])
def test_forget_erases_the_copy_that_another_device_corrected(
    world: World, memory: Any, hub: Site, name: str, start: str
) -> None:
    Path(name).write_text(f"{start}{opens_at(8)}\n", "utf-8")
    memory.import_files([name], name=name, project="work")
    [fact] = memory.list_facts(project="work")
    with closing(Site(world.root / "other")) as other:
        other.call(ImportFiles(paths=[name], name=name, project="work"))
        [copy] = other.call(ListFacts(project="work")).facts
        other.call(ReviseFact(id=copy.id, content=opens_at(9)))
        other.join(hub).sync()
    memory.set_hub(hub.url, key=hub.make_key(name="laptop", scopes=["admin"]))
    memory.sync_hub()

    memory.forget(fact.id)
    memory.sync_hub()

    assert hub.column("SELECT content FROM revision WHERE content LIKE '%Orlovic%'") == []
    assert find_traces(world) == []


def test_the_hub_resumes_an_interrupted_check_for_forgotten_lines(memory: Any, hub: Site) -> None:
    forget_on_hub(hub)
    memory.set_hub(hub.url, key=hub.make_key(name="bo", scopes=["write"]))
    failure = Unavailable("the hub stopped", "start it")
    with mock.patch.object(follow_ups, "hold_back", side_effect=failure) as check, suppress(CortexError):
        import_office(memory, opens_at(9))
        memory.sync_hub()
    assert check.called

    memory.sync_hub()

    assert list_texts(memory) == ["Office: The office opens at 9"]


@pytest.mark.parametrize(("old", "new"), [(">", "<"), ("<", ">"), ("≤", ">="), ("==", "!=")])
def test_a_line_with_another_comparison_sign_is_not_held_back(memory: Any, old: str, new: str) -> None:
    memory.forget(*import_office(memory, f"Alert when the load is {old} 100."))

    import_office(memory, f"Alert when the load is {old}100. Alert when the load is {new} 100.")

    assert list_texts(memory) == [f"Office: Alert when the load is {new} 100."]


@pytest.mark.parametrize("private", [False, True])
def test_a_retraction_follows_a_section_into_another_followed_file(memory: Any, private: bool) -> None:
    import_text(memory, "## Parking\n\nFree\n", "a.md", follow=True, private=private)
    import_text(memory, f"## Lunch\n\nAt noon\n\n## Office\n\n{opens_at(8)}\n", "b.md", follow=True, private=private)
    memory.retract(memory.search("Orlovic")[0].fact.id)

    Path("a.md").write_text(f"## Parking\n\nFree\n\n## Office\n\n{opens_at(8)}\n", "utf-8")
    Path("b.md").write_text("## Lunch\n\nAt noon\n", "utf-8")

    assert list_texts(memory) == ["Lunch: At noon", "Parking: Free"]
