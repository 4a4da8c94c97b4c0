"""The user operations over plain HTTP, as a program in another language calls them."""

import inspect
import json
import random
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import pytest
from awkward_ids import AWKWARD_IDS

import cortex
from cortex import requests
from cortex.base import limits
from cortex.base.user_projects import make_user_project
from cortex.client.api import SyncCortex
from cortex.dispatch import catalog
from nodes import Node, run_server
from user_stores import has_projects

OPERATIONS = [operation for operation in catalog.OPERATIONS if operation.access.for_user]
SURROGATES = ("\ud800", "\udc00")


class UserRoutes:
    def __init__(self, http: httpx2.Client, prefix: str) -> None:
        self.http = http
        self.prefix = prefix

    def post(self, route: str, user: object, status: int = 200, **body: Any) -> Any:
        content = json.dumps({"user": user, "prefix": self.prefix, **body})
        response = self.http.post(f"/v1/users/{route}", content=content)
        assert response.status_code == status, response.text
        return response.json()

    def export(self, user: str, **body: Any) -> list[dict]:
        pages = [self.post("export", user, **body)]
        while cursor := pages[-1]["next"]:
            pages.append(self.post("export", user, cursor=cursor, **body))
        return [fact for page in pages for fact in page["facts"]]


def connect(node: Node, scope: Any, projects: str) -> httpx2.Client:
    with cortex.open(node.url, key=node.key) as admin:
        key = admin.create_key(name=f"{scope}-{projects.partition('/')[0]}", scopes=[scope], projects=[projects])
    headers = {"authorization": f"Bearer {key.secret}", "content-type": "application/json"}
    return httpx2.Client(base_url=node.url, headers=headers, timeout=60, trust_env=False)


@pytest.fixture
def routes(shared_node: Node, prefix: str) -> Iterator[UserRoutes]:
    with connect(shared_node, "write", f"{prefix}/*") as http:
        yield UserRoutes(http, prefix)


def write_reply(*facts: tuple[str, str]) -> str:
    return json.dumps({"facts": [{"text": text, "turn": "U1", "quote": quote} for text, quote in facts]})


def test_random_requests_leak_nothing(routes: UserRoutes) -> None:
    source = random.Random(65)
    project = make_user_project("a", routes.prefix)
    users = [*(user for user in AWKWARD_IDS if user not in SURROGATES), "\ufffd", "%61", project, project[-32:]]
    owned: dict[str, set[str]] = {user: set() for user in users}
    for step, user in enumerate(users + source.choices(users, k=15)):
        post = partial(routes.post, user=user)
        mark = f"owner{users.index(user)}x"
        foreign = sorted(set().union(*owned.values()) - owned[user])
        if source.random() < 0.15:
            assert set(post("erase", wait=False)["erased"]) >= owned[user]
            owned[user].clear()
        text = f"My green tea now arrives on day {step} for {mark}"
        added = post("add", messages=[{"id": "m1", "role": "user", "content": text}])
        prompt = post("learn/prompt")
        outcome = post("learn/reply", ticket=prompt["ticket"], reply=write_reply((f"{mark} gets {step} teas", text)))
        owned[user] |= {added["facts"][0]["id"], outcome["learned"][0]["id"]}
        reads = (post("search", query="tea", context=2), post("recall", query="tea"), post("list"), post("messages"))
        shown = repr((added, prompt, outcome, reads))
        assert set(re.findall(r"owner\d+x", shown)) == {mark}
        assert not [fact_id for fact_id in foreign if fact_id in shown]
        if foreign:
            post("revise", status=404, id=source.choice(foreign), content="changed")
            for route in ("show", "history", "retract", "delete"):
                post(route, status=404, id=source.choice(foreign))
    assert [{fact["id"] for fact in routes.export(user, limit=3)} for user in users] == list(owned.values())


def test_invalid_ids_are_refused_without_being_quoted(routes: UserRoutes) -> None:
    for user in ("", None, 31337, ["31337"], *(f"31337{half}" for half in SURROGATES)):
        assert "31337" not in repr(routes.post("add", user, 400, messages=["Hello"]))


def test_python_and_rest_reach_the_same_user(routes: UserRoutes, shared_node: Node) -> None:
    routes.post("add", "Zoë", messages=["I like tea"])
    with cortex.open(shared_node.url, key=shared_node.key) as memory:
        assert [fact.to_dict() for fact in memory.for_user("Zoë", routes.prefix).export()] == routes.export("Zoë")


def test_view_cannot_name_another_user(any_memory: SyncCortex, prefix: str) -> None:
    any_memory.for_user("bob", prefix).add("I like chess")
    request = requests.ListUserFacts(user="bob", prefix=prefix)
    assert len(any_memory.call(request).facts) == 1
    with pytest.raises(cortex.Forbidden):
        any_memory.for_user("ana", prefix).call(request)


def test_api_key_limits_apply_to_every_route(routes: UserRoutes, shared_node: Node) -> None:
    for user in ("ana", "bob"):
        routes.post("add", user, messages=["I like tea"])
    project = make_user_project("ana", routes.prefix)
    with connect(shared_node, "read", project) as http:
        reader = UserRoutes(http, routes.prefix)
        for operation in OPERATIONS:
            route = operation.http[0].removeprefix("POST /v1/users/")
            body = dict(operation.example or {})
            routes.post(route, status=403, prefix="another", **body)
            reader.post(route, status=403, **body | {"user": "bob"})
            permitted = 400 if route in {"checkpoint", "verify", "ledger"} else 200  # SQLite has no chain per user
            permitted = 404 if "id" in body else permitted
            reader.post(route, status=permitted if operation.effect == "read" else 403, **body)
        listed = http.get("/v1/users", params={"prefix": routes.prefix}).json()
    assert [user["project"] for user in listed["users"]] == [project]


def test_id_is_in_no_file_log_metric_or_response(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    with run_server(tmp_path, CORTEX_LOG_LEVEL="debug") as node, connect(node, "admin", "*") as http:
        shown = ""
        # The erasures come first, because they would hide what the others have saved.
        for operation in sorted(OPERATIONS, key=lambda operation: "erase" not in operation.name):
            for mistake in ({}, {}, {}, {"prefix": "?"}, {"unknown": 1}):
                body = {**(operation.example or {}), "user": "quokka@example.com", **mistake}
                shown += http.post(operation.http[0].split()[1], json=body, headers={"idempotency-key": "1"}).text
        assert len(UserRoutes(http, "users").export("quokka@example.com")) == 2
        metrics = http.get("/metrics", headers={"authorization": f"Bearer {node.key}"}).text
    log = capfd.readouterr().err
    assert "user.search" in metrics
    assert "/v1/users/search" in log
    assert "quokka" not in shown + metrics + log
    assert [path for path in tmp_path.rglob("*") if path.is_file() and b"quokka" in path.read_bytes()] == []


def test_repeated_search_sees_each_change(routes: UserRoutes) -> None:
    def count_hits(user: str) -> set[int]:
        return {len(routes.post("search", user, query="tea")["hits"]) for _ in range(4)}

    routes.post("add", "ana", messages=["I like tea"])
    assert [count_hits("ana"), count_hits("bob")] == [{1}, {0}]
    routes.post("add", "ana", messages=["The tea shop closes early"], thread="other")
    assert count_hits("ana") == {2}
    routes.post("erase", "ana", wait=False)
    assert count_hits("ana") == {0}


def test_server_checks_a_models_reply(routes: UserRoutes) -> None:
    for user in ("ana", "bob"):
        routes.post("add", user, messages=["I am allergic to cashews"])
    ticket = routes.post("learn/prompt", "ana")["ticket"]
    reply = write_reply(("Is allergic to cashews", "allergic to cashews"), ("Owns a yacht", "I own a large yacht"))
    routes.post("learn/reply", "bob", 409, ticket=ticket, reply=reply)
    routes.post("learn/reply", "ana", 400, ticket=ticket, reply=reply[:-9])
    for damaged in ("", "é", ticket[:-8]):
        routes.post("learn/reply", "ana", 400, ticket=damaged, reply=reply)

    outcome = routes.post("learn/reply", "ana", ticket=ticket, reply=reply)

    assert [fact["content"] for fact in outcome["learned"]] == ["Is allergic to cashews"]
    assert "its quote is not in" in outcome["problems"][0]
    assert routes.post("learn/prompt", "ana")["prompt"] == ""
    routes.post("learn/reply", "ana", 409, ticket=ticket, reply=reply)


@pytest.mark.parametrize(("route", "change"), [("revise", {"content": "I am not allergic to cashews"}), ("delete", {})])
def test_reply_about_a_changed_message_stores_nothing(routes: UserRoutes, route: str, change: dict) -> None:
    routes.post("add", "ana", messages=["I am allergic to cashews"])
    prompt = routes.post("learn/prompt", "ana")
    routes.post(route, "ana", id=prompt["messages"][0], **change)
    reply = write_reply(("Is allergic to cashews", "allergic to cashews"))
    routes.post("learn/reply", "ana", 409, ticket=prompt["ticket"], reply=reply)
    assert "Is allergic" not in repr(routes.export("ana"))


def test_fact_routes_complete_the_user_routes(routes: UserRoutes) -> None:
    (message,) = routes.post("add", "ana", messages=["I am allergic to cashews"])["facts"]
    reply = write_reply(("Is allergic to cashews", "allergic to cashews"))
    routes.post("learn/reply", "ana", ticket=routes.post("learn/prompt", "ana")["ticket"], reply=reply)
    path = f"/v1/facts/{message['id']}"
    assert (
        routes.http.delete(path, headers={"cortex-project": make_user_project("bob", routes.prefix)}).status_code == 404
    )
    routes.http.headers["cortex-project"] = message["project"]

    routes.http.post("/v1/facts", json={"content": "Likes tea"}).raise_for_status()
    routes.http.get(path).raise_for_status()
    routes.http.delete(path).raise_for_status()

    assert routes.http.get(f"{path}/history").json()["revisions"][-1]["retired_at"]
    assert [fact["content"] for fact in routes.post("list", "ana")["facts"]] == ["Likes tea"]


def test_ticket_outlives_a_restart_and_a_new_message(tmp_path: Path) -> None:
    message = {"role": "user", "content": "I fly to Oslo tomorrow", "created_at": "2024-12-16T18:30:00-08:00"}
    with cortex.open(tmp_path / "memory.db", embedder_kind="none") as memory:
        memory.for_user("ana").add(message)
        prompt = memory.call(requests.BuildLearningPrompt(user="ana"))
    assert "# Monday 2024-12-16" in prompt.prompt
    with cortex.open(tmp_path / "memory.db", embedder_kind="none") as memory:
        memory.for_user("ana").add("I like tea")
        reply = write_reply(("Flies to Oslo on 2024-12-17", "I fly to Oslo tomorrow"))
        assert memory.call(requests.ApplyLearningReply(user="ana", ticket=prompt.ticket, reply=reply)).learned
        assert memory.call(requests.BuildLearningPrompt(user="ana")).unread == 1


def test_long_histories_are_exported_in_several_pages(local: SyncCortex, monkeypatch: pytest.MonkeyPatch) -> None:
    ana = local.for_user("ana")
    for name in "abc":
        ana.revise(ana.store(f"{name} " * 5_000).id, content=name)
    monkeypatch.setattr(limits, "PAGE_BYTES_MAX", 8_000)
    assert len(local.call(requests.ExportUser(user="ana", history=True)).facts) == 2
    assert len(ana.export(history=True)) == 6


def test_view_lists_searches_and_erases_a_thread(any_memory: SyncCortex, prefix: str) -> None:
    ana = any_memory.for_user("ana", prefix)
    for thread in ("green", "black", "black"):
        ana.add({"id": "m1", "role": "user", "content": f"I like {thread} tea"}, thread=thread)
    assert [message.content for message in ana.list_messages(thread="black").messages] == ["I like black tea"]
    assert [hit.fact.thread for hit in ana.search("tea", thread="green", types=["Message"])] == ["green"]
    mistakes: list[dict] = [{"thread": None}, {"thread": ""}, {"before": None}, {"keep_learned": True}]
    mistakes += [{"thread": None, "before": "now"}, {"thread": "chat", "before": None}]
    for mistake in mistakes:
        with pytest.raises(cortex.Invalid):
            ana.erase(**mistake)
    assert ana.erase(before="90d", wait=False).facts == 0
    assert ana.erase(thread="green", wait=False).unscrubbed
    assert [summary.thread for summary in ana.list_threads().threads] == ["black"]


@pytest.mark.parametrize(
    "filters",
    [
        {"thread": None, "before": "now"},
        {"thread": "chat", "before": None},
        {"thread": "chat", "meta": None},
        {"meta": {"agent_id": None}},
    ],
)
def test_null_filter_erases_nothing(routes: UserRoutes, shared_node: Node, filters: dict) -> None:
    project = routes.post("add", "ana", messages=["I like tea"])["facts"][0]["project"]

    routes.post("erase", "ana", 400, **filters)
    assert "null" in routes.post("erase/messages", "ana", 400, **filters)["detail"]
    assert routes.http.post("/v1/messages/forget", json=filters, headers={"cortex-project": project}).status_code == 400
    with cortex.open(shared_node.url, key=shared_node.key, project=project) as memory:
        with pytest.raises(cortex.Invalid):
            memory.forget_messages(**filters)
        with pytest.raises(cortex.Invalid):
            memory.call(requests.EraseUserMessages(user="ana", prefix=routes.prefix, **filters))

    assert len(routes.export("ana")) == 1


def test_fact_is_stored_shown_and_retracted(routes: UserRoutes) -> None:
    fact_id = routes.post("store", "ana", content="Likes tea", type="preference", meta={"agent_id": "a1"})["id"]
    routes.post("revise", "ana", id=fact_id, content="Likes green tea")

    assert routes.post("show", "ana", id=fact_id)["meta"] == {"agent_id": "a1"}
    routes.post("retract", "ana", 409, id=fact_id, if_revision=1)
    routes.post("retract", "ana", id=fact_id, if_revision=2)
    assert routes.post("list", "ana")["facts"] == []
    assert len(routes.post("history", "ana", id=fact_id)["revisions"]) == 2


def test_listed_name_opens_its_user_only_as_a_project(any_memory: SyncCortex, prefix: str) -> None:
    any_memory.for_user("ana", prefix).store("Likes tea")
    (listed,) = any_memory.list_users(prefix=prefix).users

    assert [fact.content for fact in any_memory.for_user(project=listed.project).list_facts()] == ["Likes tea"]
    with pytest.warns(UserWarning, match=r"for_user\(project="):
        lookalike = any_memory.for_user(listed.project, prefix)
    assert lookalike.list_facts() == []
    lookalike.store("Is someone else")
    assert len(any_memory.list_users(prefix=prefix).users) == 2
    for arguments in ({}, {"project": "ana"}, {"project": ""}, {"id": "bob", "project": listed.project}):
        with pytest.raises(cortex.Invalid):
            any_memory.for_user(**arguments)


def tell_two_agents(user: Any) -> None:
    """Store a message and a fact for each agent, and learn a fact from each message."""
    for agent, drink in (("a1", "tea"), ("a2", "milk")):
        user.add(f"I like {drink}", thread="drinks", meta={"agent_id": agent})
        user.learn(lambda _, drink=drink: write_reply((f"Likes {drink}", f"I like {drink}")))
        user.store(f"Pays {agent}", meta={"agent_id": agent})


@pytest.mark.parametrize(
    ("filters", "spared"),
    [
        ({}, []),
        ({"thread": "drinks"}, ["Pays a1"]),
        ({"before": "now"}, ["Pays a1"]),
        ({"keep_learned": True}, ["Likes tea", "Pays a1"]),
    ],
)
def test_erase_by_meta_spares_the_rest(any_memory: SyncCortex, prefix: str, filters: dict, spared: list[str]) -> None:
    ana = any_memory.for_user("ana", prefix)
    tell_two_agents(ana)

    ana.erase(meta={"agent_id": "a1"}, wait=False, **filters)

    assert {fact.content for fact in ana.export()} == {"user: I like milk", "Likes milk", "Pays a2", *spared}


@pytest.mark.parametrize("filters", [{}, {"thread": "drinks"}, {"before": "now"}])
def test_erase_by_meta_spares_other_kept_facts(any_memory: SyncCortex, prefix: str, filters: dict) -> None:
    ana = any_memory.for_user("ana", prefix)
    tell_two_agents(ana)
    ana.erase(thread="drinks", keep_learned=True, wait=False)

    ana.erase(meta={"agent_id": "a1"}, wait=False, **filters)

    assert [fact.content for fact in ana.list_facts(tags=["learned"])] == ["Likes milk"]


def test_open_meta_filter_erases_nothing(any_memory: SyncCortex, prefix: str) -> None:
    ana = any_memory.for_user("ana", prefix)
    ana.add("I like tea")

    for meta in (None, {}, [], "", {"a": None}, {"a": {"$ne": 1}}, {"a": {"$nin": []}}, {"a": {"$in": [1, None]}}):
        with pytest.raises(cortex.Invalid):
            ana.erase(meta=meta)
        with pytest.raises(cortex.Invalid):
            ana.erase(thread="chat", meta=meta)

    assert ana.erase(meta={"a": {"$in": []}}, wait=False).facts == 0
    assert len(ana.export()) == 1


def test_users_are_listed_in_pages(any_memory: SyncCortex, prefix: str) -> None:
    gone, *views = (any_memory.for_user(name, prefix) for name in "abcde")
    for view in (gone, *views, any_memory.for_user("a", f"{prefix}/other")):
        view.add("Hello")
    gone.erase(wait=False)
    if has_projects(any_memory):
        any_memory.store("Not a user", project=f"{prefix}/id=1")

    first = any_memory.list_users(prefix=prefix, limit=2)
    last = any_memory.list_users(prefix=prefix, limit=2, cursor=first.next)

    assert [user.project for user in first.users + last.users] == sorted(view.project for view in views)
    assert last.next is None
    with pytest.raises(cortex.Invalid, match="cursor"):
        any_memory.list_users(cursor="x")


def test_view_takes_the_fields_of_the_requests() -> None:
    methods = {"list": "list_facts", "delete": "forget", "messages": "list_messages", "threads": "list_threads"}
    methods |= {"erase_messages": "erase", "ledger": "export_ledger"}
    for operation in OPERATIONS:
        name = operation.name.removeprefix("user.")
        if name not in {"erase", "export", "learn_prompt", "learn_reply"}:  # each is only a part of a method
            parameters = inspect.signature(getattr(cortex.UserMemory, methods.get(name, name))).parameters
            sent = parameters.keys() - {"count_tokens"}  # this function runs in the caller's process
            assert {*sent, "user", "prefix"} == {*operation.request.__struct_fields__, "self"}
