"""The LangGraph store, compared with LangGraph's own and used by real graphs."""

import asyncio
import itertools
import math
import random
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from framework_samples import RANDOM_ID, SECRET, USERS, is_on_disk, list_exported
from langchain_core.language_models import FakeListChatModel
from langgraph.graph import MessagesState, StateGraph
from langgraph.runtime import Runtime
from langgraph.store.base import BaseStore, GetOp, Item, ListNamespacesOp, MatchCondition, Op, PutOp, SearchOp
from langgraph.store.sqlite import SqliteStore

import cortex
from cortex.client.api import SyncCortex
from cortex.errors import Sensitive
from cortex.integrations import langgraph as adapter
from cortex.integrations.langgraph import CortexStore
from local_model import FOLDER as MODEL_FOLDER
from local_model import needs_model
from nodes import Node
from sampling import examples
from suites import needs_package

pytestmark = needs_package("langgraph")

ANA = ("users", "ana")
LABELS = ["a", "A", "a/b", "b", "*", "é" * 30]
KEYS = ["k", "K", "", "a/b", "k.1", "ü" * 200]
DAYS = [datetime(2026, 1, day, tzinfo=UTC) for day in (1, 2, 10)]
SCALARS = [0, 1, 1.0, 2.5, -3, True, None, "2", "", "x", 'X\n\t\\n"é', UUID(int=7), DAYS[0].date()]


@pytest.fixture
def reference() -> Iterator[SqliteStore]:
    """LangGraph's store. Its clock counts whole seconds, so this makes it tick with every put."""
    ticks = (str(DAYS[0] + timedelta(seconds=second)) for second in itertools.count())
    with SqliteStore.from_conn_string(":memory:") as store:
        store.conn.create_function("current_timestamp", 0, lambda: next(ticks))
        store.setup()
        yield store


def draw_value(rng: random.Random) -> dict[str, Any]:
    nested = {"n": rng.randrange(3), "l": [rng.randrange(2)]}
    value = {"n": rng.choice([0, 1, 2.5, 3, "2", None]), "s": rng.choice(SCALARS), "o": nested, "at": rng.choice(DAYS)}
    return {name: part for name, part in value.items() if rng.random() < 0.8}


def draw_filter(rng: random.Random) -> dict[str, Any] | None:
    def compare(operands: list[Any]) -> Any:
        operators = rng.sample(["$eq", "$ne", "$gt", "$gte", "$lt", "$lte"], rng.randint(1, 2))
        return rng.choice([rng.choice(operands), {operator: rng.choice(operands) for operator in operators}])

    scalar = rng.choice([*SCALARS[:-2], *map(str, SCALARS[-2:])])
    conditions = [
        {"n": compare([0, 1, 2, 3, math.inf])},
        {"s": scalar},
        {"s": {"$ne": scalar}, "n": {"$gte": 1}},
        {"o.n": compare([0, 1, 2])},
        {"o.l": [rng.randrange(2)]},
        {"at": compare([day.isoformat() for day in DAYS])},
        rng.choice([{}, {"missing": None}, {"n.deeper": None}, {"n": {"$unknown": 1}}]),
    ]
    return rng.choice([None, *conditions])


def draw_op(rng: random.Random, namespaces: list[tuple[str, ...]]) -> Op:
    namespace = rng.choice(namespaces)
    key = rng.choice(KEYS)
    kind = rng.random()
    limit = rng.choice([-1, 0, 1, 3, 10, 100])
    offset = rng.choice([0, 0, 1, 4])
    if kind < 0.35:
        return PutOp(namespace, key, draw_value(rng), rng.choice([None, False, ["s"], ["o.l[*]", "none"], ["$"]]))
    if kind < 0.45:
        return PutOp(namespace, key, None)
    if kind < 0.55:
        return GetOp(namespace, key)
    if kind < 0.88:
        return SearchOp(namespace[: rng.randrange(4)], draw_filter(rng), limit, offset)
    pattern = tuple("*" if rng.random() < 0.3 else label for label in namespace)
    conditions = [MatchCondition("prefix", pattern[: rng.randint(1, 3)]), MatchCondition("suffix", pattern[-2:])]
    return ListNamespacesOp(tuple(rng.sample(conditions, rng.randrange(3))), rng.choice([None, 1, 2]), limit, offset)


def describe(result: Any) -> Any:
    if isinstance(result, Item):
        return result.namespace, result.key, repr(result.value), getattr(result, "score", None)
    return [describe(each) for each in result] if isinstance(result, list) else result


def run_ops(store: BaseStore, ops: list[Op], *, use_async: bool = False) -> Any:
    try:
        return describe(asyncio.run(store.abatch(ops)) if use_async else store.batch(ops))
    except ValueError as error:  # a filter has an unknown operator
        return type(error)


@pytest.mark.parametrize("seed", range(examples(1, 100)))
def test_results_equal_those_of_the_sqlite_store(
    any_memory: SyncCortex, reference: SqliteStore, prefix: str, seed: int
) -> None:
    rng = random.Random(seed)
    namespaces = [tuple(rng.choices(LABELS, k=rng.randint(1, 3))) for _ in range(5)]
    namespaces += [(*namespaces[0], "b"), namespaces[1][:1]]
    stores = [CortexStore(any_memory, prefix=prefix, order="newest") for _ in range(2)]

    for _ in range(100):
        ops = [draw_op(rng, namespaces) for _ in range(rng.choice([1, 1, 1, 3, 8]))]
        assert run_ops(reference, ops) == run_ops(rng.choice(stores), ops, use_async=rng.random() < 0.2), ops

    assert run_ops(reference, [SearchOp((), limit=100)]) == run_ops(stores[0], [SearchOp((), limit=100)])


def test_a_batch_reads_before_it_writes(local: SyncCortex, reference: SqliteStore) -> None:
    ops: list[Op] = [PutOp(ANA, "k", {"n": 1}), GetOp(ANA, "k"), PutOp(ANA, "k", None), PutOp(ANA, "k", {"n": 2})]
    store = CortexStore(local)

    assert [run_ops(reference, ops) for _ in range(2)] == [run_ops(store, ops) for _ in range(2)]


def test_users_stay_apart(any_memory: SyncCortex, prefix: str) -> None:
    store = CortexStore(any_memory, prefix=prefix)
    for number, user in enumerate(USERS):
        store.put((user,), "food", {"text": "The favourite food is pizza"})
        store.put((user,), user, {"text": f"The favourite food is pizza number{number}x"})

    assert sorted((user,) for user in USERS) == store.list_namespaces()
    for user in USERS:
        hits = store.search((user,), query="pizza")
        assert {(hit.namespace, hit.key) for hit in hits if hit.score is not None} == {
            ((user,), "food"),
            ((user,), user),
        }
        assert len(hits) == 2
    projects = any_memory.projects()
    assert [project.facts for project in projects] == [2] * len(USERS)
    assert len(USERS) == len({project.name.casefold() for project in projects})
    for project in projects[:6]:
        facts = any_memory.list_facts(project=project.name)
        shown = any_memory.show(facts[0].id)
        assert {*shown.similar_to, *(each.id for each in [*shown.later, *shown.replaced])} <= {facts[1].id}
        assert sum(f"number{n}x" in str(any_memory.recall(project=project.name)) for n in range(len(USERS))) == 1


def test_other_facts_are_not_items(local: SyncCortex) -> None:
    store = CortexStore(local)
    store.put(ANA, "food", {"text": "pizza"})
    fact = local.list_facts(project="langgraph/users/ana")[0]
    for project in ("user", "langgraph/users/bo"):
        local.store("pizza", project=project, type=fact.type, key="food", tags=fact.tags, meta=fact.meta)
    local.store("pizza", project=fact.project, type=fact.type, tags=fact.tags)
    CortexStore(local, prefix="langgraph/users").put(("ana",), "food", {"text": "another pizza"})

    assert [hit.value for hit in store.search((), query="pizza")] == [{"text": "pizza"}]
    assert store.get(("users", "bo"), "food") is None


def test_a_query_ranks_filters_and_pages(local: SyncCortex) -> None:
    store = CortexStore(local)
    store.batch(PutOp(("users", "bo"), str(n), {"text": "pizza pizza"}) for n in range(1_100))
    store.put(ANA, "tea", {"text": "green tea", "n": 1})
    store.put(ANA, "hidden", {"text": "pizza", "n": 1}, index=False)
    store.put(ANA, "aside", {"note": "pizza", "text": "soup", "n": 2}, index=["text"])
    store.put((*ANA, "food"), "pizza", {"text": "Likes\npizza with many olives", "n": 1})

    hits = store.search(ANA, query="pizza")

    assert [(hit.key, hit.score is not None) for hit in hits] == [
        ("pizza", True),
        ("tea", False),
        ("hidden", False),
        ("aside", False),
    ]
    assert [hit.key for hit in store.search(ANA, query="pizza", filter={"n": 1}, offset=1, limit=1)] == ["tea"]
    assert [str(n) for n in range(1_100)] == [hit.key for hit in store.search(("users", "bo"), limit=2_000)]


@needs_model
def test_a_query_finds_items_by_meaning(tmp_path: Path) -> None:
    with cortex.open(tmp_path / "memory.db", embedder_folder=MODEL_FOLDER.parent) as memory:
        store = CortexStore(memory)
        store.batch(PutOp(("users", "bo"), str(n), {"text": f"Hungry for dinner {n}"}) for n in range(250))
        for number, text in enumerate(["Drives a red bicycle", "Loves pizza and pasta", "Works as a plumber"]):
            store.put(ANA, str(number), {"text": text})
        memory.embed()

        assert store.search(ANA, query="hungry for dinner")[0].key == "1"
        store.put(ANA, "new", {"text": "Her dog is called Rex"})
        assert store.search(ANA, query="pet")[0].key == "new"


def test_a_refused_value_leaves_the_store_unchanged(any_memory: SyncCortex, prefix: str) -> None:
    store = CortexStore(any_memory, prefix=prefix)
    store.put(ANA, "old", {"n": 1})
    refusals = [({"t": SECRET}, Sensitive), ({"t": "é" * 600_000}, cortex.TooLarge), ({"t": {1}}, cortex.Invalid)]
    refusals.append(({"t": '{"password": "tr0ub4dor&3x"}'}, Sensitive))

    for value, error in refusals:
        with pytest.raises(error):
            store.batch([PutOp(ANA, "old", {"n": 2}), PutOp(ANA, "new", {}), PutOp(ANA, "bad", value, ["other"])])

    assert [item.value for item in store.search(())] == [{"n": 1}]


def test_large_deep_and_secret_values_come_back(local: SyncCortex) -> None:
    store = CortexStore(local, allow_secret=True)
    deep = {"n": 1}
    for _ in range(50):
        deep = {"n": deep}
    for value in ({"a": "x", "b": "word " * 30_000}, deep, {"a": SECRET}, {"a": "\x00\ud800", "b": 10**30}):
        store.put(("n",) * 70, "k", value, index=["a"])
        assert [item.value for item in store.search(("n",) * 69)] == [value]


@pytest.mark.parametrize("erase", [False, True])
def test_delete_retracts_or_erases_every_value(local: SyncCortex, tmp_path: Path, erase: bool) -> None:
    store = CortexStore(local, erase=erase)
    store.put(ANA, "k", {"text": "quokka"})
    fact = local.list_facts(project="langgraph/users/ana")[0]
    # This is the state after two processes have created the item at once.
    local.store('{"text": "wombat"}', project=fact.project, type=fact.type, key="k", tags=fact.tags, meta=fact.meta)
    store.put(ANA, "k", {"text": "numbat"})

    store.delete(ANA, "k")

    assert store.get(ANA, "k") is None
    assert store.list_namespaces() == []
    assert [is_on_disk(tmp_path, word) for word in ("quokka", "wombat", "numbat")] == [not erase] * 3
    store.put(ANA, "k", {"text": "quokka"})
    assert [item.value for item in store.search(ANA)] == [{"text": "quokka"}]


def test_new_item_has_equal_times(local: SyncCortex) -> None:
    store = CortexStore(local)
    store.put(ANA, "k", {"text": "pizza"}, ttl=60)
    [item] = store.search(ANA)
    assert item.created_at == item.updated_at


def test_a_correction_in_cortex_reaches_the_graph(local: SyncCortex) -> None:
    store = CortexStore(local)
    store.put(ANA, "k", {"text": "pizza"})
    created = store.search(ANA)[0].created_at
    fact = local.search("pizza", project="langgraph/users/ana")[0].fact

    for text, value in [('{"text": "pasta"}', {"text": "pasta"}), ("Likes soup", {"content": "Likes soup"})]:
        local.revise(fact.id, content=text)
        item = store.search(ANA)[0]
        assert value == item.value
        assert created == item.created_at
        assert created < item.updated_at


def test_items_expire_unless_they_are_read(local: SyncCortex, monkeypatch: pytest.MonkeyPatch) -> None:
    store = CortexStore(local, ttl={"default_ttl": 60})
    store.put(ANA, "gone", {}, ttl=None)
    store.put(ANA, "gone", {}, ttl=0)
    store.put(("other",), "gone", {}, ttl=0)
    store.put(ANA, "k", {})
    first = store.search(())

    def read_expiry() -> Any:
        return local.list_facts(project="langgraph/users/ana", key="k")[0].valid_until

    assert [item.key for item in first] == ["k"]
    assert store.list_namespaces() == [ANA]
    expiry = read_expiry()
    later = datetime.now(UTC) + timedelta(minutes=30)
    monkeypatch.setattr(adapter, "_read_clock", lambda: later)
    store.get(ANA, "k", refresh_ttl=False)
    assert expiry == read_expiry()
    store.get(ANA, "k")
    assert later + timedelta(hours=1) == datetime.fromisoformat(read_expiry())
    assert first == store.search(())
    store.batch([PutOp(ANA, "k", {}), PutOp(ANA, "gone", {})])
    assert read_expiry() is None
    assert [item.key for item in store.search(ANA)] == ["k", "gone"]
    with pytest.raises(cortex.Invalid, match="invalid ttl"):
        store.put(ANA, "k", {}, ttl=-1)


def test_a_read_only_key_reads(shared_node: Node, prefix: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with cortex.open(shared_node.url, key=shared_node.key) as admin:
        CortexStore(admin, prefix=prefix).put(ANA, "k", {"n": 1}, ttl=60)
        key = admin.create_key(name=prefix, scopes=["read"]).secret
    monkeypatch.setattr(adapter, "_read_clock", lambda: datetime.now(UTC) + timedelta(minutes=30))

    with cortex.open(shared_node.url, key=key) as reader:
        store = CortexStore(reader, prefix=prefix)
        with pytest.raises(cortex.Forbidden):
            store.delete(ANA, "k")
        assert [item.value for item in store.search(ANA)] == [{"n": 1}]


WRITER = """
import sys, cortex
from cortex.integrations.langgraph import CortexStore
with cortex.open(sys.argv[1], embedder_kind="none") as memory:
    print(flush=True)
    for n in range(40):
        CortexStore(memory).put(("a",), str(n // 2), {"by": "child", "n": n})
"""


def test_two_processes_write_the_same_keys(local: SyncCortex, tmp_path: Path) -> None:
    store = CortexStore(local)
    with subprocess.Popen([sys.executable, "-c", WRITER, tmp_path / "memory.db"], stdout=subprocess.PIPE) as child:
        assert child.stdout is not None
        child.stdout.readline()
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda n: store.put(("a",), str(n // 4), {"by": "parent", "n": n}), range(80)))

    assert child.returncode == 0
    assert sorted(int(item.key) for item in store.search((), limit=100)) == list(range(20))
    store.batch(PutOp(("a",), str(n), None) for n in range(20))
    assert store.search(()) == []


def test_graphs_use_the_store_with_and_without_async(local: SyncCortex, tmp_path: Path) -> None:
    model = FakeListChatModel(responses=["Likes pizza"])

    def save(state: MessagesState, runtime: Runtime) -> None:
        runtime.store.put(ANA, "food", {"text": model.invoke(state["messages"]).content})

    async def answer(state: MessagesState, runtime: Runtime) -> Any:
        return {"messages": [(await runtime.store.asearch(ANA, query="pizza"))[0].value["text"]]}

    async def run_graphs() -> list[str]:
        both = StateGraph(MessagesState).add_sequence([save, answer]).set_entry_point("save")
        states = [await both.compile(store=CortexStore(local)).ainvoke({"messages": ["Hi"]})]
        async with cortex.Cortex(tmp_path / "memory.db", embedder_kind="none") as memory:
            reader = StateGraph(MessagesState).add_node(answer).set_entry_point("answer")
            states.append(await reader.compile(store=CortexStore(memory)).ainvoke({"messages": ["Hi"]}))
            with pytest.raises(cortex.Invalid, match="use the async methods"):
                CortexStore(memory).get(ANA, "food")
        return [state["messages"][-1].content for state in states]

    assert asyncio.run(run_graphs()) == ["Likes pizza"] * 2


def test_a_random_id_is_not_a_secret(local: SyncCortex) -> None:
    store = CortexStore(local)
    value = dict.fromkeys(("user_id", "next_page_token", "spreadsheet", "note"), RANDOM_ID)

    store.put(("users", RANDOM_ID), RANDOM_ID, value)

    assert [item.value for item in store.search(("users",))] == [value]


def test_erasing_delete_covers_an_earlier_plain_delete(local: SyncCortex, tmp_path: Path) -> None:
    CortexStore(local).put(ANA, "k", {"text": "quokka"})
    CortexStore(local, erase=False).delete(ANA, "k")

    CortexStore(local, erase=True).delete(ANA, "k")

    assert not is_on_disk(tmp_path, "quokka")


def test_delete_erases_by_default(local: SyncCortex, tmp_path: Path) -> None:
    store = CortexStore(local)
    store.put(ANA, "k", {"text": "quokka"})
    store.put(ANA, "k", {"text": "wombat"})
    store.put(ANA, "expired", {"text": "numbat"}, ttl=0)

    store.delete(ANA, "k")
    store.sweep_ttl()

    assert list_exported(local, tmp_path) == []
