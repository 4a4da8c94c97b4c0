"""Agents' receipt files: appended receipts survive crashes, and damage is reported."""

import json
import os
import random
import stat
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import structs

import forked
from cortex.base import limits
from cortex.errors import Corrupt, Invalid, TooLarge, Unavailable
from cortex.ledger.verified_state import ReceiptsPosition
from cortex.trust.votes.receipts import receipt_file
from cortex.trust.votes.receipts.receipt import AgentReceipt
from cortex.trust.votes.receipts.receipt_file import ReceiptsReading

SEED = 20_261_121

APPENDS = """
import sys
from pathlib import Path
from cortex.trust.votes.receipts import receipt_file
from cortex.trust.votes.receipts.receipt import AgentReceipt
path, who, count = Path(sys.argv[1]), sys.argv[2], int(sys.argv[3])
print("ready", flush=True)
sys.stdin.readline()
for number in range(count):
    ballot = {"id": f"{who}-{number}", "vote": 1}
    receipt_file.append(path, AgentReceipt(ballot=ballot, sig="0" * 128, idx=number, leaf="x" * (number % 97 * 100)))
    print(number, flush=True)
"""

FULL_DISK = """
import resource, sys
from pathlib import Path
from cortex.errors import CortexError
from cortex.trust.votes.receipts import receipt_file
from cortex.trust.votes.receipts.receipt import AgentReceipt
path, room = Path(sys.argv[1]), int(sys.argv[2])
resource.setrlimit(resource.RLIMIT_FSIZE, (room, room))
try:
    receipt_file.append(path, AgentReceipt(ballot={"id": "late"}, sig="0" * 128, idx=1, leaf="leaf"))
except CortexError as error:
    print(error.kind, error)
"""

texts = st.text(st.characters(exclude_categories=["Cs"]), max_size=20)
some = st.builds(
    AgentReceipt,
    ballot=st.dictionaries(texts, st.none() | st.integers(-limits.SEQ_MAX, limits.SEQ_MAX) | texts, max_size=4).flatmap(
        lambda ballot: texts.filter(bool).map(lambda found: {**ballot, "id": found})
    ),
    sig=st.text("0123456789abcdef", min_size=128, max_size=128),
    idx=st.integers(0, limits.SEQ_MAX),
    leaf=texts,
    promise=st.none() | texts,
    proof=st.none() | texts,
)


def receipt(ballot_id: str = "a", idx: int = 0, **given: str | None) -> AgentReceipt:
    return AgentReceipt(ballot={"id": ballot_id, "vote": 1}, sig="ab" * 64, idx=idx, leaf='{"idx":0}', **given)


def ids(path: Path) -> list[str]:
    return [found.id for found in receipt_file.read(path)]


def start(path: Path, who: str, count: int) -> subprocess.Popen[str]:
    process = forked.Popen(
        [sys.executable, "-c", APPENDS, str(path), who, str(count)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert process.stdout is not None
    assert process.stdout.readline() == "ready\n"
    return process


def go(process: subprocess.Popen[str]) -> None:
    assert process.stdin is not None
    process.stdin.write("go\n")
    process.stdin.flush()


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "agents" / "log" / "bob.receipts"


def test_missing_file_has_no_receipts(path: Path) -> None:
    assert list(receipt_file.read(path)) == []
    assert receipt_file.read_latest(path) == {}
    assert not path.parent.exists()


def test_a_receipt_is_one_line_of_json(path: Path) -> None:
    receipt_file.append(path, receipt(promise="a\nb\n"))

    line = path.read_text()

    assert line.count("\n") == 1
    assert list(json.loads(line)) == ["ballot", "sig", "idx", "leaf", "promise", "proof"]
    assert json.loads(line) == {
        "ballot": {"id": "a", "vote": 1},
        "sig": "ab" * 64,
        "idx": 0,
        "leaf": '{"idx":0}',
        "promise": "a\nb\n",
        "proof": None,
    }


@settings(max_examples=40)
@given(st.lists(some, max_size=6))
def test_receipts_are_read_in_append_order(
    tmp_path_factory: pytest.TempPathFactory, appended: list[AgentReceipt]
) -> None:
    path = tmp_path_factory.mktemp("receipts") / "bob.receipts"

    for one in appended:
        receipt_file.append(path, one)

    assert appended == list(receipt_file.read(path))


@settings(max_examples=60)
@given(some, some, st.integers(0, 10_000), st.integers(0, 40))
def test_truncated_last_line_is_ignored_and_replaced(
    tmp_path_factory: pytest.TempPathFactory, first: AgentReceipt, torn: AgentReceipt, cut: int, nuls: int
) -> None:
    path = tmp_path_factory.mktemp("receipts") / "bob.receipts"
    receipt_file.append(path, first)
    size = path.stat().st_size
    receipt_file.append(path, torn)
    # One byte less than the object itself: the object without its newline is whole.
    kept = size + cut % (path.stat().st_size - size - 1)
    path.write_bytes(path.read_bytes()[:kept] + b"\0" * nuls)

    before = list(receipt_file.read(path))
    receipt_file.append(path, torn)

    assert [first] == before
    assert list(receipt_file.read(path)) == [first, torn]


def test_complete_last_line_without_a_newline_is_preserved(path: Path) -> None:
    receipt_file.append(path, receipt("a"))
    receipt_file.append(path, receipt("b"))
    path.write_bytes(path.read_bytes().rstrip(b"\n"))

    before = ids(path)
    receipt_file.append(path, receipt("c"))

    assert before == ["a", "b"]
    assert ids(path) == ["a", "b", "c"]


@pytest.mark.skipif(os.name == "nt", reason="needs POSIX modes")
def test_receipts_and_folders_are_private(path: Path) -> None:
    before = os.umask(0)
    try:
        receipt_file.append(path, receipt())
    finally:
        os.umask(before)

    modes = [stat.S_IMODE(found.stat().st_mode) for found in (path, path.parent, path.parent.parent)]
    assert modes == [0o600, 0o700, 0o700]


@pytest.mark.parametrize(
    "line",
    [
        b"\n",
        b"junk\n",
        b"{}\n",
        b'{"ballot":{"id":"a"},"sig":"00","idx":0,"leaf":""}\n',
        b'{"ballot":{"id":""},"sig":"%b","idx":0,"leaf":""}\n' % (b"0" * 128),
        b'{"ballot":{},"sig":"%b","idx":0,"leaf":""}\n' % (b"0" * 128),
        b'{"ballot":{"id":"a"},"sig":"%b","idx":-1,"leaf":""}\n' % (b"0" * 128),
        b'{"ballot":{"id":"a"},"sig":"%b","idx":0,"leaf":"","more":1}\n' % (b"0" * 128),
        b'{"ballot":{"id":"a","deep":%b}}\n' % (b"[" * 100_000),
        b'{"ballot":{"id":"\xff"}}\n',
        b"\0\0\0\n",
        b"x" * (limits.RECEIPT_LINE_BYTES_MAX + 10) + b"\n",
    ],
    ids=["blank", "junk", "empty", "sig", "no-id", "without-id", "idx", "more", "deep", "binary", "nul", "long"],
)
def test_damage_in_the_middle_is_named_by_its_line(path: Path, line: bytes) -> None:
    receipt_file.append(path, receipt("a"))
    good = path.read_bytes()
    path.write_bytes(good + line + good)

    found = receipt_file.read(path)

    assert receipt("a") == next(found)
    with pytest.raises(Corrupt, match="line 2"):
        next(found)
    with pytest.raises(Corrupt, match="line 2"):
        receipt_file.read_latest(path)


@pytest.mark.parametrize(
    "tail", [b"notes of mine", b"{", b'{"ballot":' + b"x" * limits.RECEIPT_LINE_BYTES_MAX, b'{"name":'], ids=len
)
def test_only_crash_leftovers_are_truncated(path: Path, tail: bytes) -> None:
    receipt_file.append(path, receipt("a"))
    content = path.read_bytes() + tail
    path.write_bytes(content)

    if tail == b"{":
        receipt_file.append(path, receipt("b"))
        assert ids(path) == ["a", "b"]
        return
    for attempt in (lambda: receipt_file.append(path, receipt("b")), lambda: list(receipt_file.read(path))):
        with pytest.raises(Corrupt, match="that are not a receipt"):
            attempt()
    assert content == path.read_bytes()


def test_later_line_extends_a_ballots_receipt(path: Path) -> None:
    for one in (receipt("a", promise="word"), receipt("b"), receipt("a", proof="proof"), receipt("a", proof="newer")):
        receipt_file.append(path, one)

    known = receipt_file.read_latest(path)

    assert {"a": receipt("a", promise="word", proof="newer"), "b": receipt("b")} == known
    assert list(known) == ["b", "a"]


def test_ballot_at_another_index_does_not_inherit_the_proof(path: Path) -> None:
    receipt_file.append(path, receipt("a", idx=7, promise="word", proof="proof"))
    receipt_file.append(path, receipt("a", idx=5))

    assert {"a": receipt("a", idx=5)} == receipt_file.read_latest(path)
    assert [found.idx for found in receipt_file.read(path)] == [7, 5]


def test_two_ballots_with_one_id_are_distinguished(path: Path) -> None:
    first = receipt("a", promise="p")
    second = structs.replace(receipt("a"), ballot={"id": "a", "vote": -1})
    for one in (first, second, receipt("a", proof="q")):
        receipt_file.append(path, one)

    known = receipt_file.read_ballots(path)

    assert {second.key: second, first.key: receipt("a", promise="p", proof="q")} == known
    assert {"a": receipt("a", promise="p", proof="q")} == receipt_file.read_latest(path)


def test_exceeding_the_receipt_limit_is_reported(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RECEIPTS_MAX", 2)
    for name in ("a", "b", "b"):
        receipt_file.append(path, receipt(name))
    full = len(receipt_file.read_latest(path))
    receipt_file.append(path, receipt("c"))

    with pytest.raises(TooLarge, match="RECEIPTS_MAX"):
        receipt_file.read_latest(path)

    assert full == 2


@pytest.mark.parametrize(
    "given",
    [
        {"sig": "AB" * 64},
        {"sig": "ab" * 63},
        {"sig": "ab" * 64 + "\n"},
        {"idx": -1},
        {"idx": limits.SEQ_MAX + 1},
        {"idx": 1.5},
        {"leaf": "\ud800"},
        {"leaf": None},
        {"ballot": {"id": "a", "vote": 0.5}},
        {"ballot": {"id": "a", "vote": True}},
        {"ballot": {"id": "a", "vote": [1]}},
        {"ballot": {"id": "a", "b": b"x"}},
        {"ballot": {"id": "a", 1: "x"}},
        {"promise": 1},
    ],
    ids=repr,
)
def test_unparsable_receipt_is_not_written(path: Path, given: dict[str, object]) -> None:
    fields = {"ballot": {"id": "a"}, "sig": "ab" * 64, "idx": 0, "leaf": "", **given}

    with pytest.raises(Invalid):
        receipt_file.append(path, AgentReceipt(**fields))  # type: ignore[arg-type]

    assert not path.exists()


def test_line_length_is_limited(path: Path) -> None:
    receipt_file.append(path, receipt())
    room = limits.RECEIPT_LINE_BYTES_MAX - path.stat().st_size
    longest = receipt("b", promise="x" * (room + len("null") - len('""')))
    receipt_file.append(path, longest)

    with pytest.raises(TooLarge, match="RECEIPT_LINE_BYTES_MAX"):
        receipt_file.append(path, receipt("b", promise="x" * (room + len("null") - len('""') + 1)))

    receipt_file.append(path, receipt("c"))
    assert [receipt(), longest, receipt("c")] == list(receipt_file.read(path))


def test_torn_line_of_maximum_length_is_detected(path: Path) -> None:
    receipt_file.append(path, receipt())
    good = path.read_bytes()
    path.write_bytes(good + b'{"ballot":' + b"x" * (limits.RECEIPT_LINE_BYTES_MAX - 10))

    receipt_file.append(path, receipt("b"))

    assert ids(path) == ["a", "b"]


@pytest.mark.skipif(os.name == "nt", reason="needs a sparse file")
def test_file_at_its_size_limit_refuses_appends(path: Path) -> None:
    receipt_file.append(path, receipt())
    os.truncate(path, receipt_file.RECEIPTS_BYTES_MAX)

    with pytest.raises(TooLarge, match="RECEIPTS_BYTES_MAX"):
        receipt_file.append(path, receipt("b"))

    assert path.stat().st_size == receipt_file.RECEIPTS_BYTES_MAX


@given(st.lists(st.tuples(st.sampled_from("abc"), st.integers(0, 2)), max_size=6))
def test_ballot_is_missing_exactly_if_no_line_records_it(
    tmp_path_factory: pytest.TempPathFactory, lines: list[tuple[str, int]]
) -> None:
    path = tmp_path_factory.mktemp("receipts") / "bob.receipts"
    for name, idx in lines:
        receipt_file.append(path, receipt(name, idx))

    lacking = {(name, idx) for name in "abc" for idx in range(3) if receipt_file.lacks_ballot(path, name, idx)}

    assert lacking == {(name, idx) for name in "abc" for idx in range(3)} - set(lines)


def test_id_in_another_field_does_not_count_as_a_receipt(path: Path) -> None:
    receipt_file.append(path, AgentReceipt(ballot={"id": "a", "fact": "b"}, sig="ab" * 64, idx=0, leaf='{"id":"b"}'))

    assert [receipt_file.lacks_ballot(path, name, 0) for name in "ab"] == [False, True]


def test_torn_receipt_counts_as_missing(path: Path) -> None:
    receipt_file.append(path, receipt("a"))
    receipt_file.append(path, receipt("b"))
    path.write_bytes(path.read_bytes()[:-20])

    assert [receipt_file.lacks_ballot(path, name, 0) for name in "ab"] == [False, True]


def read_on(path: Path, mark: ReceiptsPosition | None = None) -> tuple[list[str], ReceiptsPosition | None]:
    """The ids that a reading gives part by part, and the mark for the next one."""
    reading = ReceiptsReading(path, mark)
    try:
        reading.open()
        parts = list(iter(reading.read_chunk, []))
        return [placed.receipt.id for part in parts for placed in part], reading.make_position()
    finally:
        reading.close()


def test_reading_resumes_from_the_previous_mark(path: Path) -> None:
    assert read_on(path) == ([], None)
    receipt_file.append(path, receipt("a"))
    first, mark = read_on(path)
    for name in "bc":
        receipt_file.append(path, receipt(name))

    second, later = read_on(path, mark)
    path.write_bytes(path.read_bytes() + b'{"ballot":')
    third, last = read_on(path, later)

    assert [first, second, third] == [["a"], ["b", "c"], []]
    assert later == last


@pytest.mark.parametrize("change", ["shorter", "beginning", "end", "gone"])
def test_mark_of_a_replaced_file_is_ignored(path: Path, change: str) -> None:
    for number in range(100):
        receipt_file.append(path, receipt(f"{number:02}"))
    _, mark = read_on(path)
    lines = path.read_bytes().splitlines(keepends=True)
    changed = {
        "shorter": lines[:99],
        "beginning": [lines[0].replace(b'"00"', b'"xx"'), *lines[1:], lines[0]],
        "end": [*lines[:99], lines[99].replace(b'"99"', b'"xx"'), lines[0]],
        "gone": [],
    }[change]
    path.write_bytes(b"".join(changed))

    assert len(changed) == len(read_on(path, mark)[0])


def test_reading_yields_bounded_chunks(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RECEIPTS_PART", 3)
    for number in range(7):
        receipt_file.append(path, receipt(f"{number}", promise="x" * (100 if number < 6 else 10)))
    reading = ReceiptsReading(path)
    reading.open()

    by_count = [len(part) for part in iter(reading.read_chunk, [])]
    reading.close()
    monkeypatch.setattr(receipt_file, "RECEIPTS_PART_BYTES", 1)
    reading.open()
    by_bytes = [len(part) for part in iter(reading.read_chunk, [])]
    reading.close()

    assert by_count == [3, 3, 1]
    assert by_bytes == [2, 2, 2, 1]


def test_damage_after_the_mark_is_reported_with_its_position(path: Path) -> None:
    receipt_file.append(path, receipt("a"))
    _, mark = read_on(path)
    receipt_file.append(path, receipt("b"))
    assert mark is not None
    path.write_bytes(path.read_bytes() + b"junk\n")

    with pytest.raises(Corrupt, match=f"line 2 after byte {mark.offset}"):
        read_on(path, mark)


@pytest.mark.skipif(os.name == "nt", reason="needs POSIX files")
def test_folder_and_pipe_are_reported_without_blocking(tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)

    for path in (tmp_path, pipe):
        for attempt in (
            lambda path=path: receipt_file.append(path, receipt()),
            lambda path=path: list(receipt_file.read(path)),
        ):
            with pytest.raises(Unavailable, match=r"regular file|cannot open"):
                attempt()


def test_reader_sees_complete_receipts_while_others_append(path: Path) -> None:
    for number in range(300):
        receipt_file.append(path, receipt(f"{number}"))
    reading = receipt_file.read(path)
    first = next(reading)

    receipt_file.append(path, receipt("later"))

    assert first.id == "0"
    assert len(list(reading)) == 299


def test_abandoned_reader_does_not_block_appends(path: Path) -> None:
    for name in "ab":
        receipt_file.append(path, receipt(name))
    reading = receipt_file.read(path)
    next(reading)
    reading.close()

    receipt_file.append(path, receipt("c"))

    assert ids(path) == ["a", "b", "c"]


def test_concurrent_threads_and_processes_lose_no_appends(path: Path) -> None:
    count = 60
    processes = [start(path, who, count) for who in ("p", "q")]

    def append() -> None:
        for number in range(count):
            receipt_file.append(path, receipt(f"{threading.current_thread().name}-{number}"))

    threads = [threading.Thread(target=append, name=name) for name in ("t", "u")]
    for process in processes:
        go(process)
    for thread in threads:
        thread.start()
    seen = [len(receipt_file.read_latest(path)) for _ in range(50)]
    for thread in threads:
        thread.join()
    for process in processes:
        process.communicate()

    found = ids(path)
    assert {f"{who}-{number}" for who in "pqtu" for number in range(count)} == set(found)
    assert len(found) == 4 * count
    assert seen == sorted(seen)
    for who in "pqtu":
        own = [name for name in found if name.startswith(who)]
        assert [f"{who}-{number}" for number in range(count)] == own


# What is taken out.


def test_set_aside_receipts_move_and_the_rest_stay(path: Path) -> None:
    for one in (receipt("a"), receipt("b", promise="p"), receipt("c"), receipt("b", proof="q")):
        receipt_file.append(path, one)
    aside = path.with_name("aside")

    count = receipt_file.put_aside(path, aside, {one.key: one for one in (receipt("b"), receipt("x"))})

    assert count == 1
    assert ids(path) == ["a", "c"]
    assert {"b": receipt("b", promise="p", proof="q")} == receipt_file.read_latest(aside)
    assert os.name == "nt" or {0o600} == {stat.S_IMODE(file.stat().st_mode) for file in (path, aside)}


def test_concurrently_resubmitted_ballot_is_not_set_aside(path: Path) -> None:
    receipt_file.append(path, receipt("a", idx=3))
    receipt_file.append(path, receipt("a", idx=9))
    before = path.read_bytes()

    count = receipt_file.put_aside(path, path.with_name("aside"), {receipt("a").key: receipt("a", idx=3)})

    assert count == 0
    assert path.read_bytes() == before
    assert not path.with_name("aside").exists()


def test_ballots_reason_is_taken_from_any_of_its_lines(path: Path) -> None:
    told = receipt("a").with_reason("because", b"s" * 16)
    for one in (told, receipt("a", proof="q"), receipt("a", idx=9)):
        receipt_file.append(path, one)

    known = receipt_file.read_latest(path)["a"]

    assert known.reason == "because"
    assert known.salt == "73" * 16
    assert known.idx == 9
    assert receipt("a") == receipt("a").with_reason(None, b"")


def test_reasons_of_a_fact_are_dropped_even_through_a_symlink(path: Path) -> None:
    votes = [AgentReceipt({"id": name, "fact": name[0]}, "ab" * 64, 0, "") for name in ("a1", "b1", "a2")]
    for vote in votes:
        receipt_file.append(path, vote.with_reason(f"for {vote.id}", b"s" * 16))
    link = path.with_name("link.receipts")
    link.symlink_to(path)

    done = [receipt_file.drop_reasons(link, fact) for fact in ("a", "a", "none")]

    assert done == [True, False, False]
    assert link.is_symlink()
    assert [votes[0], votes[1].with_reason("for b1", b"s" * 16), votes[2]] == list(receipt_file.read(path))


def test_setting_aside_loses_no_concurrent_appends(path: Path) -> None:
    count = 60
    for number in range(count):
        receipt_file.append(path, receipt(f"old-{number}"))
    processes = [start(path, who, count) for who in ("p", "q")]
    for process in processes:
        go(process)

    for number in range(count):
        old = receipt(f"old-{number}")
        assert receipt_file.put_aside(path, path.with_name(f"aside-{number}"), {old.key: old}) == 1

    for process in processes:
        process.communicate()
    assert sorted(f"{who}-{number}" for who in "pq" for number in range(count)) == sorted(ids(path))


@pytest.mark.skipif(os.name == "nt", reason="needs kill -9")
def test_acknowledged_receipts_survive_kill_9(path: Path) -> None:
    chance = random.Random(SEED)
    told: list[str] = []
    for life in range(12):
        process = start(path, f"life{life}", 10_000)
        go(process)
        assert process.stdout is not None
        lines = [process.stdout.readline() for _ in range(chance.randrange(1, 40))]
        process.kill()
        # Not communicate(), which reads past what a readline before has taken into its buffer, and loses that.
        lines += process.stdout.readlines()
        process.communicate()
        told += [f"life{life}-{line.strip()}" for line in lines if line.endswith("\n")]

        found = ids(path)

        assert set(told) <= set(found), f"seed {SEED}, life {life}"
        assert len(found) == len(set(found)) <= len(told) + life + 1


@pytest.mark.skipif(os.name == "nt", reason="needs a limit on file sizes")
@pytest.mark.parametrize("room", [0, 1, 100])
def test_a_full_disk_leaves_the_receipts_as_they_were(path: Path, room: int) -> None:
    receipt_file.append(path, receipt("a"))
    before = path.read_bytes()

    told = forked.run(
        [sys.executable, "-c", FULL_DISK, str(path), str(len(before) + room)],
        capture_output=True,
        text=True,
        check=True,
    ).stdout

    assert told.startswith("unavailable cannot write the receipt of late to")
    assert path.read_bytes() == before
    receipt_file.append(path, receipt("b"))
    assert ids(path) == ["a", "b"]
