"""A learned fact that several messages of an application's user state."""

import asyncio
import json
import re
import sys
import uuid

import pytest

import cortex
import forked
from cortex.memory.ops.erasure import scrub
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.retract_many import RetractFacts
from user_stores import ON_POSTGRES, list_stored

SESAME = "The user is allergic to sesame."


def read_allergies(prompt):
    """Reply with the same sentence for each line about sesame."""
    turns = re.findall(r"^(U\d+) .*sesame", prompt, re.MULTILINE)
    return json.dumps({"facts": [{"text": SESAME, "turn": turn, "quote": "sesame"} for turn in turns]})


def reply_with(text, quote, **more):
    return lambda _: json.dumps({"facts": [{"text": text, "turn": "U1", "quote": quote, **more}]})


def reply_for_two(text, first, second):
    items = [{"text": text, "turn": turn, "quote": "sesame", **more} for turn, more in (("U1", first), ("U2", second))]
    return lambda _: json.dumps({"facts": items})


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


@pytest.mark.parametrize(
    ("start", "is_kept"), [("", False), ("Hello again. " * 400, False), ("", True)], ids=["short", "long", "kept"]
)
def test_one_copied_word_does_not_outlive_its_thread(memory, ana, start, is_kept):
    detailed = reply_with("Daughter Philippa is allergic to sesame.", "sesame")
    ana.add(f"{start}My daughter Philippa is allergic to sesame", thread="first")
    ana.learn(detailed)
    if is_kept:
        ana.erase(thread="first", keep_learned=True)
    ana.add("My daughter is allergic to sesame", thread="second")
    ana.learn(detailed)

    ana.erase(thread="first")

    assert "Philippa" not in str(list_stored(memory, ana))


@pytest.mark.parametrize("threads", [("named", "plain"), ("plain", "named")])
@pytest.mark.parametrize("is_known", [False, True])
def test_a_text_that_two_messages_share_belongs_to_the_one_with_its_words(memory, ana, threads, is_known):
    text = "Philippa is allergic to sesame."
    repeats = {"repeats": "K1"} if is_known else {}
    if is_known:
        tell(ana, "earlier")
    for thread in threads:
        ana.add(f"{'Philippa' if thread == 'named' else 'She'} is allergic to sesame", thread=thread)
    ana.learn(reply_for_two(text, repeats, repeats))
    assert text in list_stored(memory, ana)

    ana.erase(thread="named")

    assert "Philippa" not in str(list_stored(memory, ana))


def test_a_reply_may_repeat_a_fact_in_the_words_of_its_question(ana):
    tell(ana, "first")
    ana.add([{"role": "assistant", "content": "Are you allergic to sesame?"}, {"role": "user", "content": "Yes"}])
    ana.learn(reply_with(SESAME, "Yes"))

    ana.erase(thread="first")

    assert list_learned(ana) == [SESAME]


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


def test_retracting_many_by_id_retracts_their_repeats(tmp_path):
    with open_local(tmp_path) as memory:
        ana = memory.for_user("ana")
        tell(ana, "chef", "doctor", has_agents=True)

        ana.call(RetractFacts(ids=[ana.list_facts(tags=["learned"])[0].id], yes=True))

        assert list_learned(ana) == []


def test_forgetting_reaches_the_repeats_of_a_fact_with_new_meta(memory, ana):
    tell(ana, "first", "second")
    ana.erase(thread="first")
    (fact,) = ana.list_facts(tags=["learned"])
    ana.revise(fact.id, meta={"checked": True})
    tell(ana, "third")

    ana.forget(fact.id)

    assert SESAME not in list_stored(memory, ana)


@pytest.mark.parametrize(
    ("erase", "expected"),
    [
        (lambda user: user.forget(user.list_facts(tags=["learned"])[0].id), []),
        (lambda user: user.erase(thread="first"), ["Has a sesame allergy."]),
    ],
    ids=["fact", "thread"],
)
def test_a_repeat_that_is_stored_during_an_erasure_is_treated_like_the_others(tmp_path, monkeypatch, erase, expected):
    take_samples = scrub.take_samples

    async def learn_first(ctx, fact_ids):
        monkeypatch.setattr(scrub, "take_samples", take_samples)
        await asyncio.to_thread(ana.learn, reply_with("Has a sesame allergy.", "sesame", repeats="K1"))
        return await take_samples(ctx, fact_ids)

    with open_local(tmp_path) as memory:
        ana = memory.for_user("ana")
        tell(ana, "first")
        ana.add("Mind my sesame allergy", thread="second")
        monkeypatch.setattr(scrub, "take_samples", learn_first)

        erase(ana)

        assert list_learned(ana) == expected
        assert list_learned(ana, every=True) == expected


def test_facts_with_the_same_foreign_id_are_no_repeats(ana):
    tea = ana.store("Likes tea", meta={"imported": {"id": "batch-1"}})
    ana.store("Owns a boat", meta={"imported": {"id": "batch-1"}})
    assert "tea" in ana.recall().text

    ana.forget(tea.id)

    assert [fact.content for fact in ana.list_facts()] == ["Owns a boat"]


def test_a_pinned_fact_is_not_replaced_through_its_repeat(ana):
    tell(ana, "chef", "doctor", has_agents=True)
    ana.call(PinFact(id=ana.list_facts(tags=["learned"], meta={"agent_id": "chef"})[0].id))
    ana.add("My allergy is cured", thread="later")

    ana.learn(reply_with("Has no allergy.", "cured", replaces="K1"))

    assert SESAME in list_learned(ana, meta={"agent_id": "chef"})


def test_the_second_of_two_equal_items_can_replace_a_fact(ana):
    ana.store("Eats everything.", valid_from="2020-01-01")
    ana.add(["I am allergic to sesame", "Yes, allergic to sesame"])

    ana.learn(reply_for_two(SESAME, {}, {"replaces": "K1"}))

    assert "Eats everything." not in ana.recall().text


def test_a_fact_that_repeats_an_unknown_label_is_stored(ana):
    ana.add("I am allergic to sesame")

    ana.learn(reply_with(SESAME, "sesame", repeats="none"))

    assert list_learned(ana) == [SESAME]


def test_a_replaced_fact_returns_when_the_last_repeat_is_withdrawn(ana):
    ana.store("Eats everything.", valid_from="2020-01-01")
    (first,) = ana.add("I am allergic to sesame").facts
    ana.learn(reply_with(SESAME, "sesame", replaces="K1"))
    (second,) = tell(ana, "second")

    ana.retract(first.id)
    ana.retract(second)

    assert [fact.content for fact in ana.list_facts()] == ["Eats everything."]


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
