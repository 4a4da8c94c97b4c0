"""Dates and durations in every field that takes a time, and the filters `since` and `until`."""

from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
from msgspec import inspect
from tests.cli import argv
from tests.mcp import client as mcp

from cortex.base import times
from cortex.base.request_base import Cutoff, Deadline, Instant, LastCutoff, LastInstant, ViewInstant, decode_custom
from cortex.code.versions.moments import parse_moment
from cortex.dispatch.catalog import OPERATIONS
from cortex.errors import Invalid
from cortex.requests import EnablePrivate, ListFacts, SearchFacts
from cortex.trust.access.api_key_records import parse_expiry
from embedders import contents
from web import Web
from zones import NEW_YORK, local_zone

# 22:00 on the day before in New York, which put its clocks back at 02:00 that day.
NOW = "2026-11-02T03:00:00.000000Z"

# As a start, as `until` and as `valid_until`.
FORMS = {
    "2026-11-12": ("2026-11-12T05:00", "2026-11-13T04:59:59.999999", "2026-11-13T05:00"),
    "2026-07": ("2026-07-01T04:00", "2026-08-01T03:59:59.999999", "2026-08-01T04:00"),
    "2026-12": ("2026-12-01T05:00", "2027-01-01T04:59:59.999999", "2027-01-01T05:00"),
    "today": ("2026-11-01T04:00", "2026-11-02T04:59:59.999999", "2026-11-02T05:00"),
    "Yesterday": ("2026-10-31T04:00", "2026-11-01T03:59:59.999999", "2026-11-01T04:00"),
    "2026-11-12 09:30": ("2026-11-12T14:30",) * 3,
    "2026-11-12T09:30:15": ("2026-11-12T14:30:15",) * 3,
    "2026-11-12t09:30:15.123456789+01:00": ("2026-11-12T08:30:15.123456",) * 3,
    "2026-11-12T00:00:00Z": ("2026-11-12T00:00",) * 3,
    "7d": ("2026-10-26T03:00", "2026-10-26T03:00", "2026-11-09T03:00"),
    "12h": ("2026-11-01T15:00", "2026-11-01T15:00", "2026-11-02T15:00"),
    "2w": ("2026-10-19T03:00", "2026-10-19T03:00", "2026-11-16T03:00"),
    "3 days ago": ("2026-10-30T03:00",) * 3,
    "+1d": ("2026-11-03T03:00",) * 3,
    "now": ("2026-11-02T03:00",) * 3,
}
KINDS = {
    "until": LastInstant,
    "valid_until": Deadline,
    "as_of": ViewInstant,
    "known_at": ViewInstant,
    "valid_from": Instant,
    "since": Instant,
    "before": Cutoff,
}
DAYS = [f"2026-02-{day:02}" for day in range(1, 10)]


@pytest.fixture(autouse=True)
def _new_york():
    with local_zone(NEW_YORK):
        yield


def pad_timestamp(start: str) -> str:
    return start + "0000-00-00T00:00:00.000000Z"[len(start) :]


def find_times(kind: inspect.Type, name: str = "") -> Iterator[tuple[str, Any]]:
    """The fields of a request that are times, at any depth."""
    if isinstance(kind, inspect.CustomType):
        yield name, kind.cls
    for field in getattr(kind, "fields", ()):
        yield from find_times(field.type, field.name)
    for inner in (getattr(kind, "type", None), getattr(kind, "item_type", None), *getattr(kind, "types", ())):
        if inner is not None:
            yield from find_times(inner, name)


def store_days(memory, **fields):
    for day in DAYS:
        memory.store(f"note {day}", valid_from=f"{day} 23:30", **fields)


def test_each_time_format_resolves_correctly():
    for text, meanings in FORMS.items():
        resolved = [kind.resolve(text, NOW) for kind in (Instant, LastInstant, Deadline)]
        assert [pad_timestamp(meaning) for meaning in meanings] == resolved, text


def test_every_time_field_takes_every_form():
    found = {pair for operation in OPERATIONS for pair in find_times(inspect.type_info(operation.request))}

    assert found == {*KINDS.items(), ("until", LastCutoff)}
    for text in FORMS:
        assert all(times.is_stored(msgspec.convert(text, kind, dec_hook=decode_custom)) for kind in KINDS.values())
        assert times.is_stored(parse_moment(text))


def test_an_expiry_counts_forward_and_its_date_stays_in_utc():
    meanings = {
        "7d": "2026-11-09T03",
        "2027-01-31": "2027-01-31",
        "2027-01": "2027-01-01T05",
        "tomorrow": "2026-11-02T05",
    }

    assert {text: pad_timestamp(meaning) for text, meaning in meanings.items()} == {
        text: parse_expiry(text, NOW) for text in meanings
    }


@pytest.mark.parametrize("text", ["soon", "7", "7x", "2026-13", "2026-02-30", "+7d ago", "999999999y", ""])
def test_an_error_names_the_accepted_forms(memory, text):
    with pytest.raises(Invalid, match=r"since: invalid time '") as caught:
        memory.call(ListFacts(since=text))

    assert all(form in caught.value.hint for form in ("2026-11-12", "7d", "yesterday"))


def test_a_capital_m_is_not_read_as_minutes(memory):
    with pytest.raises(Invalid, match="'6M': M may mean minutes or months"):
        memory.store("The trial runs for half a year", valid_until="6M")


def test_since_and_until_filter_by_the_date_of_the_fact(memory):
    store_days(memory)
    between = {"since": DAYS[2], "until": DAYS[4]}
    inside = [f"note {day}" for day in DAYS[2:5]]

    assert inside == sorted(fact.content for fact in memory.call(ListFacts(**between)).facts)
    assert inside == sorted(contents(memory.call(SearchFacts(query="note", top_k=3, **between))))
    assert contents(memory.call(SearchFacts(query="note", since=DAYS[2], until=DAYS[2]))) == [inside[0]]
    with pytest.raises(Invalid, match="is after until"):
        memory.call(SearchFacts(query="note", since="2026-02-05", until="2026-02-03"))


def test_pages_keep_their_range_across_both_files(memory):
    memory.call(EnablePrivate())
    store_days(memory)
    store_days(memory, private=True, type="decision")
    asked = {"since": "2000w", "until": DAYS[3], "limit": 3}
    cursor = None
    seen = []

    while True:
        page = memory.call(ListFacts(cursor=cursor, **asked))
        seen += [fact.content for fact in page.facts]
        if page.next is None:
            break
        cursor = page.next

    assert sorted(2 * [f"note {day}" for day in DAYS[:4]]) == sorted(seen)
    with pytest.raises(Invalid, match="another list"):
        memory.call(ListFacts(cursor=cursor, **asked | {"since": DAYS[1]}))


def test_rest_takes_dates_and_repeats_a_request_with_a_duration(memory):
    store_days(memory)
    web = Web(memory)
    body = {"content": "The freeze holds", "valid_from": DAYS[0], "valid_until": "99y"}
    once = {"idempotency-key": "k"}

    first, again = (web.ask("POST", "/v1/facts", json=body, headers=once) for _ in range(2))

    assert again.status_code == 201
    assert first.json() == again.json()
    assert len(web.ask("GET", f"/v1/facts?since={DAYS[7]}&until=2026-02").json()["facts"]) == 2
    assert len(web.ask("POST", "/v1/search", json={"query": "note", "as_of": DAYS[1]}).json()["hits"]) == 1


def test_the_command_line_and_mcp_take_dates_and_name_the_period(tmp_path):
    with mcp.connect_client(tmp_path) as client:
        tools = {
            tool["name"]: tool["inputSchema"]["properties"] for tool in client.ask("tools/list")["result"]["tools"]
        }
        client.text("cortex_store", {"content": "The freeze holds", "valid_from": "2025-02-03", "valid_until": "7d"})
        found = client.text("cortex_search", {"query": "freeze in February 2025", "since": "2025-02", "until": "today"})
        missed = client.text("cortex_search", {"query": "freeze", "since": "7d"})
    db = f"--db={tmp_path / 'memory.db'}"
    code, out, _ = argv.drive([db, "search", "--all-projects", "freeze on 3 Feb 2025", "--until", "yesterday"])

    assert all("format" not in tools["cortex_search"][name] for name in ("since", "until", "as_of"))
    assert "The freeze holds" in found
    assert "preferring facts dated 2025-02-01 to 2025-02-28" in found
    assert "No facts found" in missed
    assert code == 0
    assert b"note: preferring facts dated 2025-02-03" in out
