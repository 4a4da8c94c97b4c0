"""The activity record: its limits, how events are joined into sessions, and what an API key sees of them."""

import multiprocessing
from pathlib import Path
from typing import Any

import pytest

from cortex.base import times
from cortex.errors import NotFound
from cortex.integrations.clients import HOSTS
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.permissions import Permissions
from cortex.sessions.activity import record as records
from cortex.sessions.activity.client_names import KNOWN_CLIENTS
from cortex.sessions.activity.events import FactRef, RecordedEvent, make_fact_ref
from cortex.sessions.activity.installed import CLIENT_BY_FILE
from cortex.sessions.activity.joining import join_sessions
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.activity.shown import has_complete_record
from cortex.sessions.ops.activity.model import ListActivity
from memory_harness import Memory

NOW = times.now()


def make_event(minutes: float = 0, kind: Any = "briefing", **fields: Any) -> RecordedEvent:
    given = {"client": "codex", "agent": "codex@laptop", "project": "work", "source": "one", **fields}
    return RecordedEvent(at=times.add_seconds(NOW, seconds=60 * minutes), kind=kind, **given)


def locate(memory: Memory) -> ActivityRecord:
    return ActivityRecord.locate(memory.app.context.settings)


def join(*events: RecordedEvent) -> list[list[str]]:
    return sorted([event.source for event in session.events] for session in join_sessions(events))


def test_a_tool_call_joins_the_session_of_its_process() -> None:
    first = make_event(0, source="a", processes=(11, 10))
    second = make_event(1, source="b", processes=(21, 20))

    joined = join(first, second, make_event(2, "tool", source="A", processes=(10,)))

    assert joined == [["a", "A"], ["b"]]


def test_a_server_follows_its_client_into_the_next_session() -> None:
    hook = {"processes": (10,)}
    call = {"kind": "tool", "source": "A", "processes": (10,)}
    events = make_event(0, source="a", **hook), make_event(1, **call), make_event(2, source="b", **hook)

    assert join(*events, make_event(3, **call)) == [["a", "A"], ["b", "A"]]


@pytest.mark.parametrize(
    ("minutes", "fields", "joins"),
    [
        (1, {}, True),
        (121, {}, False),
        (1, {"project": "other"}, False),
        (1, {"client": "cursor"}, False),
        (1, {"has_key": True, "agent": "codex@elsewhere"}, False),
    ],
)
def test_events_without_a_process_join_by_client_project_and_time(
    minutes: int, fields: dict[str, Any], joins: bool
) -> None:
    joined = join(make_event(source="a"), make_event(minutes, "tool", source="A", **fields))

    assert ([["a", "A"]] if joins else [["A"], ["a"]]) == joined


def test_old_events_are_deleted(memory: Memory) -> None:
    record = locate(memory)
    record.append(make_event(-32 * 24 * 60, source="old"))
    record.append(make_event(source="new"))

    assert b"old" not in b"".join(record.read_segments())
    assert [event.source for event in record.read_events()] == ["new"]
    assert has_complete_record(memory.app.context.settings, "codex@laptop")


def test_full_record_drops_its_oldest_events_and_reports_it(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "SEGMENT_BYTES_MAX", 1_000)
    monkeypatch.setattr(records, "RECORD_BYTES_MAX", 5_000)
    record = locate(memory)
    for number in range(200):
        record.append(make_event(tokens=number))

    kept = [event.tokens for event in record.read_events()]

    assert list(range(kept[0], 200)) == kept
    assert 2_000 < sum(map(len, record.read_segments())) <= 5_000
    assert not has_complete_record(memory.app.context.settings, "codex@laptop")


def test_damaged_line_does_not_affect_other_events(memory: Memory) -> None:
    record = locate(memory)
    record.append(make_event(source="before"))
    (path,) = record.folder.glob("*.jsonl")
    path.write_bytes(path.read_bytes() + b'\n\xff[1]\n{"at":"2026')
    record.append(make_event(source="after"))

    assert [event.source for event in record.read_events()] == ["before", "after"]


def append_many(folder: Path, source: str) -> None:
    records.SEGMENT_BYTES_MAX = 4_000
    records.APPEND_WAIT_SECONDS = 60
    for number in range(100):
        ActivityRecord(folder).append(
            make_event(source=source, tokens=number, shown=(FactRef("kept"), FactRef("gone")))
        )


def test_processes_append_while_another_removes_a_fact(tmp_path: Path) -> None:
    record = ActivityRecord(tmp_path / "memory.db.activity")
    context = multiprocessing.get_context("spawn")
    writers = [context.Process(target=append_many, args=(record.folder, name)) for name in "ab"]
    for writer in writers:
        writer.start()
    for writer in writers:
        while writer.is_alive():
            record.remove_facts(["gone"])
            writer.join(0.01)  # the lock is not fair, so a loop without a pause would starve the writers
    record.remove_facts(["gone"])

    found = sorted((event.source, event.tokens, event.shown) for event in record.read_events())

    assert [(name, number, (FactRef("kept"),)) for name in "ab" for number in range(100)] == found


def test_an_api_key_sees_no_private_fact_and_no_other_project(memory: Memory) -> None:
    own = memory.store("Tea at four")
    other = memory.store("Coffee at nine", project="other")
    private = memory.store("I prefer quokka tea", private=True)
    record = locate(memory)
    record.append(make_event(0, shown=tuple(map(make_fact_ref, (own, other, private))), tokens=500))
    record.append(make_event(1, "tool", changed=(make_fact_ref(private),), shown=(make_fact_ref(own),), tokens=50))
    record.append(make_event(2, project="other", client="cursor", shown=(make_fact_ref(other),)))

    def read(**grant: Any) -> list[list[list[str]]]:
        sessions = memory.call(ListActivity(full=True), grant=Permissions(**grant)).sessions
        return [[[fact.id for fact in (*event.changed, *event.shown)] for event in one.events] for one in sessions]

    limited = {"key": "k", "reach": ProjectAccess(("work",))}
    assert read() == [[[other.id]], [[own.id, other.id, private.id], [private.id, own.id]]]
    assert read(key="k", scope="read") == [[[other.id]], [[own.id, other.id]]]
    assert read(**limited) == [[[own.id]]]
    activity = memory.call(ListActivity(), grant=Permissions(**limited))
    assert activity.sessions[0].tokens == 3
    assert [client.name for client in activity.clients] == ["codex"]


def test_revision_number_reused_after_a_restore_is_unknown(memory: Memory) -> None:
    fact = memory.store("Tea at four")
    locate(memory).append(make_event(shown=(FactRef(fact.id, 1, times.add_seconds(fact.recorded_at, seconds=-60)),)))

    (told,) = memory.call(ListActivity(session="last")).sessions[0].events[0].shown

    assert told.state == "unknown"
    assert told.content == ""


def test_truncated_session_list_is_flagged(memory: Memory) -> None:
    for minute in range(3):
        locate(memory).append(make_event(minute, source=str(minute)))

    pages = [memory.call(ListActivity(limit=limit)) for limit in (2, 3)]

    assert [(len(page.sessions), page.more) for page in pages] == [(2, True), (3, False)]
    assert memory.call(ListActivity(client="cursor")).sessions == []


def test_client_tables_match_the_installer() -> None:
    assert [host.name for host in HOSTS] == list(KNOWN_CLIENTS)
    for host in (host for host in HOSTS if host.name in CLIENT_BY_FILE.values()):  # newer records name their clients
        for name in (*host.servers.files.user, *host.servers.files.project):
            assert host.name == next(client for pattern, client in CLIENT_BY_FILE.items() if Path(name).match(pattern))


def test_api_key_cannot_see_projects_with_only_private_facts(memory: Memory) -> None:
    memory.store("Tea at four")
    memory.store("I prefer quokka tea", project="diary", private=True)
    record = locate(memory)
    record.append(make_event(0))
    record.append(make_event(1, project="diary", client="cursor"))
    record.append(make_event(2, "tool", project="empty", has_key=True))
    key = Permissions(key="k", scope="admin")
    owners = memory.call(ListActivity()).sessions

    assert [session.project for session in owners] == ["empty", "diary", "work"]
    assert [session.project for session in memory.call(ListActivity(), grant=key).sessions] == ["empty", "work"]
    assert memory.call(ListActivity(client="claude"), grant=key).other_clients == ["codex"]
    with pytest.raises(NotFound):
        memory.call(ListActivity(session=owners[1].id), grant=key)
