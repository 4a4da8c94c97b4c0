"""Clean ledgers of many shapes raise no alarm."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from attack_kit import AttackedLedger, codes, store_facts
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from child_process import Child
from cortex.admin.database_file import Backup, ReadStatus
from cortex.base import limits
from cortex.ledger.findings import Verification
from cortex.memory.ops.facts.projects import RenameProject
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFacts
from cortex.trust.ops.ledger.ledger import ExportLedger, MakeCheckpoint, VerifyLedger
from cortex.trust.ops.verification import facts_log
from cortex.verify import verify_path
from memory_harness import Clock, Memory
from sampling import examples, mark_cases

# Signatures are of checkpoints alone.
pytestmark = pytest.mark.usefixtures("libsodium")

MemoryFactory = Callable[..., Memory]


def grow(memory: Memory, entries: int) -> None:
    """Store facts until the log has so many entries."""
    while (held := memory.call(ReadStatus()).entries) < entries:
        count = min(entries - max(held, 1), limits.BATCH_FACTS_MAX)
        memory.call(StoreFacts(facts=[NewFact(content=f"fact {held} {number}") for number in range(count)]))


def clean(memory: Memory, **request: bool) -> Verification:
    """A verification without a finding."""
    told = memory.call(VerifyLedger(**request))
    assert codes(told) == set(), told.findings
    assert told.ok is True, told.findings
    assert told.more_findings == 0, told.findings
    return told


def check_bundle(memory: Memory, bundle: Path) -> None:
    exported = memory.call(ExportLedger(path=str(bundle)))
    trust = bundle.with_suffix(".trust")
    trust.write_text(f"{exported.trust}\n")
    report = verify_path(bundle, trust)
    assert codes(report) == set(), str(report)
    assert report.exit_code == 0, str(report)
    assert report.leaves == exported.entries, str(report)


def test_a_file_without_a_ledger_is_clean(memory: Memory) -> None:
    assert clean(memory).entries == 0
    assert clean(memory).logs == []


SIZES = [*range(2, 18), 255, 256, 257, 999, 1000, 1001, 2100]
# Around the sizes at which a tree is complete, and at which its nodes are stored.
QUICK_SIZES = {2, 3, 4, 5, 15, 16, 17, 255, 256, 257, 1001}


@pytest.mark.parametrize("size", mark_cases([(size,) for size in SIZES], lambda size: size in QUICK_SIZES))
def test_a_ledger_of_any_size_is_clean(memory: Memory, tmp_path: Path, size: int) -> None:
    grow(memory, size)

    told = clean(memory)

    assert size == told.entries
    assert size - 1 == told.revisions
    assert clean(memory).logs[0].memory.startswith(f"{size:,} entries")
    check_bundle(memory, tmp_path / "bundle")


def test_a_ledger_of_one_entry_is_clean(memory: Memory, tmp_path: Path) -> None:
    assert memory.call(MakeCheckpoint()).size == 1

    assert clean(memory).entries == 1
    check_bundle(memory, tmp_path / "bundle")


def test_every_kind_of_change_leaves_a_clean_ledger(facts_ledger: Path, tmp_path: Path) -> None:
    attacked = AttackedLedger.copy(facts_ledger, tmp_path)

    with attacked.open() as memory:
        told = clean(memory)

        assert told.entries == 286
        assert told.erased == 1
        assert told.passes == ["schema", "structure", "integrity", "checkpoints", "text"]
        assert told.logs[0].signatures == "this node's key"
        for name in ("bundle", "bundle.zip", "bundle.json"):
            check_bundle(memory, tmp_path / name)


CHANGES = st.lists(
    st.tuples(
        st.sampled_from(["store", "batch", "revise", "retract", "forget", "rename", "join", "seal", "back"]),
        st.integers(0, 20),
    ),
    max_size=25,
)


@settings(max_examples=examples(10, 100), suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(CHANGES, st.integers(1, 7))
def test_random_changes_verify_both_incrementally_and_fully(
    tmp_path_factory: pytest.TempPathFactory, changes: list[tuple[str, int]], every: int
) -> None:
    folder = tmp_path_factory.mktemp("any")
    with Memory(folder / "memory.db", folder / "home", Clock(), checkpoint_leaves=every) as memory:
        live: list[str] = []
        for at, (kind, number) in enumerate(changes):
            memory.clock.advance(seconds=-40 if kind == "back" else 1)
            change(memory, kind, number, live, at)
            if at % 5 == 4:
                partial = clean(memory, incremental=True)

        partial = clean(memory, incremental=True)
        whole = clean(memory)
        assert [(log.origin, log.size, log.root) for log in whole.logs] == [
            (log.origin, log.size, log.root) for log in partial.logs
        ]
        check_bundle(memory, folder / "bundle")


def change(memory: Memory, kind: str, number: int, live: list[str], at: int) -> None:
    match kind:
        case "batch":
            facts = [NewFact(content=f"batch {at} {n}", project=f"p{number % 3}") for n in range(number + 1)]
            live += [fact.id for fact in memory.call(StoreFacts(facts=facts)).facts]
        case "revise" if live:
            memory.call(ReviseFact(id=live[number % len(live)], content=f"revised {at}"))
        case "retract" if live:
            memory.call(RetractFact(id=live.pop(number % len(live))))
        case "forget" if live:
            memory.call(ForgetFact(id=live.pop(number % len(live))))
        case "rename":
            memory.store(f"named {at}", project=f"old {at}")
            memory.call(RenameProject(old=f"old {at}", new=f"new {at}"))
            # The old name is free for another project.
            memory.store(f"named again {at}", project=f"old {at}")
        case "join":
            memory.store(f"joined {at}", project=f"p{number % 3}")
            memory.call(RenameProject(old=f"p{number % 3}", new=("work", "p0", "p1")[number % 3], join=True))
        case "seal":
            memory.call(MakeCheckpoint())
        case _:
            live.append(memory.store(f"fact {at}", key=f"k{number % 4}").id)


def test_a_chain_of_renames_is_clean(memory: Memory) -> None:
    memory.store("one", project="a")
    for old, new in (("a", "b"), ("b", "c"), ("c", "a")):
        memory.call(RenameProject(old=old, new=new))
        memory.store(f"stored as {new}", project=new)
    memory.store("another", project="b")
    memory.call(RenameProject(old="a", new="z"))
    memory.call(RenameProject(old="b", new="a"))

    clean(memory)


def test_copy_without_the_key_starts_a_linked_origin(
    memory: Memory, memory_factory: MemoryFactory, tmp_path: Path
) -> None:
    grow(memory, 300)
    fact = memory.store("revised by the copy")
    memory.close()
    shutil.copy(memory.path, tmp_path / "copy.db")

    copy = memory_factory("copy.db")
    assert clean(copy).logs[0].signatures == "the key named in the log itself (origin not checked)"
    copy.call(ReviseFact(id=fact.id, content="revised in the copy"))
    copy.call(ForgetFact(id=copy.store("a secret").id))

    told = clean(copy)
    assert [(log.active, log.size) for log in told.logs] == [(False, 301), (True, 4)]
    assert [log.signatures for log in told.logs] == [
        "the key named in the log itself, which is NOT this node's (origin not checked)",
        "this node's key",
    ]
    assert clean(copy, incremental=True).entries == 0
    check_bundle(copy, tmp_path / "bundle")


def test_change_to_a_parent_origin_is_found(memory: Memory, memory_factory: MemoryFactory, tmp_path: Path) -> None:
    memory.store("one")
    memory.store("two")
    memory.close()
    shutil.copy(memory.path, tmp_path / "copy.db")
    copy = memory_factory("copy.db")
    copy.store("three")
    attacked = AttackedLedger(copy.path, copy.home, copy.sql())

    # The last entry of the old log goes, with its fact and all that covers it.
    attacked.edit("DELETE FROM transactions WHERE log = 1 AND idx = 2")
    attacked.sql.execute("DELETE FROM revision WHERE log = 1 AND idx = 2")
    attacked.sql.execute("UPDATE ledger_log SET size = 2, sealed_size = 2 WHERE id = 1")
    attacked.sql.execute(
        "UPDATE ledger_log SET head = t.hash, ts = t.ts FROM transactions AS t WHERE id = 1 AND t.log = 1 AND t.idx = 1"
    )
    told = copy.call(VerifyLedger())

    assert "HISTORY_REWRITTEN" in codes(told)
    assert not told.ok


def test_a_backup_and_a_copy_of_it_are_clean(memory: Memory, memory_factory: MemoryFactory, tmp_path: Path) -> None:
    grow(memory, 20)
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    memory.store("after the backup")

    backup = memory_factory("backup.db", node_key=tmp_path / "memory.db.key")

    assert clean(backup).entries == 20
    clean(memory)


def test_checkpoints_are_signed_by_count_and_by_time(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(checkpoint_leaves=10, checkpoint_seconds=3_600)

    def sizes() -> list[int]:
        return [row[0] for row in memory.sql().execute("SELECT tree_size FROM ledger_checkpoint ORDER BY seq")]

    for number in range(25):
        memory.store(f"by count {number}")
    assert sizes() == [2, 12, 22]
    memory.clock.advance(minutes=59)
    memory.store("not yet")
    assert sizes() == [2, 12, 22]
    memory.clock.advance(minutes=2)
    memory.store("by time")
    assert sizes() == [2, 12, 22, 28]
    clean(memory)


def test_unchanged_log_reuses_its_checkpoint(memory: Memory) -> None:
    memory.store("one")

    assert memory.call(MakeCheckpoint()) == memory.call(MakeCheckpoint())
    clean(memory)


def test_verification_is_clean_while_other_processes_write(memory: Memory) -> None:
    memory.store("first")
    writers = [Child(store_facts, memory.path, memory.home, name) for name in ("ann", "bo")]

    while any(writer.is_running() for writer in writers):
        clean(memory)
        clean(memory, incremental=True)

    assert [writer.wait() for writer in writers] == [(0, ""), (0, "")]
    assert clean(memory).logs[0].size == 122


def test_large_ledger_is_verified_in_a_subprocess(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "VERIFY_INLINE_LEAVES", 300)
    monkeypatch.setattr(facts_log, "verify", None)  # not here
    grow(memory, limits.VERIFY_INLINE_LEAVES + 1)

    told = clean(memory)

    assert told.entries == limits.VERIFY_INLINE_LEAVES + 1
    memory.sql().execute("UPDATE revision SET content = 'forged' WHERE idx = 200")
    assert codes(memory.call(VerifyLedger())) == {"FACT_CHANGED"}


def test_incremental_verification_skips_verified_entries(memory: Memory) -> None:
    grow(memory, 40)
    clean(memory)
    grow(memory, 50)

    partial = clean(memory, incremental=True)

    assert partial.entries == 10
    assert partial.logs[0].checked_from == 40
    assert partial.logs[0].size == 50
    assert partial.logs[0].root == clean(memory).logs[0].root
