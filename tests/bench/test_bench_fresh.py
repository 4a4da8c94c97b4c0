"""The `edge` suite's checker detects stale, premature and inconsistent responses."""

import pytest

from cortex.bench.node.cache_freshness import Slot, SlotState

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
