"""A store or an erasure never drops data that its caller meant to keep, unless its result says so."""

from collections.abc import Iterator
from pathlib import Path

import pytest

import cortex
from cortex.client.api import SyncCortex
from cortex.errors import Invalid

TEXT = "The parcel was late"


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[SyncCortex]:
    with cortex.open(tmp_path / "memory.db", project="shop", embedder_kind="none") as memory:
        yield memory


def test_new_meta_values_make_a_new_fact(shop: SyncCortex) -> None:
    shop.store(TEXT, meta={"order": 1})
    second = shop.store(TEXT, meta={"order": 2})

    assert [hit.fact.id for hit in shop.search("parcel", meta={"order": 2})] == [second.id]
    assert shop.store(TEXT, meta={"order": 2}).id == second.id
    assert shop.store(TEXT).duplicate


def test_bulk_load_keeps_each_meta(shop: SyncCortex) -> None:
    assert shop.store_batch([{"content": TEXT, "meta": {"episode": number % 25}} for number in range(30)]).stored == 25


@pytest.mark.parametrize("name", ["lesson_of", "stated_in", "cortex.note"])
def test_bookkeeping_does_not_split_a_repeat(shop: SyncCortex, name: str) -> None:
    shop.store(TEXT, meta={name: "first"})

    assert shop.store(TEXT, meta={name: "second"}).duplicate


@pytest.mark.parametrize("start", [None, "+1d"])
def test_temporary_value_says_that_the_key_will_be_empty(shop: SyncCortex, start: str | None) -> None:
    standing = shop.store("Deploys need two approvals", key="approvals")
    temporary = shop.store("Deploys need one approval", key="approvals", valid_from=start, valid_until="2d")
    [note] = [note for note in temporary.notes if "no value" in note]

    shop.store(standing.content, key="approvals", valid_from=temporary.valid_until)

    assert temporary.valid_until in note
    assert [hit.fact.content for hit in shop.search("approvals", as_of="+3d")] == [standing.content]


def test_extending_a_temporary_value_has_no_note(shop: SyncCortex) -> None:
    shop.store("Deploys are frozen", key="freeze", valid_until="1d")

    assert shop.store("Deploys stay frozen", key="freeze", valid_until="2d").notes == []


def test_key_in_another_case_names_the_replaced_value(shop: SyncCortex) -> None:
    ana = shop.for_user("ana")
    first = ana.store("The link goes to the pricing page", key="link:aBc")

    second = ana.store("The link goes to the careers page", key="link:AbC")

    assert second.key == first.key
    assert second.replaces.content == first.content


@pytest.mark.parametrize("age", ["6m", "6 m ago", "-6m", "6.m.ago"])
def test_erasure_by_age_refuses_a_bare_m(shop: SyncCortex, age: str) -> None:
    ana = shop.for_user("ana")
    ana.add([{"role": "user", "content": "Hello", "created_at": "2020-01-01T00:00:00Z"}])

    with pytest.raises(Invalid, match="min or mo"):
        shop.expire_messages(age)
    with pytest.raises(Invalid, match="min or mo"):
        ana.erase(before=age)
    with pytest.raises(Invalid, match="min or mo"):
        shop.forget_many(until=age, all_projects=True, yes=True)

    assert shop.expire_messages("6min").facts == 1
