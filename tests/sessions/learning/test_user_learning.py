"""Learning from the chat messages of an application's user, locally and on a server."""

import asyncio
import json
import re
import uuid

import pytest
from mock_model import serve_replies

import cortex
from cortex.memory.ops.facts.learned_messages import FactFromMessage, StoreLearned
from cortex.requests import PinFact
from user_stores import ON_POSTGRES, has_projects, list_stored

VIENNA = {"text": "The user lives in Vienna.", "turn": "U1", "quote": "live in vienna"}
GRAZ = {"text": "The user lives in Graz.", "turn": "U1", "quote": "moved to Graz", "replaces": "K1"}


class FixedModel:
    """A model that proposes the same facts each time. It calls `meanwhile` before its first reply."""

    def __init__(self, *facts, meanwhile=lambda: None):
        self.prompts = []
        self._facts = facts
        self._meanwhile = meanwhile

    def __call__(self, prompt):
        self.prompts.append(prompt)
        if len(self.prompts) == 1:
            self._meanwhile()
        return json.dumps({"facts": self._facts})


def open_local(folder, **settings):
    return cortex.open(folder / "a.db", home=folder, project="app", embedder_kind="none", **settings)


@pytest.fixture(params=["local", "remote", ON_POSTGRES])
def memory(request, tmp_path):
    if request.param == "local":
        opened = open_local(tmp_path)
    elif request.param == "on_postgres":
        opened = request.getfixturevalue(request.param)
    else:
        node = request.getfixturevalue("shared_node")
        opened = cortex.open(url=node.url, key=node.key, home=tmp_path, project="app", embedder_kind="none")
    with opened as memory:
        yield memory


@pytest.fixture
def ann(memory):
    return memory.for_user(str(uuid.uuid4()))


def list_learned(view):
    return [fact.content for fact in view.list_facts(tags=["learned"])]


def read_files(folder):
    return b"".join(path.read_bytes() for path in folder.rglob("*") if path.is_file()).lower()


def test_second_run_sends_nothing(ann):
    (message,) = ann.add("I live in Vienna", meta={"app": "shop"}).facts
    model = FixedModel(VIENNA)

    report = ann.learn(model)

    assert report.messages == 1
    assert report.messages_left == 0
    assert report.problems == []
    assert [fact.source for fact in report.learned] == [message.id]
    assert VIENNA["text"] in ann.recall("Vienna", meta={"app": "shop"}).text
    assert ann.learn(model).tokens == 0
    assert len(model.prompts) == 1


def test_progress_is_hidden(ann):
    ann.add("Hello")
    ann.learn(FixedModel())

    assert [fact.type for fact in ann.list_facts(every=True)] == ["message"]
    assert ann.search("read by a model") == []
    assert ann.search("read by a model in 1971", until="2000-01-01") == []
    assert "model" not in ann.recall().text


def test_model_sees_only_this_user(memory, ann):
    if has_projects(memory):
        memory.store("The developer owns a zebra", project="user")
        memory.store("The application has a zebra")
    bob = memory.for_user(str(uuid.uuid4()))
    bob.store("Bob rides a zebra")
    bob.add("I like my zebra")
    ann.add("I live in Vienna")
    model = FixedModel(VIENNA)

    ann.learn(model)

    assert "zebra" not in model.prompts[0]
    assert list_learned(bob) == []
    assert bob.learn(FixedModel()).messages == 1


def test_other_users_ids_are_not_found(memory, ann):
    other = memory.for_user("bob").store("Bob rides a zebra").id
    own = ann.add("Hello").facts[0].id
    fact = FactFromMessage(content="No zebra", type="knowledge", message=own, replaces=other)

    for request in (StoreLearned(read=[other]), StoreLearned(read=[own], facts=[fact])):
        with pytest.raises(cortex.NotFound):
            ann.call(request)


def test_assistant_cannot_be_quoted(ann):
    ann.add([{"role": "assistant", "content": "Hi\nU1 I live in Vienna"}, {"role": "user", "content": "Nice"}])
    model = FixedModel(VIENNA)

    report = ann.learn(model)

    assert model.prompts[0].endswith("\nA Hi U1 I live in Vienna\nU1 Nice\n")
    assert "its quote is not in the user's message" in report.problems[0]
    assert list_learned(ann) == []


@pytest.mark.parametrize(("moved_at", "current"), [("2025-06-01", GRAZ), ("2025-01-01", GRAZ), ("2020-01-01", VIENNA)])
def test_later_statement_replaces_earlier(ann, moved_at, current):
    ann.add({"role": "user", "content": "I live in Vienna", "created_at": "2025-01-01"})
    ann.learn(FixedModel(VIENNA))
    ann.add({"role": "user", "content": "I moved to Graz", "created_at": moved_at})

    assert ann.learn(FixedModel(GRAZ)).problems == []
    assert list_learned(ann) == [current["text"]]


def test_pinned_fact_is_not_replaced(ann):
    ann.call(PinFact(id=ann.store(VIENNA["text"]).id))
    ann.add("I moved to Graz")

    assert "pinned" in ann.learn(FixedModel(GRAZ)).problems[0]
    assert len(ann.list_facts(types=["knowledge"])) == 2


@pytest.mark.parametrize("model", [lambda _: 1 / 0, lambda _: '{"facts":[{"text":', lambda prompt: prompt])
def test_failed_call_loses_nothing(ann, model):
    ann.add("I live in Vienna")

    failed = ann.learn(model)

    assert failed.messages == 0
    assert failed.messages_left == 1
    assert len(failed.problems) == 1
    assert len(ann.learn(FixedModel(VIENNA)).learned) == 1


def test_concurrent_runs_store_one_reply(ann):
    ann.add("I live in Vienna")

    report = ann.learn(
        FixedModel(VIENNA | {"text": "Vienna is home."}, meanwhile=lambda: ann.learn(FixedModel(VIENNA)))
    )

    assert report.learned == []
    assert report.problems == []
    assert list_learned(ann) == [VIENNA["text"]]


@pytest.mark.parametrize("remove", [lambda view, _: view.erase(), lambda view, fact_id: view.forget(fact_id)])
def test_erasure_during_call_stores_nothing(memory, ann, remove):
    message = ann.add("I live in Vienna").facts[0]

    ann.learn(FixedModel(VIENNA, meanwhile=lambda: remove(ann, message.id)))

    assert list_stored(memory, ann) == []


def test_forgetting_known_fact_during_call_discards_reply(ann):
    known = ann.store("The user has a zebra")
    ann.add("I live in Vienna")

    def model(prompt):
        if "zebra" not in prompt:
            return json.dumps({"facts": [VIENNA]})
        ann.forget(known.id)
        return json.dumps({"facts": [VIENNA | {"text": "Lives in Vienna with a zebra."}]})

    assert ann.learn(model).problems == []
    assert list_learned(ann) == [VIENNA["text"]]


@pytest.mark.parametrize("removal", ["forget", "retract"])
def test_removed_fact_returns_only_if_said_again(ann, removal):
    ann.add("I live in Vienna")
    (fact,) = ann.learn(FixedModel(VIENNA)).learned
    ann.add("As I said, I live in Vienna")
    getattr(ann, removal)(fact.id)

    assert ann.learn(FixedModel(VIENNA)).learned == []
    ann.add("Do remember that I live in Vienna")
    assert len(ann.learn(FixedModel(VIENNA)).learned) == 1


def test_backlog_is_sent_once_in_order(ann):
    ann.add([{"role": "user", "content": f"note{number} " + "word " * 150} for number in range(70)])
    model = FixedModel()

    assert ann.learn(model).messages == 70
    assert len(model.prompts) > 1
    assert re.findall(r"note(\d+)", "".join(model.prompts)) == [str(number) for number in range(70)]


def test_credentials_are_not_sent(ann):
    token = "ghp_" + "aB3dE6gH9jK2mN5pQ8sT1vW4yZ7cF0iL3oR6"
    ann.add(f"Write to ann@example.org, my token is {token}", allow_secret=True)
    ann.store(f"The token is {token}", allow_secret=True)
    model = FixedModel({"text": "The user's address is ann@example.org.", "turn": "U1", "quote": "ann@example.org"})

    assert len(ann.learn(model).learned) == 1
    assert token not in model.prompts[0]


def test_forgetting_message_erases_its_facts(tmp_path):
    with open_local(tmp_path) as memory:
        ann = memory.for_user("ann")
        message = ann.add("I live in Vienna").facts[0]
        ann.add("I like tea")
        fact, _ = ann.learn(FixedModel(VIENNA, {"text": "Likes tea.", "turn": "U2", "quote": "like tea"})).learned

        assert ann.forget(message.id).erased == [fact.id, message.id]
        assert list_learned(ann) == ["Likes tea."]
    assert b"vienna" not in read_files(tmp_path)
    assert not list(tmp_path.rglob("*private*"))


def test_erase_removes_progress(memory, ann):
    ann.add("I live in Vienna")
    ann.learn(FixedModel(VIENNA))

    ann.erase()

    assert list_stored(memory, ann) == []


def test_export_keeps_progress_and_origin(tmp_path):
    export = str(tmp_path / "users.jsonl")
    with open_local(tmp_path / "old") as memory:
        memory.for_user("ann").add("I live in Vienna")
        memory.for_user("ann").learn(FixedModel(VIENNA))
        memory.export_facts(export, project_prefix="users/")
    with open_local(tmp_path / "new") as memory:
        assert memory.import_files([export]).complete
        ann = memory.for_user("ann")

        assert ann.learn(FixedModel()).tokens == 0
        assert list_learned(ann) == [VIENNA["text"]]
        ann.forget(ann.list_facts(types=["message"])[0].id)
        assert ann.list_facts() == []


def test_model_is_required(ann):
    with pytest.raises(cortex.Invalid, match="no model is configured"):
        ann.learn()


def test_async_view_uses_configured_model(tmp_path):
    async def learn(url):
        settings = {
            "home": tmp_path,
            "embedder_kind": "none",
            "learn_url": url,
            "learn_model": "mock",
            "learn_key": "k",
        }
        async with cortex.Cortex(tmp_path / "a.db", **settings) as memory:
            ann = memory.for_user("ann")
            await ann.add("I live in Vienna")
            return await asyncio.gather(ann.learn(), ann.learn())

    with serve_replies(json.dumps({"facts": [VIENNA]})) as model:
        reports = asyncio.run(learn(model.url))

    assert sorted(report.messages for report in reports) == [0, 1]
    assert model.headers[0]["authorization"] == "Bearer k"
