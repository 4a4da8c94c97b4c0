"""Slack's export, as a folder, an archive or one day's file."""

import json
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import cortex
from cortex.documents.imports.import_files import ImportFiles, ImportReport
from cortex.memory.model import Fact
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from memory_harness import Memory

DAY = "ops/2024-01-02.json"
MESSAGES = [
    {"user": "U02", "subtype": "channel_join", "text": "<@U02> has joined the channel"},
    {"user": "U01", "user_profile": {"real_name": "Ana Lee"}, "text": "<@U02> deploy in <#C01> if load &lt; 5"},
    {"user": "U02", "text": "<!here> see <https://a.example/?a=1&amp;copy=2|the plan>", "thread_ts": "1704100000.0001"},
    {"subtype": "bot_message", "username": "CI", "text": "", "attachments": [{"fallback": "Build passed"}]},
    {"user": "USLACKBOT", "subtype": "tombstone", "text": "This message was deleted."},
]
TEXTS = [
    "Ana Lee: @Ben Roth deploy in #ops if load < 5",
    "Ben Roth: @here see [the plan](https://a.example/?a=1&copy=2)",
    "CI: Build passed",
]


@pytest.fixture
def export(tmp_path: Path) -> Path:
    root = tmp_path / "export"
    (root / "ops").mkdir(parents=True)
    lists = {
        "users.json": [{"id": "U02", "name": "ben", "profile": {"real_name": "Ben Roth", "display_name": ""}}],
        "channels.json": [{"id": "C01", "name": "ops"}],
        DAY: [{"type": "message", "ts": f"170419680{n}.000000", **message} for n, message in enumerate(MESSAGES)],
    }
    for name, values in lists.items():
        (root / name).write_text(json.dumps(values, indent=4))
    return root


def import_path(memory: Memory, path: Path | str, **request: Any) -> ImportReport:
    memory.clock.advance(minutes=1)
    report = memory.call(ImportFiles(paths=[str(path)], **request))
    memory.clock.advance(minutes=1)
    return report


def list_facts(memory: Memory, **request: Any) -> list[Fact]:
    return sorted(memory.call(ListFacts(**request)).facts, key=lambda fact: fact.content)


def list_texts(memory: Memory, **request: Any) -> list[str]:
    return [fact.content for fact in list_facts(memory, **request)]


@pytest.mark.parametrize("shape", ["folder", "zip", "channel", "file"])
def test_messages_have_names_dates_and_threads(memory: Memory, export: Path, shape: str) -> None:
    archive = shutil.make_archive(str(export), "zip", export)
    paths = {"folder": export, "zip": archive, "channel": export / "ops", "file": export / DAY}

    assert import_path(memory, paths[shape]).complete

    assert list_texts(memory) == TEXTS
    first, reply, last = list_facts(memory)
    assert first.valid_from.startswith("2024-01-02T12:00:01")
    assert first.thread == last.thread != reply.thread
    again = import_path(memory, export)
    assert again.stored + again.revised + again.ended == 0


def test_a_file_outside_its_export_reports_unknown_people(memory: Memory, export: Path, tmp_path: Path) -> None:
    report = import_path(memory, shutil.copy(export / DAY, tmp_path / "day.json"))

    assert list_texts(memory)[0] == "Ana Lee: @U02 deploy in #C01 if load < 5"
    assert "keep their ids" in report.files[0].notices[0]


@pytest.mark.parametrize("name", ["users.json", DAY])
def test_a_damaged_export_is_reported(memory: Memory, export: Path, name: str) -> None:
    (export / name).write_bytes((export / name).read_bytes()[:-20])

    assert not import_path(memory, export).complete


@pytest.mark.parametrize("is_archive", [False, True])
@pytest.mark.parametrize(
    ("listing", "channel", "folder"),
    [
        ("dms.json", {"id": "D01"}, "D01"),
        ("groups.json", {"id": "G01", "name": "salaries"}, "salaries"),
        ("mpims.json", {"id": "G02", "name": "mpdm-ana--ben-1"}, "mpdm-ana--ben-1"),
        ("dms.json", {"id": "D01"}, "D024BE91L"),
    ],
)
def test_private_conversations_stay_private(
    export: Path, tmp_path: Path, listing: str, channel: dict[str, str], folder: str, is_archive: bool
) -> None:
    (export / listing).write_text(json.dumps([channel]))
    (export / folder).mkdir()
    message = {**MESSAGES[1], "type": "message", "ts": "1704196800.000000", "text": "I am interviewing elsewhere"}
    (export / folder / "2024-01-02.json").write_text(json.dumps([message]))
    path = shutil.make_archive(str(export), "zip", export) if is_archive else export

    with cortex.open(tmp_path / "data" / "a.db", home=tmp_path / "home", embedder_kind="none") as memory:
        assert memory.import_files([str(path)]).complete
        texts = [fact.content for fact in memory.list_facts()]

    assert sorted(texts) == sorted([*TEXTS, "Ana Lee: I am interviewing elsewhere"])
    assert b"interviewing" not in (tmp_path / "data" / "a.db").read_bytes()
    assert b"Build passed" in (tmp_path / "data" / "a.db").read_bytes()


@pytest.mark.parametrize("name", ["ops", DAY])
def test_a_channel_outside_its_export_is_private(export: Path, tmp_path: Path, name: str) -> None:
    shutil.copytree(export / "ops", tmp_path / "ops")

    with cortex.open(tmp_path / "data" / "a.db", home=tmp_path / "home", embedder_kind="none") as memory:
        assert memory.import_files([str(tmp_path / name)]).complete
        assert "CI: Build passed" in [fact.content for fact in memory.list_facts()]

    assert b"Build passed" not in (tmp_path / "data" / "a.db").read_bytes()


def test_a_log_with_similar_keys_is_not_slack(memory: Memory, export: Path) -> None:
    (export / DAY).write_text('[{"type": "message", "ts": 1704196800, "text": "Disk full"}]')

    assert import_path(memory, export / DAY).files[0].format == "jsonl"


def test_messages_that_were_read_as_rows_are_replaced(memory: Memory, export: Path) -> None:
    memory.call(PinFact(id=import_as_rows(memory, export).id))

    import_path(memory, export)

    assert list_texts(memory) == TEXTS
    assert list_texts(memory, pinned=True) == TEXTS[:1]


@pytest.mark.parametrize(
    ("decide", "remaining"),
    [(ForgetFact, []), (RetractFact, []), (lambda **fact: ReviseFact(**fact, content="Never"), ["Never"])],
)
def test_decisions_about_rows_apply_to_their_messages(
    memory: Memory, export: Path, decide: Callable[..., Any], remaining: list[str]
) -> None:
    memory.call(decide(id=import_as_rows(memory, export).id))

    for _ in range(2):
        import_path(memory, export)
        assert list_texts(memory) == TEXTS[1:] + remaining


def test_a_row_that_two_days_shared_becomes_two_messages(memory: Memory, export: Path) -> None:
    next_day = export / "ops" / "2024-01-03.json"
    next_day.write_text((export / DAY).read_text().replace("17041968", "17042832"))
    import_as_rows(memory, export)
    import_path(memory, next_day, columns=["content=text"])

    import_path(memory, export)

    assert list_texts(memory) == sorted(TEXTS * 2)


def import_as_rows(memory: Memory, export: Path) -> Fact:
    """Import the day as earlier releases did, and return the fact of Ana's message."""
    import_path(memory, export / DAY, columns=["content=text"])
    return next(fact for fact in list_facts(memory) if "deploy" in fact.content)
