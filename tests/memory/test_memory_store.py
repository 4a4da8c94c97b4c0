"""Storing facts: results, duplicate detection and validation."""

from typing import Any

import pytest

from cortex.admin.database_file import ReadStatus
from cortex.base import limits
from cortex.errors import CortexError, Invalid, NotFound, TooLarge
from cortex.memory.ops.facts.read import ListFacts, ReadHistory, ShowFact
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, StoreFact, StoreFacts
from cortex.trust.ops.ledger.ledger import ReadLedgerHistory, VerifyLedger
from memory_harness import Memory

LONE = "\ud800"


def ids(memory: Memory, **fields: Any) -> list[str]:
    return [fact.id for fact in memory.call(ListFacts(**fields)).facts]


def test_stored_fact_round_trips(memory: Memory) -> None:
    given = {
        "content": "Invoices are sent on the 3rd",
        "type": "decision",
        "tags": ["dates", "billing"],
        "key": "invoice-day",
        "source": "https://example.org/handbook#invoices",
        "meta": {"page": 4, "by": ["Ann", "Bo"], "nested": {"yes": True, "none": None, "share": 0.25}},
        "confidence": "inferred",
        "thread": "meeting-7",
        "seq": 12,
        "valid_from": "2026-01-01T00:00:00.000000Z",
        "valid_until": "2027-01-01T00:00:00.000000Z",
        "project": "billing",
    }

    stored = memory.call(StoreFact(**given))

    shown = memory.call(ShowFact(id=stored.id))
    assert given == {name: getattr(shown, name) for name in given}
    assert shown.recorded_at == memory.clock()
    assert shown.retired_at is None
    assert shown.revision == 1
    assert shown.actor == "tester"
    assert stored.duplicate is False


def test_omitted_fields_get_defaults(memory: Memory) -> None:
    fact = memory.store("The build runs on Tuesdays")

    assert fact.project == "work"
    assert fact.type == "knowledge"
    assert fact.tags == []
    assert fact.confidence == "stated"
    assert [fact.key, fact.source, fact.meta, fact.thread, fact.seq, fact.valid_until] == [None] * 6
    assert fact.recorded_at == fact.valid_from


def test_repeated_tag_is_stored_once(memory: Memory) -> None:
    fact = memory.store("one", tags=["b", "a", "b"])

    assert fact.tags == ["b", "a"]


@pytest.mark.parametrize("word", ["GENESIS", "genesis", "NULL", "None", "DROP TABLE fact", "checkpoint", "erase"])
def test_no_word_is_special_in_content(memory: Memory, word: str) -> None:
    fact = memory.store(word)

    assert word == memory.call(ShowFact(id=fact.id)).content


@pytest.mark.parametrize("content", ["a\x00b", "\x1b[31mred\x1b[0m", "a\r\nb\tc", " padded ", "\x02x\x03", "\ufeffb"])
def test_control_characters_in_content_are_kept_exactly(memory: Memory, content: str) -> None:
    if not content.strip():
        pytest.skip("mere space is no content")

    fact = memory.store(content)

    assert content == memory.call(ShowFact(id=fact.id)).content
    assert memory.call(VerifyLedger()).ok


# Ids


def test_fact_is_found_by_full_id_or_unique_part(memory: Memory) -> None:
    fact = memory.store("one")

    digits = fact.id.replace("-", "")
    for part in (fact.id, fact.id.upper(), digits, digits[-8:], digits[-4:], fact.id[:13], digits[:10], f" {fact.id} "):
        assert fact.id == memory.call(ShowFact(id=part)).id


@pytest.mark.parametrize(
    "name", ["abc", "", "   ", "zzzzzzzz", "12345g78", "../etc", "١٢٣٤٥٦٧٨", "%", "f" * 33, "----", LONE]
)
def test_malformed_id_is_invalid(memory: Memory, name: str) -> None:
    memory.store("one")

    with pytest.raises(Invalid):
        memory.call(ShowFact(id=name))


def test_an_unknown_id_is_not_found(memory: Memory) -> None:
    with pytest.raises(NotFound):
        memory.call(ShowFact(id="ffffffff"))


def test_ambiguous_partial_id_is_a_conflict_naming_two_facts(memory: Memory) -> None:
    facts = [memory.store(f"fact {number}") for number in range(3)]

    with pytest.raises(CortexError) as caught:
        memory.call(ShowFact(id=facts[0].id[:13]))

    assert caught.value.kind == "conflict"
    assert sum(fact.id in caught.value.message for fact in facts) == 2


def test_forgotten_fact_is_not_found_but_has_ledger_entries(memory: Memory) -> None:
    fact = memory.store("one")
    memory.call(ForgetFact(id=fact.id))

    with pytest.raises(NotFound, match="forgotten"):
        memory.call(ShowFact(id=fact.id[-8:]))

    told = memory.call(ReadLedgerHistory(fact=fact.id[-8:])).entries
    assert [entry.kind for entry in told] == ["fact", "erase"]


def test_a_forgotten_fact_does_not_make_a_part_of_an_id_ambiguous(memory: Memory) -> None:
    gone = memory.store("one")
    kept = memory.store("two")
    memory.call(ForgetFact(id=gone.id))

    assert kept.id == memory.call(ShowFact(id=kept.id[:13])).id


def test_short_ids_are_refused_if_full_ids_are_required(memory: Memory) -> None:
    fact = memory.store("one")

    with pytest.raises(Invalid, match="shortened"):
        memory.call(ForgetFact(id=fact.id[-8:]), full_ids=True)

    assert fact.id == memory.call(ForgetFact(id=fact.id), full_ids=True).id


# Duplicates


def test_duplicate_returns_the_existing_fact(memory: Memory) -> None:
    fact = memory.store("one", key="k", thread="t", seq=1, type="decision")
    memory.clock.advance(days=1)

    again = memory.store("one", key="k", thread="t", seq=1, type="decision")

    assert again.id == fact.id
    assert again.duplicate is True
    assert again.recorded_at == fact.recorded_at
    assert memory.call(ReadStatus()).revisions == 1


def test_a_duplicate_adds_nothing_to_the_ledger(memory: Memory) -> None:
    memory.store("one")
    before = memory.call(ReadStatus()).entries

    memory.store("one")

    assert memory.call(ReadStatus()).entries == before


@pytest.mark.parametrize(
    "changed",
    [
        {"content": "two"},
        {"type": "decision"},
        {"thread": "t"},
        {"thread": "t", "seq": 1},
        {"project": "other"},
        {"valid_until": "2030-01-01T00:00:00Z"},
        {"valid_from": "2020-01-01T00:00:00Z"},
        {"content": "One"},
        {"content": "one "},
    ],
    ids=str,
)
def test_different_identity_field_makes_a_new_fact(memory: Memory, changed: dict[str, Any]) -> None:
    first = memory.store("one")

    second = memory.call(StoreFact(**{"content": "one", **changed}))

    assert second.duplicate is False
    assert first.id != second.id


@pytest.mark.parametrize("changed", [{"tags": ["t"]}, {"source": "s"}, {"confidence": "inferred"}])
def test_tags_and_remarks_alone_do_not_make_a_fact_new(memory: Memory, changed: dict[str, Any]) -> None:
    first = memory.store("one")

    second = memory.call(StoreFact(content="one", **changed))

    assert second.id == first.id
    assert second.duplicate is True


def test_dated_fact_is_a_duplicate_only_with_an_equal_interval(memory: Memory) -> None:
    dated = {"valid_from": "2026-01-01T00:00:00Z", "valid_until": "2026-02-01T00:00:00Z"}
    first = memory.store("one", **dated)

    same = memory.store("one", valid_from="2026-01-01T02:00:00+02:00", valid_until="2026-02-01T00:00:00Z")
    later = memory.store("one", valid_from="2026-01-02T00:00:00Z", valid_until="2026-02-01T00:00:00Z")
    shorter = memory.store("one", valid_from="2026-01-01T00:00:00Z", valid_until="2026-01-31T00:00:00Z")

    assert same.id == first.id
    assert same.duplicate is True
    assert later.duplicate is False
    assert shorter.duplicate is False


def test_undated_fact_duplicates_a_currently_valid_dated_fact(memory: Memory) -> None:
    dated = memory.store("one", valid_from="2026-01-01T00:00:00Z")

    again = memory.store("one")

    assert again.id == dated.id
    assert again.duplicate is True


def test_a_fact_that_has_ended_or_not_begun_is_no_duplicate(memory: Memory) -> None:
    memory.store("one", valid_from="2026-01-01T00:00:00Z", valid_until="2026-02-01T00:00:00Z")
    memory.store("two", valid_from="2026-04-01T00:00:00Z")

    assert memory.store("one").duplicate is False
    assert memory.store("two").duplicate is False


def test_a_retracted_fact_is_no_duplicate(memory: Memory) -> None:
    first = memory.store("one")
    memory.call(RetractFact(id=first.id))

    second = memory.store("one")

    assert second.duplicate is False
    assert first.id != second.id


def test_a_forgotten_fact_can_be_stored_again(memory: Memory) -> None:
    memory.call(ForgetFact(id=memory.store("one").id))

    assert memory.store("one").duplicate is False


def test_concurrent_duplicates_are_stored_once(memory: Memory) -> None:
    stored = memory.call_concurrently([StoreFact(content="one") for _ in range(50)])

    assert len({fact.id for fact in stored}) == 1
    assert sum(fact.duplicate for fact in stored) == 49


def test_a_duplicate_of_another_process_is_seen(memory: Memory) -> None:
    with memory.reopen() as other:
        first = other.store("one")

        again = memory.store("one")

        assert again.id == first.id
        assert again.duplicate is True


# Batches


def test_a_batch_is_stored_in_the_order_given_and_counts_its_duplicates(memory: Memory) -> None:
    memory.store("b")

    done = memory.call(StoreFacts(facts=[NewFact(content=content) for content in ("a", "b", "c", "a")]))

    assert [fact.content for fact in done.facts] == ["a", "b", "c", "a"]
    assert [fact.duplicate for fact in done.facts] == [False, True, False, True]
    assert done.stored == 2
    assert done.duplicates == 2


@pytest.mark.parametrize(
    "bad",
    [
        {"content": ""},
        {"content": "x" * (limits.CONTENT_BYTES_MAX + 1)},
        {"content": "x", "tags": ["a\nb"]},
        {"content": "x", "type": " "},
        {"content": "x", "valid_from": "2026-01-02T00:00:00Z", "valid_until": "2026-01-01T00:00:00Z"},
        {"content": "x", "project": "-x"},
        {"content": "x", "meta": {"a": float("nan")}},
        {"content": LONE},
    ],
    ids=lambda bad: str(bad)[:40],
)
def test_a_batch_with_one_bad_fact_names_it_and_stores_nothing(memory: Memory, bad: dict[str, Any]) -> None:
    facts = [NewFact(content="good"), NewFact(content="fine"), NewFact(**bad), NewFact(content="also good")]

    with pytest.raises(CortexError, match=r"facts\[2\]"):
        memory.call(StoreFacts(facts=facts))

    assert ids(memory) == []


def test_batch_is_limited_to_1000_facts(memory: Memory) -> None:
    full = [NewFact(content=f"fact {number}") for number in range(limits.BATCH_FACTS_MAX)]

    assert memory.call(StoreFacts(facts=full)).stored == limits.BATCH_FACTS_MAX
    with pytest.raises(TooLarge):
        memory.call(StoreFacts(facts=[*full, NewFact(content="one more")]))
    with pytest.raises(CortexError):
        memory.call(StoreFacts(facts=[]))


def test_a_batch_is_bounded_in_bytes(memory: Memory) -> None:
    over = [NewFact(content=f"{number:02}" + "x" * (limits.CONTENT_BYTES_MAX - 2)) for number in range(17)]

    with pytest.raises(TooLarge, match=str(limits.BATCH_BYTES_MAX)):
        memory.call(StoreFacts(facts=over))


# Limits


@pytest.mark.parametrize(
    ("field", "most", "over"),
    [
        ("content", "x" * limits.CONTENT_BYTES_MAX, "x" * (limits.CONTENT_BYTES_MAX + 1)),
        ("content", "é" * (limits.CONTENT_BYTES_MAX // 2), "é" * (limits.CONTENT_BYTES_MAX // 2) + "x"),
        ("type", "é" * limits.TYPE_CHARS_MAX, "t" * (limits.TYPE_CHARS_MAX + 1)),
        ("key", "é" * limits.KEY_CHARS_MAX, "k" * (limits.KEY_CHARS_MAX + 1)),
        ("source", "é" * limits.SOURCE_CHARS_MAX, "s" * (limits.SOURCE_CHARS_MAX + 1)),
        ("thread", "é" * limits.KEY_CHARS_MAX, "t" * (limits.KEY_CHARS_MAX + 1)),
        ("project", "é" * limits.NAME_CHARS_MAX, "p" * (limits.NAME_CHARS_MAX + 1)),
        ("tags", ["é" * limits.TAG_CHARS_MAX], ["t" * (limits.TAG_CHARS_MAX + 1)]),
        ("tags", [str(n) for n in range(limits.TAGS_MAX)], [str(n) for n in range(limits.TAGS_MAX + 1)]),
        ("meta", {"a": "x" * (limits.META_BYTES_MAX - 8)}, {"a": "x" * (limits.META_BYTES_MAX - 7)}),
        ("meta", {"a": "é" * (limits.META_BYTES_MAX // 2 - 4)}, {"a": "é" * (limits.META_BYTES_MAX // 2 - 3)}),
    ],
    ids=lambda given: str(given)[:16],
)
def test_field_sizes_are_limited(memory: Memory, field: str, most: Any, over: Any) -> None:
    fact = memory.call(StoreFact(**{"content": "x", field: most}))

    assert most == getattr(memory.call(ShowFact(id=fact.id)), field)
    with pytest.raises(TooLarge):
        memory.call(StoreFact(**{"content": "x", field: over}))


def test_seq_goes_up_to_its_limit_and_not_below_zero(memory: Memory) -> None:
    assert memory.store("x", thread="t", seq=limits.SEQ_MAX).seq == limits.SEQ_MAX
    for seq in (-1, limits.SEQ_MAX + 1, 1 << 70):
        with pytest.raises(CortexError):
            memory.store("y", thread="t", seq=seq)


def nest_meta(depth: int) -> dict[str, Any]:
    meta: Any = {}
    for _ in range(depth - 1):
        meta = {"a": meta}
    return {"a": meta}


def test_meta_may_be_nested_up_to_its_limit(memory: Memory) -> None:
    deepest = nest_meta(limits.META_DEPTH_MAX - 1)

    assert deepest == memory.store("x", meta=deepest).meta
    for depth in (limits.META_DEPTH_MAX + 1, 2_000, 100_000):
        with pytest.raises(Invalid):
            memory.store("y", meta=nest_meta(depth))
    with pytest.raises(Invalid, match="nested"):
        memory.store("y", meta={"a": (deepest,)})


@pytest.mark.parametrize(
    "value", [float("nan"), float("inf"), float("-inf"), LONE, {LONE: 1}, [[float("nan")]], object()]
)
def test_meta_that_is_not_json_is_refused(memory: Memory, value: Any) -> None:
    with pytest.raises(Invalid):
        memory.store("x", meta={"a": value})


@pytest.mark.parametrize("value", [10**30, -(10**30), 2**64, 2**63, 1e308, 5e-324, "", {}, [], {"": 0}, "\x00"])
def test_meta_holds_any_json(memory: Memory, value: Any) -> None:
    fact = memory.store("x", meta={"a": value})

    assert memory.call(ShowFact(id=fact.id)).meta == {"a": value}


@pytest.mark.parametrize("field", ["type", "key", "source", "thread", "project"])
@pytest.mark.parametrize("bad", ["a\x00b", "a\nb", "a\x1b[0m", "\u202eabc", LONE, "", "  ", "a\u2028b"])
def test_names_are_one_line_of_printable_text(memory: Memory, field: str, bad: str) -> None:
    with pytest.raises(Invalid):
        memory.call(StoreFact(**{"content": "x", field: bad}))


@pytest.mark.parametrize("bad", ["a\x00b", "a\nb", "\u202eabc", LONE, "", "  "])
def test_tags_are_one_line_of_printable_text(memory: Memory, bad: str) -> None:
    with pytest.raises(Invalid):
        memory.store("x", tags=["good", bad])


@pytest.mark.parametrize("content", ["", "   ", "\n\t", "\u3000", LONE, f"a{LONE}b", "\udfff"])
def test_empty_content_and_lone_surrogates_are_refused(memory: Memory, content: str) -> None:
    with pytest.raises(Invalid):
        memory.store(content)


@pytest.mark.parametrize(
    "request_",
    [
        ListFacts(types=[LONE]),
        ListFacts(tags=[LONE]),
        ListFacts(key=LONE),
        ListFacts(thread=LONE),
        ListFacts(project=LONE),
        ListFacts(cursor=LONE),
        ReadHistory(id=LONE),
    ],
    ids=lambda request: str(request)[:60].encode("ascii", "replace").decode(),
)
def test_lone_surrogates_in_filters_are_refused(memory: Memory, request_: Any) -> None:
    with pytest.raises(Invalid):
        memory.call(request_)


def test_forgetting_leaves_nothing_in_the_raw_files(memory: Memory) -> None:
    secret = "the launch code is nine seven three aardvark"
    fact = memory.store(secret, key="launch-key-aardvark", meta={"m": "meta-aardvark"}, tags=["tag-aardvark"])

    receipt = memory.call(ForgetFact(id=fact.id))

    assert receipt.state == "scrubbed"
    assert receipt.residue == 0
    assert receipt.revisions == 1
    memory.close()
    raw = b"".join(file.read_bytes() for file in memory.path.parent.glob("memory.db*") if file.is_file())
    assert b"aardvark" not in raw
