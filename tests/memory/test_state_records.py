"""The stored bytes of each kind of record, and its declared fate."""

from contextlib import closing

import apsw
import pytest
from tests.model.world import World

from cortex.memory import state_records as records
from cortex.memory.state_records import RECORD_KINDS

AT = "2026-03-04T10:00:00.000000Z"
ENTRY = records.SkippableEntry("o", 3, "retract", "f", "r")
# For each kind: the arguments of `write`, and the row that earlier releases read and write.
SAMPLES = {
    records.HUB_INFO: (
        [records.HubInfo(route=["h"], have={}, votes_log=None, votes_head=None, admin=True, agent=None)],
        "info",
        (
            '{"route":["h"],"have":{},"votes_log":null,"votes_head":null,"admin":true,"agent":null,"taken":[],'
            '"expires_at":null,"refuses_personal":false,"keeps_learned":false,"policy":[],"includes":[]}'
        ),
    ),
    records.LAST_SYNC: ([AT], "synced_at", AT),
    records.HUB_REFUSAL: (["the key is revoked"], "refusal", "the key is revoked"),
    records.VERDICT_CURSOR: (["0-2-ab"], "cursor", "0-2-ab"),
    records.EARLY_OBJECTIONS: (["SHARED", "0-0-"], "objection SHARED", "0-0-"),
    records.LOG_OWNER: (["ab12"], "file", "ab12"),
    records.ABANDONED_POSITION: ([("o", 5)], "lost", "('o', 5)"),
    records.LAST_BALLOT: ([7], "last_ballot", "7"),
    records.UNSYNCED_RESTORE: ([AT], "restored", AT),
    records.DEVICES: (
        ["Åsa's laptop", records.DeviceRecord(node="n", refusals={"o": records.Refusal("why", ["e"], [ENTRY])})],
        "device Åsa's laptop",
        (
            '{"node":"n","synced_at":null,"sizes":{},"refusals":{"o":{"cause":"why","entries":["e"],'
            '"skippable":[["o",3,"retract","f","r"]],"reviewed":[]}},"admitted":[],"skipped":[],"unseen_erasures":{},'
            '"hides_proposals":false,"unmarked":[]}'
        ),
    ),
    records.FOLLOW_UPS: (
        ["SHARED", records.SyncFollowUp("p", {"a"}, ["b"], ["c"], ["d"], ["e"])],
        "follow-up SHARED",
        '{"peer":"p","versions":["a"],"imported":["b"],"awaited":["c"],"erased":["d"],"ended":["e"]}',
    ),
    records.IS_PRIVATE: ([True], "is_private", "1"),
    records.KEEPS_USER: ([True], "keeps_user", "1"),
    records.KEEPS_EPISODES: ([True], "keeps_episodes", "1"),
    records.SHARED_LESSONS: (["PRIVATE", ("SHARED", "a key")], "shared lesson PRIVATE", "SHARED a key"),
    records.PROTECTED_REVISIONS: (["SHARED", 2], "protected SHARED", "2"),
    records.UNCHECKED_QUOTES: ([AT], "unchecked quotes", AT),
    records.CARRIED_DISMISSALS: (
        ["DROPPED", records.CarriedDismissal("shop", AT, AT)],
        "dismissed DROPPED",
        f'{{"project":"shop","at":"{AT}","restored_at":"{AT}"}}',
    ),
    records.DISMISSALS_UNKNOWN_BEFORE: ([AT], "dismissals unknown before", AT),
    records.DROPPED_RETRACTIONS: (["PRIVATE", AT], "retracted PRIVATE", AT),
    records.UNDONE_SHARES: ([("PRIVATE", "SHARED"), AT], "undone share PRIVATE SHARED", AT),
    records.UNDONE_REPLACEMENTS: ([("PRIVATE", "SHARED"), AT], "undone replacement PRIVATE SHARED", AT),
    records.UNDONE_SHARE_HASHES: (["PRIVATE", [b"\x01\xff", b"\x02"]], "undone marks PRIVATE", "01ff 02"),
    records.LEARN_RUNS: (
        ["u", records.LearnRun(run="u", project="shop", started_at=AT, facts=1, judged=2, marks=3, is_undone=True)],
        "learn run u",
        f'{{"run":"u","project":"shop","started_at":"{AT}","facts":1,"judged":2,"marks":3,"is_undone":true}}',
    ),
    records.READ_TURNS: (
        ["t", records.ReadTurn(run="r", state="undone")],
        "learn turn t",
        '{"run":"r","state":"undone"}',
    ),
    records.FACT_ORIGINS: (
        ["PRIVATE", records.FactOrigin(run="r", turn="t")],
        "learn fact PRIVATE",
        '{"run":"r","turn":"t"}',
    ),
    records.USER_REPEATS: (
        [("SHARED", "t"), records.UserRepeat(run="r", at=AT, was_shown=True)],
        "learn repeat SHARED t",
        f'{{"run":"r","at":"{AT}","was_shown":true}}',
    ),
    records.JUDGED_FACTS: (
        ["SHARED", records.JudgedFact(run="r", recorded_at=AT)],
        "learn judged SHARED",
        f'{{"run":"r","recorded_at":"{AT}"}}',
    ),
    records.ASSESSMENTS: (
        ["SHARED", records.Assessment(run="r", kind="partly outdated", recorded_at=AT, other="f", kept=((0, 4),))],
        "learn mark SHARED",
        f'{{"run":"r","kind":"partly outdated","recorded_at":"{AT}","other":"f","kept":[[0,4]]}}',
    ),
    records.PRINTED_REQUESTS: (
        [
            "c",
            records.PrintedRequest(
                run="r", project="shop", printed_at=AT, labels=records.RequestLabels(facts={"K1": ("f", "t")}), tokens=9
            ),
        ],
        "learn request c",
        (
            f'{{"run":"r","project":"shop","printed_at":"{AT}",'
            '"labels":{"facts":{"K1":["f","t"]},"turns":{},"subjects":[]},"tokens":9}'
        ),
    ),
}


@pytest.fixture
def tx():
    with closing(apsw.Connection(":memory:")) as tx:
        tx.execute("CREATE TABLE hub_state (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID")
        yield tx


@pytest.fixture
def world():
    with closing(World()) as world:
        world.memory.init()
        yield world


@pytest.fixture
def private_id(world):
    return world.memory.store("The office opens at nine", private=True).id


def open_databases(world):
    """Yield each kind with a connection to each database that holds it."""
    world.close_memory()
    for database, path in (("shared", world.shared_db), ("private", world.private_db)):
        with closing(apsw.Connection(str(path))) as tx:
            yield from ((kind, tx) for kind in RECORD_KINDS if kind.fate.database in (database, "both"))


def share_with_samples(world, private_id):
    """Share a fact, write a row of each kind about it, and return its shared id."""
    shared_id = world.memory.share_private([private_id]).facts[0].id
    for kind, tx in open_databases(world):
        row = [text.replace("PRIVATE", private_id).replace("SHARED", shared_id) for text in SAMPLES[kind][1:]]
        tx.execute("INSERT OR REPLACE INTO hub_state VALUES (?, ?)", row)
    return shared_id


def list_missing_kinds(world):
    return {kind.name for kind, tx in open_databases(world) if not kind.exists(tx)}


@pytest.mark.parametrize("kind", RECORD_KINDS, ids=lambda kind: kind.name)
def test_stored_bytes_do_not_change(tx, kind):
    (*key, value), name, text = SAMPLES[kind]

    kind.write(tx, *key, value)

    assert tx.execute("SELECT * FROM hub_state").fetchall() == [(name, text)]
    assert kind.read(tx, *key) == value
    assert [other for other in RECORD_KINDS if other.exists(tx)] == [kind]
    if key:
        assert kind.read_all(tx) == {key[0]: value}


def test_forget_deletes_the_declared_kinds(world, private_id):
    shared_id = share_with_samples(world, private_id)

    world.memory.forget(shared_id)

    assert list_missing_kinds(world) == {kind.name for kind in RECORD_KINDS if kind.fate.on_forget == "deleted"}


def test_hub_change_deletes_the_declared_kinds(world, private_id):
    share_with_samples(world, private_id)

    world.memory.unset_hub()

    assert list_missing_kinds(world) == {kind.name for kind in RECORD_KINDS if kind.fate.on_hub_change == "deleted"}


def test_restore_reverts_the_declared_kinds(world, private_id):
    world.connect_hub()
    for kind, tx in open_databases(world):
        kind.clear(tx)
    backup = world.memory.backup(str(world.name_file(".backup"))).path
    share_with_samples(world, private_id)

    world.run_command("restore", backup)

    assert list_missing_kinds(world) == {kind.name for kind in RECORD_KINDS if kind.fate.on_restore == "reverted"}
