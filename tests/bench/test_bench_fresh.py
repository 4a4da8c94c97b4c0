"""The `edge` suite's checker detects stale, premature and inconsistent responses."""

import random
import time

import pytest

from cortex.bench.node.cache_freshness import Checker, Slot, SlotState
from cortex.bench.node.http_load import LoadReply
from cortex.bench.node.node_process import ServedNode

EXPIRED = b"valid_until is not after valid_from"

# One value from the beginning; another written between 100 and 110; from 200 on it has ended by itself.
SLOT = Slot("work", "zqa", "The port", [SlotState(0, 0, 0), SlotState(1, 100, 110), SlotState(None, 200, 200)])


@pytest.mark.parametrize(
    ("start", "end", "possible"),
    [
        (50, 60, {0}),
        (90, 105, {0, 1}),
        (105, 120, {0, 1}),
        (110, 120, {1}),
        (150, 199, {1}),
        (150, 200, {1, None}),
        (200, 210, {None}),
    ],
)
def test_query_may_return_any_value_current_while_it_ran(start: int, end: int, possible: set[int | None]) -> None:
    assert possible == SLOT.find_possible_values(start, end)


def test_values_of_a_key_are_extracted_from_a_response() -> None:
    body = SLOT.format_fact(7).encode()

    assert SLOT.parse_values(body) == {7}
    assert SLOT.parse_values(body + SLOT.format_fact(8).encode()) == {7, 8}
    assert SLOT.parse_values(b'{"hits":[]}') == {None}


@pytest.mark.parametrize(
    ("delay_seconds", "refusal", "findings"),
    [(0, EXPIRED, 1), (2, EXPIRED, 0), (2, b"the content is empty", 1)],
)
def test_refused_write_is_wrong_unless_its_value_has_expired(monkeypatch, delay_seconds, refusal, findings):
    monkeypatch.setattr(time, "time_ns", lambda: 10**18)
    slot = Slot("work", "zqa", "The port", [SlotState(0, 0, 0)])
    checker = Checker(ServedNode(0, 0, "key"), [slot], random.Random(1))
    client = checker.run_client()
    request = next(client)
    while b"valid_until" not in request:
        slot.states[:] = slot.states[:1]
        request = client.send(LoadReply(200, b"", slot.format_fact(0).encode()))

    monkeypatch.setattr(time, "time_ns", lambda: 10**18 + delay_seconds * 10**9)
    client.send(LoadReply(400, b"", refusal))

    assert len(checker.stale) == findings
