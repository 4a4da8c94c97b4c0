"""The migration of each kind of state record, and the fate that the reference declares for it."""

import signal
import subprocess
import sys
from contextlib import ExitStack, closing

import apsw
import pytest
from tests.model.actions.recovery import destroy_root_page
from tests.model.world import World

from cortex.backup.salvage import salvage_database
from cortex.backup.staging import Staging
from cortex.db import migrate, old_records
from cortex.db.database import Database
from cortex.memory import state_records as records
from stored_state import list_kinds

AT = "2026-03-04T10:00:00.000000Z"
ENTRY = records.SkippableEntry("o", 3, "retract", "f", "r")
REPORT = '{"route":["h"],"have":{},"votes_log":null,"votes_head":null,"admin":true,"agent":null,"keeps_learned":true}'
# For each kind, the name and value of a row of `hub_state`.
OLD_ROWS = {
    "hub_link.report": ("info", REPORT),
    "hub_link.synced_at": ("synced_at", AT),
    "hub_link.refusal": ("refusal", "the key is revoked"),
    "hub_link.verdict_cursor": ("cursor", "0-2-ab"),
    "hub_link.log_owner": ("file", "0012"),
    "hub_link.abandoned_origin": ("lost", "('cortex/o-1', 5)"),
    "hub_link.abandoned_size": ("lost", "('cortex/o-1', 5)"),
    "early_objection": ("objection SHARED", "0-0-"),
    "node_state.last_ballot": ("last_ballot", "7"),
    "node_state.unsynced_restore_at": ("restored", AT),
    "device": (
        "device Åsa's laptop",
        (
            f'{{"node":"n","synced_at":"{AT}","sizes":{{"o":4}},"refusals":{{"o":{{"cause":"why","entries":["e"],'
            '"skippable":[["o",3,"retract","f","r"]]}},"admitted":["a"],"skipped":[["o",3,"retract","f","r"]],'
            '"unseen_erasures":{},"hides_proposals":true,"unmarked":[[["o",3,"retract","f","r"],"ana"]]}'
        ),
    ),
    "sync_follow_up": (
        "follow-up SHARED",
        '{"peer":"p","versions":["a"],"imported":["b"],"awaited":["c"],"erased":["d"],"ended":["e"]}',
    ),
    "node_state.is_private": ("is_private", "1"),
    "node_state.keeps_user": ("keeps_user", "1"),
    "node_state.keeps_episodes": ("keeps_episodes", "1"),
    "node_state.unchecked_quotes_at": ("unchecked quotes", AT),
    "shared_lesson": ("shared lesson PRIVATE", "SHARED a key"),
    "protected_revision": ("protected SHARED", "2"),
    "carried_dismissal": ("dismissed DROPPED", f'{{"project":"shop","at":"{AT}","restored_at":"2027"}}'),
    "node_state.dismissals_unknown_before": ("dismissals unknown before", AT),
    "dropped_retraction": ("retracted PRIVATE", AT),
    "undone_share": ("undone share PRIVATE SHARED", AT),
    "undone_replacement": ("undone replacement PRIVATE SHARED", AT),
    "undone_share_hash": ("undone marks PRIVATE", "01ff 02"),
    "learn_run": (
        "learn run u",
        (
            f'{{"run":"u","project":"shop","started_at":"{AT}","ended_at":"2027","recipients":["m"],"sessions":4,'
            '"facts":1,"judged":2,"marks":3,"tokens":5,"failure":"null","is_undone":true,'
            '"refusals":{"limits":{"t":2}},"left_out":["x"]}'
        ),
    ),
    "learn_turn": ("learn turn t", '{"run":"r","state":"undone","is_refused":true}'),
    "learn_origin": ("learn fact PRIVATE", '{"run":"r","turn":"t"}'),
    "learn_repeat": ("learn repeat SHARED t", f'{{"run":"r","at":"{AT}","was_shown":true}}'),
    "learn_judged": ("learn judged SHARED", f'{{"run":"r","recorded_at":"{AT}","is_refused":true}}'),
    "learn_assessment": (
        "learn mark SHARED",
        f'{{"run":"r","kind":"partly outdated","recorded_at":"{AT}","other":"f","kept":[[0,4]]}}',
    ),
    "learn_request": (
        "learn request c",
        f'{{"run":"r","project":"shop","printed_at":"{AT}","labels":{{"facts":{{"K1":["f","t"]}}}},"tokens":9,"since":"2025"}}',
    ),
}
VALUES = {
    records.HUB_INFO: records.HubInfo(route=["h"], have={}, votes_log=None, votes_head=None, admin=True, agent=None),
    records.LAST_SYNC: AT,
    records.HUB_REFUSAL: "the key is revoked",
    records.VERDICT_CURSOR: "0-2-ab",
    records.LOG_OWNER: "0012",
    records.ABANDONED_ORIGIN: "cortex/o-1",
    records.ABANDONED_SIZE: 5,
    records.LAST_BALLOT: 7,
    records.UNSYNCED_RESTORE: AT,
    records.IS_PRIVATE: True,
    records.KEEPS_USER: True,
    records.KEEPS_EPISODES: True,
    records.UNCHECKED_QUOTES: AT,
    records.DISMISSALS_UNKNOWN_BEFORE: AT,
}
ROWS = {
    records.EARLY_OBJECTIONS: {"SHARED": "0-0-"},
    records.DEVICES: {
        "Åsa's laptop": records.DeviceRecord(
            "n", AT, {"o": 4}, {"o": records.Refusal("why", ["e"], [ENTRY])}, ["a"], [ENTRY], [(ENTRY, "ana")]
        )
    },
    records.FOLLOW_UPS: {"SHARED": records.SyncFollowUp("p", {"a"}, ["b"], ["c"], ["d"], ["e"])},
    records.PROTECTED_REVISIONS: {"SHARED": 2},
    records.CARRIED_DISMISSALS: {"DROPPED": records.CarriedDismissal("shop", AT, "2027")},
    records.DROPPED_RETRACTIONS: {"PRIVATE": AT},
    records.UNDONE_SHARES: {("PRIVATE", "SHARED"): AT},
    records.UNDONE_REPLACEMENTS: {("PRIVATE", "SHARED"): AT},
    records.LEARN_RUNS: {
        "u": records.LearnRun(
            run="u",
            project="shop",
            started_at=AT,
            ended_at="2027",
            recipients=("m",),
            sessions=4,
            facts=1,
            judged=2,
            marks=3,
            tokens=5,
            failure="null",
            is_undone=True,
            refusals=records.RefusalProgress(limits={"t": 2}),
            left_out=("x",),
        )
    },
    records.READ_TURNS: {"t": records.ReadTurn(run="r", state="undone", is_refused=True)},
    records.FACT_ORIGINS: {"PRIVATE": records.FactOrigin(run="r", turn="t")},
    records.USER_REPEATS: {("SHARED", "t"): records.UserRepeat(run="r", at=AT, was_shown=True)},
    records.JUDGED_FACTS: {"SHARED": records.JudgedFact(run="r", recorded_at=AT, is_refused=True)},
    records.ASSESSMENTS: {
        "SHARED": records.Assessment(run="r", kind="partly outdated", recorded_at=AT, other="f", kept=((0, 4),))
    },
    records.PRINTED_REQUESTS: {
        "c": records.PrintedRequest(
            run="r",
            project="shop",
            printed_at=AT,
            labels=records.RequestLabels(facts={"K1": ("f", "t")}),
            tokens=9,
            since="2025",
        )
    },
}
# It opens a database, and is killed just before the first statement that has these words.
KILLED_UPGRADE = """
import os, pathlib, signal, sys, apsw
from cortex.db.database import Database

def trace(cursor, sql, bindings):
    if sys.argv[2] in sql and cursor.connection.txn_state() == apsw.SQLITE_TXN_WRITE:
        cursor.connection.cache_flush()
        os.kill(os.getpid(), signal.SIGKILL)
    return True

apsw.connection_hooks.append(lambda connection: setattr(connection, "exec_trace", trace))
Database.open(pathlib.Path(sys.argv[1]))
"""


def write_old_database(path, rows):
    Database.open(path, migrations=migrate.load_migrations()[:28]).close()
    with closing(apsw.Connection(str(path))) as tx, tx:
        tx.executemany("INSERT OR REPLACE INTO hub_state VALUES (?, ?)", rows)
    return path


def open_migrated(path):
    Database.open(path).close()
    return closing(apsw.Connection(str(path)))


def read_everything(tx):
    return {column: column.read(tx) for column in VALUES} | {table: table.read_all(tx) for table in ROWS}


@pytest.fixture
def old_db(tmp_path):
    return write_old_database(tmp_path / "old.db", OLD_ROWS.values())


def test_migration_moves_every_kind(old_db):
    with open_migrated(old_db) as tx:
        assert read_everything(tx) == VALUES | ROWS
        assert tx.execute("SELECT * FROM undone_share_hash").get == [("PRIVATE", b"\x01\xff"), ("PRIVATE", b"\x02")]
        assert not tx.table_exists(None, "hub_state")


def test_reader_sees_the_records_without_migrating(old_db):
    with closing(apsw.Connection(str(old_db), flags=apsw.SQLITE_OPEN_READONLY)) as tx:
        assert read_everything(tx) == VALUES | ROWS
        assert records.has_learn_records(tx)


def test_connection_that_has_read_old_records_can_migrate(old_db):
    with closing(apsw.Connection(str(old_db))) as tx:
        read_everything(tx)
        with pytest.raises(apsw.SQLError):
            records.KEEPS_USER.clear(tx)

        migrate.apply(tx, migrate.load_migrations()[28:])
        records.KEEPS_USER.clear(tx)

        assert read_everything(tx) == VALUES | ROWS | {records.KEEPS_USER: None}


def test_records_are_read_as_written(tmp_path):
    with open_migrated(tmp_path / "new.db") as tx:
        assert not any(read_everything(tx).values())

        for column, value in VALUES.items():
            column.write(tx, value)
        for table, rows in ROWS.items():
            table.write_all(tx, rows)

        assert read_everything(tx) == VALUES | ROWS


def test_migration_accepts_the_empty_values_of_earlier_releases(tmp_path):
    rows = [("lost", "None"), ("device a", "{}"), ("undone marks f", ""), ("follow-up f", '{"peer":"p"}')]

    with open_migrated(write_old_database(tmp_path / "old.db", rows)) as tx:
        assert {kind.name for kind in list_kinds() if kind.exists(tx)} == {"device", "sync_follow_up"}
        assert records.DEVICES.read(tx, "a") == records.DeviceRecord()
        assert records.FOLLOW_UPS.read(tx, "f") == records.SyncFollowUp("p")


@pytest.mark.parametrize(
    "value", ["", '{"run":', "null", "[1.5]", "(1.5, 'x')", 'a "b\\ \0', '{"run":1.5,"facts":"x"}']
)
def test_unparsable_values_neither_stop_the_migration_nor_end_privacy(tmp_path, value):
    rows = [(name, value) for name in ("unknown", "learn repeat x", *dict(OLD_ROWS.values()))]

    with open_migrated(write_old_database(tmp_path / "old.db", rows)) as tx:
        state = read_everything(tx)

    assert state[records.KEEPS_USER]
    assert state[records.DEVICES] == {"Åsa's laptop": records.DeviceRecord()}
    assert list(state[records.FACT_ORIGINS]) == ["PRIVATE"]


@pytest.mark.parametrize("words", ["main.learn_turn", "DROP TABLE outcome_vector", "COMMIT"])
def test_killed_upgrade_can_be_repeated(old_db, words):
    killed = subprocess.run([sys.executable, "-c", KILLED_UPGRADE, old_db, words], check=False)

    assert killed.returncode == -signal.SIGKILL
    with closing(apsw.Connection(str(old_db))) as tx:
        assert migrate.read_version(tx) == 28
    with open_migrated(old_db) as tx:
        assert read_everything(tx) == VALUES | ROWS


@pytest.mark.parametrize("table", ["api_key", "hub_state"])
def test_salvage_converts_the_records_of_an_old_database(memory_factory, tmp_path, old_db, table):
    destroy_root_page(old_db, table)

    with ExitStack() as stack:
        staging = Staging(memory_factory().app.context.settings, tmp_path, stack)
        salvaged = salvage_database(staging, old_db, old_db)

        if table == "hub_state":
            assert salvaged.lost == old_records.list_new_tables()
        else:
            assert salvaged.lost == {table}
            with staging.connect(salvaged.path) as tx:
                assert read_everything(tx) == VALUES | ROWS


@pytest.fixture
def world():
    with closing(World()) as world:
        world.memory.init()
        yield world


@pytest.fixture
def private_id(world):
    return world.memory.store("The office opens at nine", private=True).id


def open_databases(world):
    """Yield a connection to each database, with the kinds that it holds."""
    world.close_memory()
    for database, path in (("shared", world.shared_db), ("private", world.private_db)):
        with closing(apsw.Connection(str(path))) as tx:
            yield tx, [kind for kind in list_kinds() if kind.database in (database, "both")]


def clear_records(tx):
    for table in old_records.list_new_tables():
        tx.execute(f"DELETE FROM {table}")


def share_with_samples(world, private_id):
    """Share a fact, write a row of each kind about it, and return its shared id."""
    shared_id = world.memory.share_private([private_id]).facts[0].id
    for tx, kinds in open_databases(world):
        clear_records(tx)
        tx.execute(old_records.CREATE_OLD_TABLE)
        for kind in kinds:
            row = [text.replace("PRIVATE", private_id).replace("SHARED", shared_id) for text in OLD_ROWS[kind.name]]
            tx.execute("INSERT INTO hub_state VALUES (?, ?)", row)
        old_records.convert_records(tx, "main")
    return shared_id


def list_missing_kinds(world):
    return {kind.name for tx, kinds in open_databases(world) for kind in kinds if not kind.exists(tx)}


def test_reference_lists_every_kind():
    assert [kind.name for kind in list_kinds()] == list(OLD_ROWS)
    assert {name.partition(".")[0] for name in OLD_ROWS} == old_records.list_new_tables()


def test_forget_deletes_the_declared_kinds(world, private_id):
    shared_id = share_with_samples(world, private_id)

    world.memory.forget(shared_id)

    assert list_missing_kinds(world) == {kind.name for kind in list_kinds() if kind.on_forget == "deleted"}


def test_hub_change_deletes_the_declared_kinds(world, private_id):
    share_with_samples(world, private_id)

    world.memory.unset_hub()

    assert list_missing_kinds(world) == {kind.name for kind in list_kinds() if kind.on_hub_change == "deleted"}


def test_restore_reverts_the_declared_kinds(world, private_id):
    world.connect_hub()
    for tx, _ in open_databases(world):
        clear_records(tx)
    backup = world.memory.backup(str(world.name_file(".backup"))).path
    share_with_samples(world, private_id)

    world.run_command("restore", backup)

    assert list_missing_kinds(world) == {kind.name for kind in list_kinds() if kind.on_restore == "reverted"}
