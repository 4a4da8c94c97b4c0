"""Restores of a database that a team uses: what the server records, what stays recalled, and who gets back in."""

from contextlib import closing

import apsw
import pytest
from tests.cli.argv import drive
from tests.promises.restoring import ask, destroy_root_page, find_id, list_texts, set_up_machine, store
from tests.promises.test_restore_changes import decide
from tests.sync.hub.sites import Site

from cortex.cli import terminal

OFFICE = "The office opens at nine"


@pytest.fixture
def db(tmp_path, monkeypatch):
    """A database with a colleague's API key and one fact."""
    home = set_up_machine(tmp_path, monkeypatch)
    store(OFFICE)
    ask("key", "create", "--name", "ben", "--scopes", "write")
    return home / "cortex.db"


def select(db, query):
    with closing(apsw.Connection(str(db))) as tx:
        return tx.execute(query).fetchall()


def list_recalled(db):
    return set(select(db, "SELECT fact_id, recorded_at FROM recalled_revision"))


def name_revision(fact):
    return fact["id"], fact["recorded_at"]


def test_each_restore_is_recorded(db):
    [(last_entry_at,)] = select(db, "SELECT max(ts) FROM transactions")
    ask("backup", "one.db")
    first = ask("restore", "one.db")["origin"]
    second = ask("restore", "one.db")["origin"]

    rows = select(db, "SELECT origin, backup_at, is_blind FROM restore ORDER BY restored_at")
    assert rows == [(first, last_entry_at, 0), (second, last_entry_at, 0)]
    assert ask("ledger", "verify")["ok"]


@pytest.mark.parametrize("loss", ["deleted", "begun again", "damaged"])
def test_restore_without_the_replaced_database_is_blind(db, loss):
    ask("backup", "one.db")
    if loss == "damaged":
        destroy_root_page(db, "revision")
    else:
        db.unlink()
    if loss == "begun again":
        store("The printer is broken")

    origin = ask("restore", "one.db")["origin"]

    assert select(db, "SELECT origin, is_blind FROM restore") == [(origin, 1)]


def test_only_recalled_revisions_are_recorded(db):
    ask("backup", "one.db")
    words = ("edited", "replaced", "retracted", "false", "forgotten", "tagged", "undone", "untouched")
    facts = {word: ask("store", f"This fact will be {word}") for word in words}
    facts["superseded"] = ask("store", "The port is 80", "--key", "port")
    store("The port is 443", "--key", "port")
    store("The port will be 8443", "--key", "port", "--valid-from", "2999-01-01")
    ask("revise", facts["edited"]["id"], "This is the new wording")
    ask("revise", facts["tagged"]["id"], "--tags", "office")
    store("This is the replacement", "--replaces", facts["replaced"]["id"])
    ask("retract", facts["retracted"]["id"])
    ask("retract", facts["undone"]["id"])
    ask("retract", facts["undone"]["id"], "--undo")
    ask("resolve", facts["false"]["id"], "false")
    ask("forget", facts["forgotten"]["id"], "--yes")
    expected = {name_revision(fact) for word, fact in facts.items() if word not in ("tagged", "undone", "untouched")}
    expected.update(select(db, "SELECT fact_id, recorded_at FROM revision WHERE valid_until IS NOT NULL"))

    ask("restore", "one.db")
    assert list_recalled(db) == expected
    assert select(db, "SELECT id FROM fact WHERE erased_at IS NOT NULL") == [(facts["forgotten"]["id"],)]

    ask("restore", "one.db")
    ask("project", "delete", "here", "--yes")
    assert list_recalled(db) == expected
    assert ask("ledger", "verify")["ok"]


def list_briefed():
    return sorted(fact["content"] for fact in ask("recall")["facts"] if fact["content"] != OFFICE)


def list_carried(report):
    return {change["subject"]: change["kind"] for change in report["carried_over"]}


def test_recalled_facts_stay_out_and_corrections_stay(db):
    replaced = store("Deploys happen on Tuesdays")
    edited = store("Refunds need no approval")
    false = store("The cache is never cleared")
    store("The port is 80", "--key", "port")
    ask("pin", replaced)
    ask("vote-ledger", "init")
    ask("backup", "one.db")
    middle = store("Deploys happen on Wednesdays", "--replaces", replaced)
    last = store("Deploys happen on Thursdays", "--replaces", middle)
    ask("revise", edited, "Refunds need two approvals")
    ask("resolve", false, "false")
    port = store("The port is 443", "--key", "port")
    store("This fact corrects nothing")
    expected = ["Deploys happen on Thursdays", "Refunds need two approvals", "The port is 443"]

    report = ask("restore", "one.db")

    assert list_briefed() == expected
    kinds = {replaced: "end", middle: "keep", last: "keep", edited: "revise", false: "resolve", port: "keep"}
    assert list_carried(report) == kinds
    assert report["dropped"]["facts"] == 1
    assert report["undone"] == []
    (note,) = report["notes"]
    assert "cortex ledger accept" in note
    assert [fact["id"] for fact in ask("list")["facts"] if fact.get("pinned")] == [last]
    assert ask("ledger", "verify")["ok"]

    ask("restore", "one.db")
    assert list_briefed() == expected

    ask("restore", report["before"])
    assert list_briefed() == sorted([*expected, "This fact corrects nothing"])


@pytest.mark.parametrize("is_single_user", [True, False])
def test_single_user_and_pure_rollback_undo_corrections(db, is_single_user):
    if is_single_user:
        ask("key", "revoke", "ben")
    edited = store("Refunds need no approval")
    replaced = store("Deploys happen on Tuesdays")
    ask("backup", "one.db")
    ask("revise", edited, "Refunds need two approvals")
    store("Deploys happen on Thursdays", "--replaces", replaced)

    ask("restore", "one.db", *([] if is_single_user else ["--restore-forgotten"]))

    assert list_briefed() == ["Deploys happen on Tuesdays", "Refunds need no approval"]


def test_using_the_first_api_key_makes_no_team(tmp_path, monkeypatch):
    home = set_up_machine(tmp_path, monkeypatch)
    ask("init")
    with closing(apsw.Connection(str(home / "cortex.db"))) as tx:
        assert tx.execute("UPDATE api_key SET last_used_at = created_at RETURNING name").fetchall() == [("first",)]
    fact_id = store("Refunds need no approval")
    ask("backup", "one.db")
    ask("revise", fact_id, "Refunds need two approvals")

    report = ask("restore", "one.db")

    assert list_briefed() == ["Refunds need no approval"]
    assert any("may be briefed again" in note for note in report["notes"])  # a team may share that key


@pytest.mark.parametrize("is_in_backup", [True, False])
@pytest.mark.parametrize("is_replaced_again", [True, False])
def test_correction_that_was_private_stays_shared(db, is_in_backup, is_replaced_again):
    store("The port is 80", "--key", "port")
    store("My desk is by the door", "--private")
    ask("backup", "early.db")
    private = store("The port is 443", "--private", "--key", "port")
    ask("backup", "late.db")
    ask("private", "share", private)
    if is_replaced_again:
        store("The port is 8443", "--replaces", find_id("443"))
    before = list_texts()

    ask("restore", "late.db" if is_in_backup else "early.db")

    assert list_texts() == before
    assert find_id("443") in {fact_id for (fact_id,) in select(db, "SELECT id FROM fact")}


def test_newer_backup_is_not_corrected_by_an_older_database(db):
    fact_id = store("Refunds need no approval")
    ask("resolve", fact_id, "false")
    ask("backup", "old.db")
    ask("resolve", fact_id, "open")
    ask("revise", fact_id, "Refunds need two approvals")
    ask("backup", "new.db")
    ask("restore", "old.db", "--restore-forgotten")

    assert ask("restore", "new.db")["carried_over"] == []
    assert list_briefed() == ["Refunds need two approvals"]


@pytest.mark.parametrize("change", ["edit", "resolve"])
def test_correction_follows_an_undone_retraction(db, change):
    fact_id = store("Refunds need no approval")
    ask("backup", "one.db")
    ask("retract", fact_id)
    fact_id = ask("retract", fact_id, "--undo")["id"]
    if change == "edit":
        ask("revise", fact_id, "Refunds need two approvals")
    else:
        ask("resolve", fact_id, "false")
    before = list_briefed()

    ask("restore", "one.db")

    assert list_briefed() == before


def test_voted_fact_is_not_doubled_by_its_undone_retraction(db):
    fact_id = store("The port is 80", "--key", "port")
    ask("backup", "one.db")
    ask("resolve", fact_id, "true")
    ask("retract", fact_id)
    ask("retract", fact_id, "--undo")

    assert ask("restore", "one.db")["carried_over"] == []
    assert list_briefed() == ["The port is 80"]


def test_forgotten_correction_neither_returns_nor_revives_its_predecessor(db):
    old = store("The vault code is on the wiki")
    ask("backup", "one.db")
    ask("forget", store("The vault code is zq4711", "--replaces", old), "--yes")

    ask("restore", "one.db")

    assert list_briefed() == []
    assert b"zq4711" not in db.read_bytes()


def test_imported_document_returns_to_the_backup(db, tmp_path):
    path = tmp_path / "rules.md"
    path.write_text("# Refunds\n\nRefunds need no approval.\n")
    ask("import", str(path))
    ask("backup", "one.db")
    before = list_texts()
    path.write_text("# Refunds\n\nRefunds need two approvals.\n")
    ask("import", str(path))

    report = ask("restore", "one.db")

    assert report["carried_over"] == []
    assert list_texts() == before
    assert any(find_id("Refunds")[-8:] in note for note in report["notes"])


@pytest.mark.parametrize("correction", [("revise", "Refunds need two approvals"), ("resolve", "false")])
@pytest.mark.parametrize("name", ["rules.md", "moved.md"])
def test_lost_correction_of_an_imported_section_is_reported(db, tmp_path, name, correction):
    (tmp_path / "rules.md").write_text("# Refunds\n\nRefunds need no approval.\n")
    ask("import", str(tmp_path / "rules.md"))
    ask("backup", "one.db")
    (tmp_path / name).write_text("# Refunds\n\nRefunds need no approval at all.\n")
    ask("import", str(tmp_path / name))
    ask(correction[0], find_id("at all"), correction[1])

    notes = ask("restore", "one.db")["notes"]

    assert any("repeat them after the next import" in note and name in note for note in notes)


def test_false_fact_is_ended_without_the_admin_key(db):
    fact_id = store("The cache is never cleared")
    ask("vote-ledger", "init")
    ask("backup", "one.db")
    ask("resolve", fact_id, "false")
    (db.parent / "admin").rename(db.parent / "elsewhere")

    [change] = ask("restore", "one.db")["carried_over"]

    assert "is ended, because it was resolved as false" in change["what"]
    assert list_briefed() == []


def test_people_who_were_added_since_are_named(db):
    ask("backup", "one.db")
    for name in ("cy", "dee"):
        ask("people", "add", name)
    ask("people", "remove", "dee", "--completely")

    notes = ask("restore", "one.db")["notes"]

    assert "no longer work: cy; create them again with `cortex people add`" in notes[-1]


@pytest.fixture
def lost_db(db):
    """A backup with the vouched colleagues Ben and Cy and the signed-in Dee, whose database is gone."""
    ask("key", "create", "--name", "cy")
    ask("project", "set", "docs", "--admit", "reviewed", "--publisher", "ben", "--yes")
    for name in ("ben", "cy"):
        ask("agent", "trust", name, "trusted")
    with closing(apsw.Connection(str(db))) as tx:
        person = ("d" * 32, "https://id.test", "7", "dee", "2026-01-01T00:00:00.000000Z")
        tx.execute("INSERT INTO person VALUES (?, ?, ?, ?, ?, NULL)", person)
    ask("backup", "one.db")
    db.unlink()
    return db


def restore_at_terminal(monkeypatch, *answers):
    lines = iter(answers)
    monkeypatch.setattr(terminal, "is_interactive", lambda: True)
    monkeypatch.setattr(terminal, "ask", lambda _: next(lines))
    code, out, err = drive(["restore", "one.db"])
    return code, out.decode(), err.decode()


def list_valid_keys(db):
    return [name for (name,) in select(db, "SELECT name FROM api_key WHERE revoked_at IS NULL ORDER BY 1")]


def test_script_gets_the_returning_access_as_a_warning(lost_db):
    report = ask("restore", "one.db")
    assert [holder["name"] for holder in report["access_warnings"]] == ["ben", "cy", "dee"]
    assert any("may be briefed again" in note for note in report["notes"])
    assert list_valid_keys(lost_db) == ["ben", "cy"]

    assert ask("restore", "one.db")["access_warnings"] == []

    lost_db.unlink()
    code, out, _ = drive(["restore", "one.db"])
    assert code == 0
    assert b"warning: cannot tell who has left" in out
    assert b"ben (API key" in out
    assert b"cortex people remove PERSON --completely" in out


def test_admin_removes_the_leavers_at_a_terminal(lost_db, monkeypatch):
    code, out, err = restore_at_terminal(monkeypatch, "4", "1, 3")

    assert code == 0
    assert "  3. dee (signs in" in out
    assert "expected numbers from 1 to 3" in err
    assert "ben no longer checks or publishes for docs" in out
    assert list_valid_keys(lost_db) == ["cy"]
    assert select(lost_db, "SELECT name FROM person WHERE removed_at IS NOT NULL") == [("dee",)]
    assert select(lost_db, "SELECT level FROM vote_agent WHERE name GLOB 'all-agents@*' ORDER BY name") == [
        ("untrusted",),
        ("trusted",),
    ]
    assert ask("vote-ledger", "verify")["ok"]


def test_leaver_who_stays_vouched_for_is_a_failure(lost_db, monkeypatch):
    (lost_db.parent / "admin").rename(lost_db.parent / "elsewhere")

    code, out, _ = restore_at_terminal(monkeypatch, "1")

    assert code == 1
    assert "not done: their votes still count" in out
    assert list_valid_keys(lost_db) == ["cy"]


def test_leaver_is_removed_from_the_restored_database_in_a_connected_clone(lost_db, tmp_path, monkeypatch):
    with closing(Site(tmp_path / "other").serve()) as other:
        ask("connect", other.url, "--key", other.make_key(name="ben", scopes=["admin"]), "--yes")
        lost_db.unlink(missing_ok=True)

        _, out, _ = restore_at_terminal(monkeypatch, "1")

        assert "Removed ben" in out
        assert list_valid_keys(lost_db) == ["cy"]
        assert list_valid_keys(other.db) == ["ben"]


@pytest.mark.parametrize("way", ["revise", "replace"])
def test_correction_that_was_tampered_with_is_not_kept(db, way):
    fact_id = find_id(OFFICE)
    ask("backup", "one.db")
    if way == "revise":
        ask("revise", fact_id, "The office opens at ten")
    else:
        store("The office opens at ten", "--replaces", fact_id)
    select(db, "UPDATE revision SET content = 'The office never opens' WHERE content LIKE '%ten'")

    ask("restore", "one.db")

    assert list_texts() == []
    assert ask("ledger", "verify")["ok"]


def test_newer_backup_does_not_revive_what_an_earlier_restore_dropped(db):
    ask("backup", "old.db")
    fact = ask("store", "The printer is broken")
    ask("backup", "new.db")
    ask("revise", fact["id"], "The printer works")
    ask("restore", "old.db")

    report = ask("restore", "new.db")

    assert list_texts() == [OFFICE]
    assert any("an earlier restore or rollback dropped" in note for note in report["notes"])
    assert select(db, "SELECT is_blind FROM restore ORDER BY restored_at") == [(0,), (1,)]
    assert any("recalled before an earlier restore" in change["what"] for change in report["carried_over"])


def test_undone_retraction_of_a_keys_value_is_kept(db):
    store("The region is eu", "--key", "region")
    newer = store("The region is us", "--key", "region")
    ask("retract", newer)
    ask("backup", "one.db")
    ask("retract", newer, "--undo")

    report = ask("restore", "one.db")

    assert list_briefed() == ["The region is us"]
    assert list_carried(report) == {newer: "revise"}
    assert ask("ledger", "verify")["ok"]


@pytest.mark.parametrize(("is_team", "expected"), [(True, "The cache is Valkey"), (False, "The cache is Redis")])
def test_fact_is_not_lost_with_a_replacement_that_the_backup_has_as_retracted(db, is_team, expected):
    if not is_team:
        ask("key", "revoke", "ben")
    old = store("The cache is Redis")
    new = store("The cache is Valkey")
    ask("retract", new)
    ask("backup", "one.db")
    ask("retract", new, "--undo")
    ask("revise", new, "--replaces", old)

    ask("restore", "one.db")

    assert list_briefed() == [expected]


@pytest.mark.parametrize("is_team", [True, False])
@pytest.mark.parametrize("undone", [0, 1])
def test_merge_with_a_fact_that_the_backup_has_as_retracted_leaves_one(db, is_team, undone):
    if not is_team:
        ask("key", "revoke", "ben")
    repeats = [store("The main warehouse of the company is in Graz" + end) for end in ("", ".")]
    ask("retract", repeats[undone])
    ask("backup", "one.db")
    ask("retract", repeats[undone], "--undo")
    decide("merge")

    ask("restore", "one.db")

    assert len(list_briefed()) == 1
