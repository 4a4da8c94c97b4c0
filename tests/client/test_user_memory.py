"""A user's view reaches that user's facts and no others."""

import asyncio
import inspect
import json
import random
import re
from pathlib import Path

import pytest
from awkward_ids import AWKWARD_IDS

import cortex
import forked
from cortex.base import limits
from cortex.client.api import SyncCortex
from cortex.client.user_memory import SyncUserMemory, UserMemory
from cortex.memory.facts.lookup import get_fact_number
from cortex.requests import ForgetFacts, ListFacts, ListProjects, ListReview, SearchFacts, StoreFact
from hook_timeouts import PATIENT_CORTEX
from nodes import Node
from user_stores import has_projects


def test_random_calls_leak_nothing(any_memory: SyncCortex, prefix: str) -> None:
    source = random.Random(46)
    views = [any_memory.for_user(one, prefix) for one in AWKWARD_IDS]
    owned: list[set[str]] = [set() for _ in views]
    for step in range(60):
        number = step if step < len(views) else source.randrange(len(views))
        view = views[number]
        text = f"The weekly delivery of green tea now arrives on day {step} for owner{number}x"
        if step > len(views) and source.random() < 0.1:
            assert set(view.erase().erased) == owned[number]
            owned[number].clear()
        is_message = source.random() < 0.5
        fact = view.add(text).facts[0] if is_message else view.store(text, key=source.choice([None, "k"]), compare=True)
        owned[number].add(fact.id)
        shown = repr((fact, view.search("tea", context=2), view.recall("tea"), view.show(fact.id, history=True)))
        assert set(re.findall(r"owner(\d+)x", shown)) == {str(number)}
        assert not [one for ids in owned for one in ids - owned[number] if one in shown]
    assert [{fact.id for fact in view.export()} for view in views] == owned


def test_ids_of_other_users_do_not_exist(any_memory: SyncCortex, prefix: str) -> None:
    ana = any_memory.for_user("ana", prefix)
    bob = any_memory.for_user("bob", prefix)
    hers = ana.store("Allergic to walnuts")
    his = bob.store("Likes chess")
    attempts = (
        bob.show,
        bob.history,
        bob.retract,
        bob.forget,
        lambda name: bob.revise(name, content="changed"),
        lambda name: bob.revise(his.id, replaces=[name]),
        lambda name: bob.store("newer", replaces=[name]),
        lambda name: bob.call(ForgetFacts(ids=[name], yes=True)),
    )
    for name in (hers.id, hers.id[-8:], f"#{get_fact_number(hers)}"):
        for attempt in attempts:
            with pytest.raises((cortex.NotFound, cortex.Invalid)) as caught:
                attempt(name)
            assert not re.search(f"walnuts|{ana.project}|{hers.id}", str(caught.value).replace(name, "", 1))
    for request in (ListFacts(project=ana.project), StoreFact(content="a", project="user")):
        with pytest.raises(cortex.Forbidden):
            bob.call(request)
    for search in (
        SearchFacts(query="walnuts", all_projects=True),
        SearchFacts(query="walnuts", project_prefix=prefix),
    ):
        assert ana.call(search).hits
        assert not bob.call(search).hits
    if has_projects(any_memory):
        assert any_memory.call(search).hits
        assert [one.name for one in bob.call(ListProjects()).projects] == [bob.project]
    assert [fact.revision for fact in ana.list_facts()] == [1]


@pytest.mark.quick
def test_developer_and_users_stay_apart(local: SyncCortex) -> None:
    ana = local.for_user("ana")
    own = [
        local.store("I prefer tea without milk", project="user"),
        local.store("Private note on tea", private=True),
        local.store("A project about tea", project=local.for_user("bob").project.upper()),
    ]
    ana.call(StoreFact(content="I always prefer oolong tea", detect_preference=True))
    assert [hit.fact.content for hit in ana.search("tea")] == ["I always prefer oolong tea"]
    assert local.for_user("bob").search("tea") == []
    assert "oolong" not in local.recall("oolong tea").text + local.recall().text
    for fact in own:
        with pytest.raises(cortex.NotFound):
            ana.show(fact.id)
    with pytest.raises(cortex.Invalid):
        ana.call(StoreFact(content="a", private=True))


def test_a_users_project_cannot_be_renamed(local: SyncCortex) -> None:
    project = local.for_user("ana").store("Likes tea").project
    local.store("The build uses make")
    for old, new in ((project, "here"), ("here", project)):
        with pytest.raises(cortex.Invalid, match="user's project"):
            local.rename_project(old, new, join=True)


def test_a_view_never_widens_an_api_key(shared_node: Node, prefix: str) -> None:
    with cortex.open(shared_node.url, key=shared_node.key) as admin:
        key = admin.create_key(name=prefix, scopes=["read"], projects=[f"{prefix}/*"]).secret
    with cortex.open(shared_node.url, key=key) as memory:
        assert memory.for_user("ana", prefix).export() == []
        for attempt in (memory.for_user("ana", prefix).erase, memory.for_user("ana").export):
            with pytest.raises(cortex.Forbidden):
                attempt()


def test_export_has_every_page_and_state(any_memory: SyncCortex, prefix: str, monkeypatch: pytest.MonkeyPatch) -> None:
    ana = any_memory.for_user("ana", prefix)
    ids = [fact.id for fact in ana.add(list("abcde")).facts]
    first = ana.list_facts(limit=3)
    last = ana.list_facts(limit=3, cursor=first.next)
    assert [fact.id for fact in first + last] == ids[::-1]
    assert last.next is None
    ids.append(ana.store("expired", valid_from="2020-01-01", valid_until="2020-02-01").id)
    ids.append(ana.store("future", valid_from="2999-01-01").id)
    ids.append(ana.retract(ana.store("retracted").id).id)
    ids.append(ana.revise(ana.store("before").id, content="after").id)
    monkeypatch.setattr(limits, "PAGE_MAX", 2)
    assert [fact.id for fact in ana.export()] == ids
    assert [fact.content for fact in ana.export(history=True)[-2:]] == ["before", "after"]


def test_filters_in_mem0_syntax_are_refused(either_store: SyncCortex) -> None:
    ana = either_store.for_user("ana")
    ana.add("Good tea", meta={"stars": 5, "tokens": {"in": 3}})
    for meta in ({"stars": {"gte": 4}}, {"kind": {"contains": "a"}}, {"AND": [{"stars": 5}]}):
        with pytest.raises(cortex.Invalid, match="unsupported operator"):
            ana.search("tea", meta=meta)
    assert ana.search("tea", meta={"tokens.in": 3, "tokens": {"in": {"$eq": 3}}})


def test_recall_suits_a_system_prompt(any_memory: SyncCortex, prefix: str) -> None:
    ana = any_memory.for_user("ana", prefix)
    assert ana.recall("thesis").text == ""
    ana.store("Prefers short answers", type="preference", valid_from="2024-01-01T12:00:00Z")
    ana.add({"role": "user", "content": 'Currently working on my "thesis"', "created_at": "2024-03-05T12:00:00Z"})
    for query in ("thesis", None):
        assert ana.recall(query).text.splitlines()[1:] == [
            '- [2024-01-01] "Prefers short answers"',
            "Chat on Tuesday 2024-03-05:",
            '- "user: Currently working on my \\"thesis\\""',
        ]


def test_recall_fills_spare_room_with_latest_messages(either_store: SyncCortex) -> None:
    ana = either_store.for_user("ana")
    ana.add("We have dinner at eight", thread="first")
    ana.add([f"Small talk number {number}" for number in range(40)], thread="second")
    ana.recall("Suggest a dinner", max_tokens=200)  # fills the query cache
    ana.add("Allergic to peanuts", thread="third")
    text = ana.recall("Suggest a dinner", max_tokens=200).text
    assert "at eight" in text
    assert "peanuts" in text
    assert ana.recall("Suggest a dinner", meta={"role": "assistant"}).text == ""


def test_recall_keeps_to_its_budget(either_store: SyncCortex) -> None:
    ana = either_store.for_user("ana")
    ana.add([{"role": "assistant", "content": "Some filler. " * 300 + "Take the ferry to Elba."}] * 8)
    for budget in (limits.RECALL_TOKENS_MIN, 150, 400):
        assert ana.recall("ferry", max_tokens=budget).tokens <= budget
        assert ana.recall(max_tokens=budget).tokens <= budget
    assert re.search('"assistant: .*ferry', ana.recall("ferry").text)


def test_async_views_run_concurrently(tmp_path: Path) -> None:
    async def run() -> None:
        async with cortex.Cortex(tmp_path / "memory.db", embedder_kind="none") as memory:
            await asyncio.gather(*(memory.for_user(name).add(name) for name in "abab"))
            assert [fact.content for fact in await memory.for_user("a").export()] == ["user: a"] * 2

    asyncio.run(run())


def test_both_views_have_the_same_methods() -> None:
    for name in (name for name in vars(UserMemory) if not name.startswith("_")):
        assert inspect.signature(getattr(SyncUserMemory, name)) == inspect.signature(getattr(UserMemory, name))


def test_same_text_with_other_meta_is_no_duplicate(either_store: SyncCortex) -> None:
    ana = either_store.for_user("ana")
    ana.store("Likes pizza", meta={"agent_id": "chef"})

    second = ana.store("Likes pizza", meta={"agent_id": "coach"})

    assert [hit.fact.id for hit in ana.search("pizza", meta={"agent_id": "coach"})] == [second.id]
    assert ana.store("Likes pizza", meta={"agent_id": "coach"}).id == second.id
    assert ana.store("Likes pizza").duplicate


def test_related_facts_stay_within_the_meta_filter(local: SyncCortex) -> None:
    text = "I like green tea with honey and lemon every morning"
    local.add(text, meta={"tenant": "b"})
    ids = {fact.id for fact in local.add([text, text], meta={"tenant": "a"}).facts}

    hit = local.search("tea", meta={"tenant": "a"}, context=2)[0]

    assert {turn.id for turn in hit.context} == ids - {hit.fact.id}
    assert set(hit.similar_to) == ids - {hit.fact.id}


def test_private_fact_about_a_user_is_refused(local: SyncCortex) -> None:
    with pytest.raises(cortex.Invalid, match="private"):
        local.store("Pays late", project=local.for_user("ana").project, private=True)


def test_client_opened_in_a_user_project_sees_no_private_facts(shared_node: Node, prefix: str, tmp_path: Path) -> None:
    with cortex.open(shared_node.url, key=shared_node.key, home=tmp_path) as memory:
        private = memory.store("The owner likes tea", project="user", private=True)
        project = memory.for_user("ana", prefix).project

    with cortex.open(shared_node.url, key=shared_node.key, home=tmp_path, project=project) as memory:
        assert memory.search("tea", all_projects=True) == []
        with pytest.raises(cortex.NotFound):
            memory.show(private.id)


def test_review_skips_the_facts_of_users(local: SyncCortex) -> None:
    for memory in (local, local.for_user("ana")):
        memory.store("The deploy day for billing is Monday", valid_from="2024-01-01")
        memory.store("The deploy day for billing is now Friday instead of Monday")

    items = local.call(ListReview(all_projects=True)).items

    assert {one.fact.project for item in items for one in item.facts} == {"here"}


def test_hook_in_a_user_project_recalls_only_that_user(local: SyncCortex, tmp_path: Path) -> None:
    local.store("The owner likes figs", project="user", type="preference")
    project = local.for_user("ana").store("Ana likes tea", type="preference").project
    options = [f"--home={tmp_path}", f"--db={tmp_path / 'memory.db'}", f"--project={project}", "--no-keep"]
    event = json.dumps({"session_id": "one", "cwd": str(tmp_path)})

    reply = forked.check_output(
        [*PATIENT_CORTEX, "hook", "claude-code", "SessionStart", *options], input=event, text=True
    )

    assert "Ana likes tea" in reply
    assert "figs" not in reply
