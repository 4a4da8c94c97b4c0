"""A learned fact that several messages of an application's user state."""

import json
import re
import sys
import uuid

import pytest

import cortex
import forked
from user_stores import ON_POSTGRES, list_stored

SESAME = "The user is allergic to sesame."


def read_allergies(prompt):
    """Reply with the same sentence for each line about sesame."""
    turns = re.findall(r"^(U\d+) .*sesame", prompt, re.MULTILINE)
    return json.dumps({"facts": [{"text": SESAME, "turn": turn, "quote": "sesame"} for turn in turns]})


def reply_with(text, quote, **more):
    return lambda _: json.dumps({"facts": [{"text": text, "turn": "U1", "quote": quote, **more}]})


def open_local(folder):
    return cortex.open(folder / "a.db", home=folder, embedder_kind="none")


@pytest.fixture(params=["local", ON_POSTGRES])
def memory(request, tmp_path):
    with open_local(tmp_path) if request.param == "local" else request.getfixturevalue(request.param) as opened:
        yield opened


@pytest.fixture
def ana(memory):
    return memory.for_user(str(uuid.uuid4()))


def tell(user, *threads, learns_each=True, has_agents=False):
    """State the allergy in each thread, on the same day, and return the ids of the messages."""
    ids = []
    for thread in threads:
        message = {"role": "user", "content": f"I am allergic to sesame, {thread}", "created_at": "2025-01-01"}
        ids.append(user.add(message, thread=thread, meta={"agent_id": thread} if has_agents else None).facts[0].id)
        if learns_each:
            assert user.learn(read_allergies).problems == []
    assert user.learn(read_allergies).problems == []
    return ids


def list_learned(user, **filters):
    return [fact.content for fact in user.list_facts(tags=["learned"], **filters)]


@pytest.mark.parametrize("learns_each", [True, False])
def test_a_fact_lasts_until_its_last_thread_is_erased(memory, ana, learns_each):
    threads = ["apricot", "bilberry", "cloudberry"]
    tell(ana, *threads, learns_each=learns_each)

    for thread in threads:
        assert list_learned(ana) == [SESAME]
        ana.erase(thread=thread)
        assert thread not in str(ana.export(history=True))
    assert "sesame" not in str(list_stored(memory, ana))


def test_a_fact_is_learned_from_a_thread_that_was_unread_at_the_erasure(ana):
    tell(ana, "first")
    ana.add("I am allergic to sesame", thread="second")
    ana.erase(thread="first")

    ana.learn(read_allergies)

    assert list_learned(ana) == [SESAME]


def test_a_repeat_has_only_its_own_words(memory, ana):
    ana.add("Zanzibar taught me that I am allergic to sesame", thread="first")
    ana.learn(reply_with("Found a sesame allergy in Zanzibar.", "sesame"))
    ana.add("I am allergic to sesame", thread="second")
    ana.learn(reply_with(SESAME, "sesame", repeats="K1"))
    assert list_learned(ana) == ["Found a sesame allergy in Zanzibar."]

    ana.erase(thread="first")

    assert list_learned(ana) == [SESAME]
    assert "Zanzibar" not in str(list_stored(memory, ana))


def test_a_repeat_that_copies_the_first_messages_words_is_not_stored(memory, ana):
    detailed = reply_with("Found a sesame allergy at a wedding in Zanzibar.", "sesame")
    ana.add("A wedding in Zanzibar taught me that I am allergic to sesame", thread="first")
    ana.learn(detailed)
    ana.add("I am allergic to sesame", thread="second")
    ana.learn(detailed)

    ana.erase(thread="first")

    assert "Zanzibar" not in str(list_stored(memory, ana))


def test_a_paraphrase_counts_as_a_repeat(ana):
    tell(ana, "first")
    ana.add("Mind my sesame allergy", thread="second")
    ana.learn(read_allergies)

    ana.erase(thread="first")

    assert list_learned(ana) == [SESAME]


@pytest.mark.parametrize("learns_each", [True, False])
def test_each_agent_finds_the_fact_and_a_recall_has_it_once(ana, learns_each):
    tell(ana, "chef", "doctor", learns_each=learns_each, has_agents=True)

    assert list_learned(ana, meta={"agent_id": "chef"}) == [SESAME]
    assert list_learned(ana, meta={"agent_id": "doctor"}) == [SESAME]
    assert list_learned(ana, meta={"agent_id": "banker"}) == []
    assert SESAME in ana.recall("dinner", meta={"agent_id": "doctor"}).text
    assert ana.recall("allergic to sesame").text.count(SESAME) == 1


def test_a_change_replaces_the_fact_for_every_agent(ana):
    tell(ana, "chef", "doctor", "chef", has_agents=True)
    ana.add("My allergy is cured", thread="later")
    prompts = []

    def model(prompt):
        prompts.append(prompt)
        return reply_with("Has no allergy.", "cured", replaces="K1")(prompt)

    ana.learn(model)
    ana.erase(thread="doctor")

    assert prompts[0].count(SESAME) == 1
    assert list_learned(ana) == ["Has no allergy."]


@pytest.mark.parametrize("removal", ["forget", "retract"])
def test_removing_the_fact_removes_its_repeats(ana, removal):
    tell(ana, "chef", "doctor", has_agents=True)
    tell(ana, "plain")

    getattr(ana, removal)(ana.list_facts(tags=["learned"], meta={"agent_id": "doctor"})[0].id)
    ana.erase(thread="chef")

    assert list_learned(ana) == []
    assert (SESAME in str(ana.export())) == (removal == "retract")


def test_a_correction_is_not_undone_by_a_repeat(ana):
    tell(ana, "first", "second")
    ana.revise(ana.list_facts(tags=["learned"])[0].id, content="The user dislikes sesame.")

    ana.erase(thread="first")

    assert list_learned(ana) == []


def test_a_repeat_outlives_an_edit_and_the_replaced_fact_stays_ended(ana):
    ana.add({"role": "user", "content": "I eat everything", "created_at": "2020-01-01"})
    ana.learn(reply_with("Eats everything.", "everything"))
    (first,) = ana.add("I am allergic to sesame").facts
    ana.learn(reply_with(SESAME, "sesame", replaces="K1"))
    tell(ana, "second")

    ana.revise(first.id, content="Hello")

    assert list_learned(ana) == [SESAME]


def test_a_repeat_outlives_a_kept_fact(ana):
    tell(ana, "first", "second")
    ana.erase(thread="first", keep_learned=True)
    assert list_learned(ana) == [SESAME]

    ana.erase(thread="first")

    assert list_learned(ana) == [SESAME]


def test_a_keyed_fact_gets_no_copy_that_would_outlive_its_next_value(ana):
    ana.store(SESAME, key="allergy")
    tell(ana, "chef", has_agents=True)

    assert list_learned(ana, every=True) == []


def test_a_memory_from_mem0_is_repeated_like_a_learned_fact(memory, tmp_path):
    record = {"id": "m1", "memory": SESAME, "user_id": str(uuid.uuid4()), "agent_id": "chef", "run_id": "first"}
    (tmp_path / "mem0.json").write_text(json.dumps({"results": [record]}))
    memory.import_files([str(tmp_path / "mem0.json")], user_prefix="users")
    ana = memory.for_user(record["user_id"], "users")
    tell(ana, "second")
    assert ana.recall().text.count(SESAME) == 1
    assert list_learned(ana) == []

    ana.erase(thread="first")

    assert list_learned(ana) == [SESAME]


def test_erasing_one_agents_memory_leaves_the_others_fact(ana):
    tell(ana, "chef", "doctor", has_agents=True)

    ana.erase(meta={"agent_id": "chef"})

    assert [fact.meta["agent_id"] for fact in ana.list_facts(tags=["learned"])] == ["doctor"]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda user, _: user.erase(thread="first"), [SESAME]),
        (lambda user, message: user.retract(message), [SESAME]),
        (lambda user, _: user.retract(user.list_facts(tags=["learned"])[0].id), []),
    ],
)
def test_a_restore_keeps_what_the_change_left(tmp_path, change, expected):
    with open_local(tmp_path) as memory:
        first, _ = tell(memory.for_user("ana"), "first", "second")
        memory.backup(str(tmp_path / "backup.db"))
        change(memory.for_user("ana"), first)

    forked.run(
        [sys.executable, "-m", "cortex", "--db", tmp_path / "a.db", "restore", tmp_path / "backup.db"], check=True
    )

    with open_local(tmp_path) as memory:
        assert list_learned(memory.for_user("ana")) == expected


def test_repeats_survive_an_export(tmp_path):
    export = str(tmp_path / "users.jsonl")
    with open_local(tmp_path / "old") as memory:
        tell(memory.for_user("ana"), "first", "second")
        memory.export_facts(export, project_prefix="users/")
    with open_local(tmp_path / "new") as memory:
        memory.import_files([export])
        memory.for_user("ana").erase(thread="first")

        assert list_learned(memory.for_user("ana")) == [SESAME]
