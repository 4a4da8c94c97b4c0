"""What a node accepts from a peer, what it refuses, and what that costs."""

from collections.abc import Callable
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from tests.sync.replication import invariants
from tests.sync.replication.replicas import YEAR, Replica, sync

from cortex.base import limits, times
from cortex.errors import Invalid, TooLarge
from cortex.ledger import chain, checkpoint, encoding, merkle
from cortex.memory.facts import lookup
from cortex.memory.gate import pages
from cortex.memory.gate.time_view import TimeView
from cortex.sync.exchange import heads, messages
from cortex.sync.exchange.messages import LogRange
from cortex.sync.replication import intake, rejoin, validation
from cortex.sync.replication.digests import compute_digests

Trio = list[Replica]
Damage = Callable[[LogRange], LogRange]


def with_leaf(**fields: Any) -> Damage:
    """Changes the last entry and hashes again, as a faulty writer would."""

    def damage(sent: LogRange) -> LogRange:
        leaves = [*sent.leaves[:-1], sent.leaves[-1]._replace(**fields)]
        head = sent.before
        for idx, leaf in enumerate(leaves, sent.start):
            row: Any = [value for _, value in sorted((leaf._asdict() | {"idx": idx, "prev": head}).items())]
            head = merkle.hash_leaf(encoding.encode(row)).hex()
        return replace(sent, leaves=leaves, head=head, note=None)

    return damage


def with_text(**fields: Any) -> Damage:
    def damage(sent: LogRange) -> LogRange:
        text = sent.texts[1]._replace(**fields)
        digest = encoding.compute_fact_digest(bytes.fromhex(text.salt), text[:-1]).hex()
        return with_leaf(digest=digest)(replace(sent, texts={1: text}))

    return damage


def sign_with_other_key(sent: LogRange) -> LogRange:
    signer = checkpoint.Signer(sent.origin, bytes(32))
    return replace(sent, note=checkpoint.sign(checkpoint.parse(str(sent.note))[0], signer))


DAMAGES: dict[str, Damage] = {
    "invalid origin name": lambda sent: replace(sent, origin="../x"),
    "invalid verifier key": lambda sent: replace(sent, vkey="junk"),
    "has no entries": lambda sent: replace(sent, leaves=[]),
    "is incomplete": lambda sent: replace(sent, start=-1),
    "does not name its log": lambda sent: replace(sent, before="0" * 64),
    "hash to the head": lambda sent: replace(sent, head="0" * 64),
    "text is missing": lambda sent: replace(sent, texts={}),
    "match its digest": lambda sent: replace(sent, texts={1: sent.texts[1]._replace(content="other")}),
    "a revision and a time": lambda sent: replace(sent, gone={1: "yesterday"}),
    "signatures by known keys": sign_with_other_key,
    "signed a different root": lambda sent: replace(with_leaf(actor="eve")(sent), note=sent.note),
    "upgrade this node": with_leaf(kind="teleport"),
    "last batch is incomplete": with_leaf(batch_n=2),
    "out of order": with_leaf(ts="2001-01-01T00:00:00.000000Z"),
    "has the wrong revision id": with_leaf(rev="f" * 14 + "-000000-" + "0" * 16),
    "not an id": with_leaf(subject="x"),
    "parent is malformed": with_leaf(kind="revise"),
    "project name is empty": with_leaf(project=None),
    "actor contains the character": with_leaf(actor="\x1b[2J"),
    "content is empty or too long": with_text(content="x" * (limits.CONTENT_BYTES_MAX + 1)),
    "key is empty or too long": with_text(key="k" * (limits.KEY_CHARS_MAX + 1)),
    "tags or meta": with_text(tags="[1]"),
    "meta are malformed": with_text(meta='{"a":' * 40 + "1" + "}" * 40),
    "confidence": with_text(confidence="sure"),
    "seq": with_text(seq=1 << 63),
    "valid_from": with_text(valid_from="2027-02-30T00:00:00.000000Z"),
}


@pytest.mark.parametrize("cause", DAMAGES)
def test_a_bad_range_leaves_nothing_and_does_not_stop_other_origins(trio: Trio, cause: str) -> None:
    ana, ben, cai = trio
    ana.store("from ana")
    ben.store("from ben")
    bad = DAMAGES[cause](ana.offer(cai)[0])

    result = cai.take([bad, *ben.offer(cai)])

    assert cause in result.refused[bad.origin]
    assert heads.read_heads(ben.tx) == heads.read_heads(cai.tx)
    assert cai.rows("SELECT content FROM revision") == [("from ben",)]


def test_too_many_entries_and_malformed_heads_are_refused(trio: Trio) -> None:
    ana, ben, _ = trio
    ana.restart()

    with pytest.raises(TooLarge):
        validation.check_ranges(ana.offer(ben) * (messages.ENTRIES_MAX + 1))
    with pytest.raises(Invalid):
        heads.compare_heads(ana.tx, {"origin": "-1:00"})


def test_messages_respect_limits_but_never_split_a_batch(trio: Trio) -> None:
    ana, ben, _ = trio
    for count in (4, 4, 30, 4):
        ana.store_many(count)

    assert 3_000 < len(msgspec.json.encode(ana.offer(ben, bytes_max=6_000))) <= 6_000
    assert [ben.take(ana.offer(ben, entries_max=10)).entries for _ in range(3)] == [9, 30, 4]


def test_the_file_verifies_after_every_slice(trio: Trio) -> None:
    ana, ben, _ = trio
    for _ in range(3):
        ana.store_many(100)
    rest = validation.check_ranges(ana.offer(ben))[0]
    sizes = []

    while rest:
        result = ben.write(intake.take_slice, rest, seconds=0)
        rest = result.rest
        sizes.append(result.entries)
        assert ben.verify() == []

    assert sizes == [101, 100, 100]
    assert ana.rows("SELECT * FROM sync_merkle") == ben.rows("SELECT * FROM sync_merkle") != []


@pytest.mark.parametrize("shape", ["facts", "origins", "revisions", "turns"])
def test_intake_work_grows_linearly(trio: Trio, shape: str) -> None:
    ana, *receivers = trio
    fact_id = ana.store("first")
    steps = []
    for receiver, numbers in zip(receivers, (range(50), range(50, 200)), strict=True):
        for number in numbers:
            if shape == "origins":
                ana.restart()
            if shape == "revisions":
                ana.revise(fact_id, f"text {number}")
            else:
                ana.store(f"text {number}", **({"thread": "t", "seq": number} if shape == "turns" else {}))
        ranges = ana.offer(receiver)
        receiver.tx.set_progress_handler(lambda name=receiver.name: bool(steps.append(name)), 100)
        receiver.take(ranges)

    assert 0 < steps.count("cai") < 6 * steps.count("ben")


def test_future_timestamp_is_accepted_without_advancing_the_clock(trio: Trio) -> None:
    ana, ben, cai = trio
    ana.skew = YEAR
    cai.skew = 400
    ana.store("from the future")
    cai.store("a little early")

    result = ben.take(cai.offer(ben) + ana.offer(ben))

    assert list(heads.read_heads(ana.tx)) == result.clocks_ahead == list(heads.find_clocks_ahead(ben.tx, ben.now()))
    recorded_at = lookup.get_current(ben.tx, ben.store("today")).recorded_at
    assert times.add_seconds(chain.list_logs(cai.tx)[0].ts, seconds=1e-6) == recorded_at


def test_revision_is_current_again_when_a_future_dated_parent_arrives(trio: Trio) -> None:
    ana, ben, cai = trio
    fact_id = cai.store("first")
    cai.store("next turn", thread="t", seq=2)
    ana.pull(cai)
    ana.skew = YEAR
    ana.revise(fact_id, "parent")
    ben.pull(ana)
    ben.revise(fact_id, "Redis is the child", thread="t", seq=1)
    cai.revise(fact_id, "rival")
    parent, child = ben.offer(cai)
    cai.take([child])
    invariants.process_backlog(cai)
    assert lookup.get_current(cai.tx, fact_id).content == "rival"

    cai.take([parent])

    assert lookup.get_current(cai.tx, fact_id).content == "Redis is the child"
    invariants.check_derived(cai)


def test_forgotten_turn_with_conflicting_revisions_leaves_all_windows(trio: Trio) -> None:
    ana, ben, cai = trio
    fact_id = ana.store("secret one", thread="t", seq=1)
    ana.store("next turn", thread="t", seq=2)
    ana.revise(fact_id, "secret two", thread="t", seq=1)
    texts = ana.offer(cai)[0].texts
    ana.forget(fact_id)

    ben.take([replace(ana.offer(ben)[0], texts=texts, gone={})])

    assert [] == ben.rows("SELECT * FROM window_text") == ben.verify()
    invariants.check_derived(ben)


def test_older_copy_recovers_its_own_signed_entries(trio: Trio) -> None:
    ana, ben, _ = trio
    ana.store("one")
    older = ana.dump()
    ana.store("two")
    ben.pull(ana)
    ana.load(older)

    assert ana.take([replace(ben.offer(ana)[0], note=None)]).refused
    sync(ana, ben)

    assert compute_digests(ben.tx) == compute_digests(ana.tx)
    assert [log.active for log in chain.list_logs(ana.tx)] == [False, True]
    assert ana.verify() == []


def test_fork_is_refused_and_rejoining_loses_nothing(trio: Trio) -> None:
    ana, copy, _ = trio
    ana.store_many(200)
    copy.load(ana.dump())
    copy.key, (origin,) = ana.key, heads.read_heads(ana.tx)
    ana.store("only ana")
    late = ana.offer(copy)
    copy.store_many(100)

    assert [origin] == copy.take(late).forks == heads.compare_heads(copy.tx, heads.read_heads(ana.tx)).forks
    assert copy.write(rejoin.rejoin_log, origin, 201) == 100
    sync(ana, copy)

    assert ana.rows("SELECT count(*) FROM revision") == [(301,)]
    assert compute_digests(ana.tx) == compute_digests(copy.tx)
    assert [] == ana.verify() == copy.verify()


def test_remote_rename_moves_no_rows_and_join_moves_the_smaller_project(trio: Trio) -> None:
    ana, ben, _ = trio
    ana.store_many(90, project="large")
    ana.store_many(60, project="small")
    ben.pull(ana)
    invariants.process_backlog(ben)

    for old, new, moved in (("large", "big", 0), ("big", "small", 60)):
        ana.rename(old, new)
        ben.pull(ana)
        assert ben.rows("SELECT count(*) FROM pending") == [(moved,)]

    assert ben.rows("SELECT name FROM project") == [("small",)]
    assert ben.verify() == []
    invariants.check_derived(ben)


def test_snapshot_is_stable_with_more_logs_than_a_cursor_holds(trio: Trio) -> None:
    ana, ben, _ = trio
    for number in range(pages.NAMED_LOGS_MAX + 3):
        ana.restart()
        ana.store(f"fact {number}")
    ben.pull(ana)
    snapshot = pages.take_snapshot(ben.tx)
    first = invariants.list_facts(ben, TimeView(None))
    ben.retract(first[-1][1].id)
    ben.store("later")

    later = invariants.list_facts(ben, TimeView(None, before=pages.resolve_snapshot(ben.tx, snapshot)))

    assert [rev for rev, _ in first] == [rev for rev, _ in later]


@pytest.mark.parametrize(
    "edit",
    [
        "UPDATE revision SET content = 'forged' WHERE number = 3",
        "UPDATE revision SET number = 9 WHERE number = 2",
        "UPDATE revision SET retired_at = NULL, retired_log = NULL, retired_idx = NULL WHERE number = 2",
        "DELETE FROM revision WHERE number = 3",
        "UPDATE project SET name = 'other'",
        "UPDATE fact SET erased_at = '2027-01-01T00:00:00.000000Z'",
    ],
)
def test_an_edit_of_a_merged_fact_is_found(trio: Trio, edit: str) -> None:
    ana, ben, _ = trio
    fact_id = ana.store("first")
    ben.pull(ana)
    ana.revise(fact_id, "by ana")
    ben.revise(fact_id, "by ben")
    ana.pull(ben)

    ana.rows(edit)

    assert ana.verify()[0].startswith("FACT_")
