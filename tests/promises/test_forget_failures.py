"""`forget` erases all that it can reach, and never reports `scrubbed` if a copy may remain."""

import errno
import json
from pathlib import Path

import pytest
from tests.cli.argv import run
from tests.promises.restoring import ask, destroy_root_page, list_texts, read_files, set_up_machine, store

import cortex
from cortex.sessions.activity.record import ActivityRecord

TEXT = "Always deploy the quokka service from the amber branch"


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    return set_up_machine(tmp_path, monkeypatch)


def queue_rule(home: Path, name: str, text: str = TEXT, **flags: str) -> Path:
    path = home / "hooks" / "waiting" / name
    path.parent.mkdir(parents=True, exist_ok=True)
    entry = {"text": text, "flags": {"project": "here", **flags}}
    path.write_text(json.dumps(entry, ensure_ascii=False), encoding="utf-8")
    return path


def test_queued_copies_that_cannot_be_cleaned_are_named(home: Path) -> None:
    fact_id = store(TEXT)
    truncated = queue_rule(home, "truncated.json")
    truncated.write_bytes(truncated.read_bytes()[:-1])
    queue_rule(home, "project.json", project="other")
    queue_rule(home, "database.json", db="other.db")
    before = read_files(truncated.parent)

    receipt = ask("forget", fact_id)

    assert receipt["state"] == "erased"
    assert [path for path in before if path.name not in receipt["note"]] == []
    assert read_files(truncated.parent) == before


@pytest.mark.parametrize("separator", [" ", "\t", "\r\n", " C:\\new "])
def test_queued_copy_is_found_despite_json_escapes(home: Path, separator: str) -> None:
    text = f"Always deploy the quokka service{separator}from the amber branch on Mondays"
    fact_id = store(text)
    path = queue_rule(home, "rule.saving", text)

    receipt = ask("forget", fact_id)

    assert receipt["state"] == "erased"
    assert path.name in receipt["note"]


@pytest.mark.parametrize("table", ["sqlite_schema", "revision"])
def test_erasure_fails_until_a_damaged_private_database_is_restored(home: Path, table: str) -> None:
    fact_id = store(TEXT)
    store("mine", "--private")
    ask("backup", "plain")
    destroy_root_page(home / "cortex.db.private", table)

    assert "--only private" in ask("forget", fact_id, code=1)["error"]["hint"]
    run(["restore", "plain", "--only", "private"])
    ask("forget", fact_id)

    assert list_texts() == ["mine"]
    assert b"quokka" not in (home / "cortex.db").read_bytes()


def test_unwritable_activity_record_is_reported(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_arguments: object) -> None:
        raise PermissionError(errno.EACCES, "Permission denied")

    with cortex.open() as memory:
        ana = memory.for_user("ana")
        ana.add("hello")
        (home / "cortex.db.activity").mkdir(exist_ok=True)
        with monkeypatch.context() as patch:
            patch.setattr(ActivityRecord, "remove_facts", refuse)
            receipt = memory.forget(memory.store(TEXT).id)
            with pytest.raises(cortex.Unavailable, match="traces"):
                ana.erase()

        assert receipt.state == "erased"
        assert "activity record" in receipt.note
        assert ana.erase().state == "scrubbed"


def test_project_in_only_one_database_can_be_deleted(home: Path) -> None:
    store("kept")
    store(TEXT, "--project", "ours")
    store(TEXT, "--project", "mine", "--private")

    assert "unknown project" in ask("project", "delete", "typo", "--yes", code=1)["error"]["message"]
    for project in ("ours", "mine"):
        assert ask("project", "delete", project, "--yes")["facts"] == 1

    assert list_texts() == ["kept"]
    assert [path for path, content in read_files(home).items() if b"quokka" in content] == []


def test_revision_guard_is_not_ignored_for_several_facts() -> None:
    ask("retract", store("one"), store("two"), "--if-revision", "7", code=2)

    assert list_texts() == ["one", "two"]


def test_failing_place_does_not_stop_the_others(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(*_arguments: object) -> None:
        raise cortex.Unavailable("the server is down")

    fact_id = store(TEXT, "--private")
    queue_rule(home, "rule.json")
    monkeypatch.setattr("cortex.memory.ops.erasure.withdrawals.settle_erasure", fail)

    with cortex.open() as memory:
        with pytest.raises(cortex.Unavailable, match="server is down"):
            memory.forget(fact_id)

        assert [path for path, content in read_files(home).items() if b"quokka" in content] == []
