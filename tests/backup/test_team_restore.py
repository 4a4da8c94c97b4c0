"""Restores of a database that a team uses: what the server records, what stays recalled, and who gets back in."""

from contextlib import closing

import apsw
import pytest
from tests.promises.restoring import ask, destroy_root_page, set_up_machine, store


@pytest.fixture
def db(tmp_path, monkeypatch):
    """A database with a colleague's API key and one fact."""
    home = set_up_machine(tmp_path, monkeypatch)
    store("The office opens at nine")
    ask("key", "create", "--name", "ben")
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
