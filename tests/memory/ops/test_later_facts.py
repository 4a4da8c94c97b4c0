"""Inferred links, repeats and status facts in search, show and audit."""

import asyncio
import queue
import threading
import time
from collections.abc import Callable
from contextlib import closing
from types import SimpleNamespace

import pytest
from msgspec import structs

from cortex.base import times
from cortex.base.system import process_memory
from cortex.mcp.output.text import format_hits
from cortex.memory.background import link_schedule, linker
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView
from cortex.memory.ops.facts.write import NewFact
from cortex.memory.updates import progress, reading, tables
from cortex.requests import (
    AddAgent,
    AuditFacts,
    EmbedFacts,
    ForgetFact,
    Recall,
    Reindex,
    RetractFact,
    ReviseFact,
    SearchFacts,
    ShowFact,
    StoreFact,
    StoreFacts,
)
from local_model import MODELS, needs_model
from memory_harness import Memory

OLD = "The nightly backup runs on Tuesday from the Frankfurt host"
MIDDLE = "The nightly backup moved to Thursday"
NEW = "The nightly backup moved to Saturday evening"


def store_all(memory: Memory, *texts: str) -> list[str]:
    stored = []
    for text in texts:
        memory.clock.advance(days=1)
        stored.append(memory.store(text).id)
    return stored


def later_of(memory: Memory, word: str, **options: object) -> list[str]:
    hits = memory.call(SearchFacts(query=word, mode="text", **options)).hits  # type: ignore[arg-type]
    return [fact.content for fact in hits[0].later]


def read_traits(memory: Memory) -> tuple[set[str], dict[str, reading.Wordings]]:
    """The texts that are marked as status or minor, and the wordings of each text."""
    memory.call(Reindex())
    with closing(memory.sql()) as tx:
        filters = Filters(reader=SYSTEM_READER, projects=None)
        view = TimeView(memory.clock.at)
        facts = list(gated.iter_facts(tx, filters, view))
        sources = [reading.Source(tx, filters)]
        marks = reading.read_traits(sources, facts)
        wordings = reading.read_wordings(sources, view, facts)
    return {fact.content for fact in facts if marks[fact.id]}, {fact.content: wordings[fact.id] for fact in facts}


def test_search_attaches_the_update_also_to_a_cached_answer(memory: Memory) -> None:
    old, _ = store_all(memory, OLD, "Invoices are numbered per customer")
    assert later_of(memory, "Frankfurt") == []
    before = memory.clock.at
    [new] = store_all(memory, MIDDLE)
    assert later_of(memory, "Frankfurt") == [MIDDLE]
    assert later_of(memory, "Frankfurt", as_of=before) == later_of(memory, "Frankfurt", known_at=before) == []
    assert [fact.id for fact in memory.call(ShowFact(id=old)).later] == [new]
    lines = format_hits(memory.call(SearchFacts(query="Frankfurt")).hits, [], times.parse(memory.clock.at))
    assert lines[2].startswith("  later, possibly related: [")
    assert MIDDLE in lines[2]
    [finding] = memory.call(AuditFacts(kinds=["update"])).findings
    assert finding.settle == [f"cortex revise {new[-8:]} --replaces {old[-8:]}"]


def test_link_direction_follows_fact_dates(memory: Memory) -> None:
    store_all(memory, MIDDLE)
    assert later_of(memory, "moved") == []
    memory.store(OLD, valid_from="2025-01-01T00:00:00Z")
    assert later_of(memory, "Frankfurt") == [MIDDLE]
    assert later_of(memory, "moved") == []


@pytest.mark.parametrize("remove", [RetractFact, ForgetFact])
def test_chain_survives_removal_of_its_middle_fact(memory: Memory, remove: type[RetractFact]) -> None:
    _, middle, _ = store_all(memory, OLD, MIDDLE, NEW)
    assert later_of(memory, "Frankfurt") == [NEW]
    memory.call(remove(id=middle))
    assert later_of(memory, "Frankfurt") == [NEW]


def test_a_new_fact_gets_one_link_also_across_databases(memory: Memory) -> None:
    memory.store("The nightly backup is encrypted", valid_from="2025-01-01")
    memory.store(OLD, private=True, valid_from="2025-01-01")
    update = OLD.replace("Tuesday", "Friday")
    store_all(memory, update)
    hits = memory.call(SearchFacts(query="nightly backup", mode="text")).hits
    assert [hit.fact.content for hit in hits if [fact.content for fact in hit.later] == [update]] == [OLD]


@pytest.mark.parametrize(
    ("text", "is_linked"),
    [("The nightly backup is encrypted", False), (MIDDLE, True), (OLD.replace("Frankfurt", "Dublin"), True)],
)
def test_facts_written_together_need_a_sign_of_change(memory: Memory, text: str, is_linked: bool) -> None:
    memory.store(OLD)
    memory.clock.advance(minutes=1)
    memory.store(text)
    assert later_of(memory, "Frankfurt") == [text] * is_linked


def test_one_line_does_not_update_a_section(memory: Memory) -> None:
    store_all(memory, f"Backups:\n- {OLD}\n- Restores need a ticket", MIDDLE)
    assert later_of(memory, "Frankfurt") == []


def test_weak_links_form_no_chain(memory: Memory) -> None:
    store_all(memory, OLD, MIDDLE, "Thursday standups moved to the small room")
    assert later_of(memory, "Frankfurt") == [MIDDLE]


def test_revised_text_loses_its_link(memory: Memory) -> None:
    _, middle = store_all(memory, OLD, MIDDLE)
    assert later_of(memory, "Frankfurt") == [MIDDLE]
    memory.call(ReviseFact(id=middle, content="Invoices are numbered per customer"))
    assert later_of(memory, "Frankfurt") == []


@pytest.mark.parametrize("old_is_private", [False, True])
def test_cross_database_links_are_stored_in_the_private_database(memory: Memory, old_is_private: bool) -> None:
    old = memory.store(OLD, private=old_is_private, valid_from="2025-01-01T00:00:00Z")
    memory.clock.advance(days=1)
    memory.store(MIDDLE, private=not old_is_private, valid_from="2025-02-01T00:00:00Z")
    assert later_of(memory, "Frankfurt") == [MIDDLE]
    assert [fact.content for fact in memory.call(ShowFact(id=old.id)).later] == [MIDDLE]
    with closing(memory.sql()) as shared:
        assert shared.execute("SELECT count(*) FROM fact_link").fetchall() == [(0,)]


def test_process_links_its_last_store_before_it_ends(memory: Memory) -> None:
    old, middle = store_all(memory, OLD, MIDDLE)
    memory.close()
    with closing(memory.sql()) as tx:
        assert tx.execute("SELECT earlier, later FROM fact_link").fetchall() == [(old, middle)]


def test_facts_from_before_an_upgrade_are_linked(memory: Memory) -> None:
    memory.hold_background()
    store_all(memory, OLD, MIDDLE)
    memory.close()
    with closing(memory.sql()) as tx:
        tx.execute("DELETE FROM pending; DELETE FROM link_queue")
        tx.execute("INSERT INTO link_progress VALUES ('unread_up_to', 2), ('unlinked_up_to', 2)")
    with memory.reopen() as upgraded:
        assert later_of(upgraded, "Frankfurt") == [MIDDLE]


def test_reads_do_not_wait_for_a_writer_to_link(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    old, _ = store_all(memory, OLD, MIDDLE)
    memory.close()
    with closing(memory.sql()) as tx:
        tx.execute("DELETE FROM pending; DELETE FROM link_queue; DELETE FROM fact_link")
        tx.execute("INSERT INTO link_progress VALUES ('unlinked_up_to', 2)")
    monkeypatch.setattr(link_schedule.LinkThread, "wake", lambda _: None)

    with memory.reopen() as reader:
        with closing(memory.sql()) as writer, monkeypatch.context() as patch:
            patch.setattr(linker, "LOCK_WAIT_MS", 0)
            writer.execute("BEGIN IMMEDIATE")
            assert reader.call(ShowFact(id=old)).later == []
            assert reader.app.context.semantic_index.trouble is None
        assert later_of(reader, "Frankfurt") == [MIDDLE]


def test_unvouched_fact_is_never_shown_as_a_later_fact(memory: Memory) -> None:
    memory.call(AddAgent(name="stranger", trust="untrusted"))
    store_all(memory, OLD)
    memory.clock.advance(days=1)
    memory.call(StoreFact(content=MIDDLE), actor="stranger")

    for query in (None, "nightly backup"):
        facts = memory.call(Recall(query=query)).facts
        assert [(fact.content, fact.vouched, fact.later) for fact in facts] == [(OLD, True, []), (MIDDLE, False, [])]
    assert [hit.later for hit in memory.call(SearchFacts(query="nightly backup")).hits] == [[], []]


def test_status_and_repeats_are_recognised(memory: Memory) -> None:
    passing = ["Currently working on the label printer", "Next step: wire the router", "Ran the suite, 212 passed"]
    lasting = [
        "All tests must pass before a merge",
        "Working on the sorter requires the VPN",
        "Next.js serves the site",
        "Waiting for the lock times out after 30 s",
        "We're testing with vitest, not jest",
        "I'm working from Berlin",
        "Bumped Django to 5.1, 212 tests passed",
        "Finished replacing the mailer with Postmark",
    ]
    store_all(memory, *passing, *lasting, OLD, f"Note: {OLD}")
    marked, wordings = read_traits(memory)
    assert marked == set(passing)
    assert wordings[OLD].latest.content == f"Note: {OLD}"
    assert wordings[OLD].total == 2


def test_episodes_get_no_links(memory: Memory) -> None:
    store_all(memory, OLD)
    sessions = []
    for number, text in enumerate(("The nightly backup runs on Tuesday.", "The nightly backup runs on Sunday.")):
        memory.clock.advance(days=1)
        content = f"Session in Codex\nFiles written: backup.sh\nOutcome: “{text}”"
        sessions.append(memory.store(content, type="episode", key=f"session {number}").id)
    assert later_of(memory, "Frankfurt") == []
    assert [fact.id for fact in memory.call(ShowFact(id=sessions[0])).later] == []


@needs_model
def test_model_links_paraphrases_but_not_russian_text(memory_factory: Callable[..., Memory]) -> None:
    memory = memory_factory(embedder_folder=MODELS)
    russian = ["Сборка запускается по средам", "Сборка теперь запускается в субботу"]
    update = "The application authenticates people with passkeys"
    store_all(memory, "Users log in with a password", *russian, update)
    memory.call(EmbedFacts())
    assert later_of(memory, "password") == [update]
    assert later_of(memory, "средам") == russian[1:]
    assert memory.call(AuditFacts(kinds=["duplicate"])).findings == []


def test_memory_is_released_after_bulk_linking(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    trimmed = threading.Event()
    monkeypatch.setattr(process_memory, "trim", trimmed.set)
    for name in ("IDLE_SECONDS", "BACKLOG_QUIET_SECONDS"):
        monkeypatch.setattr(link_schedule, name, 0)
    facts = [NewFact(content=f"Shelf {number} holds spare parts") for number in range(3 * linker.BULK_FACTS)]

    memory.call(StoreFacts(facts=facts))
    memory.app.context.semantic_index.linking.wake()

    assert trimmed.wait(60)
    with closing(memory.sql()) as tx:
        assert progress.count_waiting(tx) == (0, 0)


def test_read_on_a_server_triggers_deferred_linking(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("IDLE_SECONDS", "QUIET_WAIT_SECONDS_MAX", "LINK_BEFORE_READ_SECONDS"):
        monkeypatch.setattr(link_schedule, name, 600)
    monkeypatch.setattr(link_schedule, "QUIET_SECONDS", 0)
    index = memory.app.context.semantic_index
    index.links_before_reads = False
    store_all(memory, OLD, MIDDLE)
    run_round = index.linker.run_round

    async def wake_during_round(**options: bool | int) -> bool:
        index.linking.wake()
        return await run_round(**options)

    monkeypatch.setattr(index.linker, "run_round", wake_during_round)
    index.linking.wake()  # as the deriving thread does, at a time of its own

    assert later_of(memory, "Frankfurt") == [MIDDLE]


def test_read_on_a_busy_server_does_not_wait_for_links(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("QUIET_SECONDS", "IDLE_SECONDS", "QUIET_WAIT_SECONDS_MAX", "BUSY_SECONDS", "BUSY_WAIT_SECONDS"):
        monkeypatch.setattr(link_schedule, name, 600)
    monkeypatch.setattr(link_schedule, "LINK_BEFORE_READ_SECONDS", 600)
    index = memory.app.context.semantic_index
    index.links_before_reads = False
    store_all(memory, OLD, MIDDLE)
    index.linking.wake()
    for _ in range(link_schedule.BUSY_READS):
        later_of(memory, "Frankfurt")

    monkeypatch.setattr(link_schedule, "QUIET_SECONDS", 0)  # the stores pause, as during a slow disk write
    assert later_of(memory, "Frankfurt") == []

    monkeypatch.setattr(link_schedule, "BUSY_SECONDS", 0)
    assert later_of(memory, "Frankfurt") == [MIDDLE]


def test_waiting_read_is_released_once_the_server_is_busy(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("QUIET_SECONDS", "IDLE_SECONDS", "QUIET_WAIT_SECONDS_MAX", "BUSY_SECONDS", "LINK_BEFORE_READ_SECONDS"):
        monkeypatch.setattr(link_schedule, name, 600)
    index = memory.app.context.semantic_index
    index.links_before_reads = False
    index.close()
    store_all(memory, OLD, MIDDLE)
    thread = link_schedule.LinkThread(index.linker, index.record_error, lambda: 0, lambda: False)

    async def meet_steady_load(**_options: object) -> bool:
        thread.wake()
        for _ in range(link_schedule.BUSY_READS):
            thread.let_read_pass()
        return False

    monkeypatch.setattr(index.linker, "run_round", meet_steady_load)
    thread.wake()

    try:
        memory.run(asyncio.wait_for(thread.hurry(during_stores=True), 60))
        assert thread.is_busy
    finally:
        thread.stop()


def test_loaded_server_links_once_it_has_spare_time(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("QUIET_SECONDS", "QUIET_WAIT_SECONDS_MAX", "BUSY_SECONDS"):
        monkeypatch.setattr(link_schedule, name, 600)
    monkeypatch.setattr(link_schedule, "BUSY_WAIT_SECONDS", 0.001)
    index = memory.app.context.semantic_index
    index.links_before_reads = False
    index.close()
    store_all(memory, OLD, MIDDLE)
    thread = link_schedule.LinkThread(index.linker, index.record_error, lambda: 0, lambda: False)
    thread.record_commit()
    for _ in range(link_schedule.BUSY_READS):
        thread.let_read_pass()
    cpu_seconds = queue.Queue()
    monkeypatch.setattr(
        link_schedule, "time", SimpleNamespace(monotonic=time.monotonic, process_time=cpu_seconds.get_nowait)
    )
    linked = threading.Event()
    unread_at_round = []
    run_round = index.linker.run_round

    async def record_round(**options: object) -> bool:
        unread_at_round.append(cpu_seconds.qsize())
        has_linked = await run_round(**options)
        linked.set()
        return has_linked

    monkeypatch.setattr(index.linker, "run_round", record_round)
    for seconds in (0, 1, 1, 2, 2, 2):  # two loaded periods, then an idle one
        cpu_seconds.put(seconds)

    thread.wake()
    linked.wait(60)
    thread.stop()

    assert unread_at_round == [0]
    assert later_of(memory, "Frankfurt") == [MIDDLE]


@pytest.mark.parametrize(("seconds", "left"), [(0, [2, 1, 0]), (600, [0])])
def test_brief_round_ends_when_its_time_is_used(
    memory: Memory, monkeypatch: pytest.MonkeyPatch, seconds: float, left: list[int]
) -> None:
    monkeypatch.setattr(linker, "BRIEF_ROUND_SECONDS", seconds)
    index = memory.app.context.semantic_index
    index.links_before_reads = False
    index.close()
    store_all(memory, OLD, MIDDLE, NEW)

    waiting = []
    while memory.run(index.linker.run_round(large=False, is_brief=True)):
        with closing(memory.sql()) as tx:
            waiting.append(progress.count_waiting(tx).fresh)

    assert waiting == left
    assert later_of(memory, "Frankfurt") == [NEW]


@pytest.mark.parametrize("order", [(True, False), (False, True)])
def test_search_without_related_facts_differs_only_in_them(memory: Memory, order: tuple[bool, bool]) -> None:
    store_all(memory, OLD, MIDDLE, f"{OLD} again")

    hits = {related: memory.call(SearchFacts(query="nightly backup", related=related)).hits for related in order}

    assert any(hit.later for hit in hits[True])
    assert any(hit.similar_to for hit in hits[True])
    assert hits[False] == [structs.replace(hit, similar_to=[], later=[]) for hit in hits[True]]


def test_steady_writes_do_not_starve_a_large_backlog(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("IDLE_SECONDS", "BACKLOG_WAIT_SECONDS_MAX"):
        monkeypatch.setattr(link_schedule, name, 0)
    monkeypatch.setattr(progress, "SMALL_BACKLOG", 1)
    index = memory.app.context.semantic_index
    index.links_before_reads = False
    index.close()
    store_all(memory, OLD, MIDDLE)
    with closing(memory.sql()) as tx:
        tx.execute("UPDATE link_queue SET task = ?", (tables.BACKLOG,))
    linked = threading.Event()

    def wake_during_round() -> bool:
        thread.wake()
        if index.linker.database.try_read_now(progress.count_waiting) == (0, 0):
            linked.set()
        return False

    thread = link_schedule.LinkThread(index.linker, index.record_error, lambda: 0, is_blocked=wake_during_round)

    thread.wake()
    linked.wait(60)
    thread.stop()

    assert later_of(memory, "Frankfurt") == [MIDDLE]
