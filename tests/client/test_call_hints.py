"""A call that was written for another memory library fails with an error that names the right call."""

import asyncio
import pickle

import pytest

import cortex
from cortex.client.api import SyncCortex

WRONG_ARGUMENTS = [
    ("add", "user_id", "for_user"),
    ("add", "infer", "learn"),
    ("store", "metadata", "use meta"),
    ("search", "filters", "meta="),
    ("search", "limit", "use top_k"),
    ("recall", "limit", "use max_tokens"),
]


def test_wrong_argument_names_the_right_one(local: SyncCortex) -> None:
    for owner in (local, local.for_user("ana")):
        for method, argument, hint in WRONG_ARGUMENTS:
            with pytest.raises(TypeError, match=hint):
                getattr(owner, method)("tea", **{argument: 1})
        assert owner.list_facts(limit=1) == []


def test_async_methods_give_the_same_hints() -> None:
    memory = cortex.Cortex(":memory:")
    for owner in (memory, memory.for_user("ana")):
        for method, argument, hint in WRONG_ARGUMENTS:
            with pytest.raises(TypeError, match=hint):
                asyncio.run(getattr(owner, method)("tea", **{argument: 1}))


def test_wrong_method_names_the_right_one(local: SyncCortex) -> None:
    for owner in (local, local.for_user("ana")):
        for name, hint in {"get_all": "export", "delete": "forget", "list": "list_facts", "serch": "search"}.items():
            with pytest.raises(AttributeError, match=hint):
                getattr(owner, name)


def test_result_used_as_dictionary_names_to_dict(local: SyncCortex) -> None:
    fact = local.store("Likes tea")
    with pytest.raises(TypeError, match="to_dict"):
        dict(fact)
    with pytest.raises(TypeError, match="content"):
        fact["memory"]


def test_pickling_a_view_is_explained(local: SyncCortex) -> None:
    with pytest.raises(TypeError, match="each process"):
        pickle.dumps(local.for_user("ana"))
