"""Deleting a fact of an application's user hides the messages from which it came."""

import json
import re
import sys
import uuid

import pytest

import cortex
import forked
from user_stores import ON_POSTGRES

PREGNANT = "The user is pregnant."
CAT = "The user has a cat."
FACTS = {"pregnant": PREGNANT, "cat": CAT}
CHAT = [
    ("user", "Hello"),
    ("assistant", "Good morning"),
    ("user", "I am pregnant, due in June, and I have a cat"),
    ("assistant", "Congratulations! Pregnant people should not clean the litter."),
    ("assistant", "June is a fine month."),
    ("user", "Which tea is calming?"),
    ("assistant", "Camomile"),
]
BOTH_WAYS = pytest.mark.parametrize("removal", ["forget", "retract"])


def read_facts(prompt):
    lines = re.findall(r"^(U\d+) (.*)", prompt, re.MULTILINE)
    items = [
        {"text": FACTS[word], "turn": turn, "quote": word} for turn, line in lines for word in FACTS if word in line
    ]
    return json.dumps({"facts": items})


def reply_with(text, quote, **more):
    return lambda _: json.dumps({"facts": [{"text": text, "turn": "U1", "quote": quote, **more}]})


def read_facts_twice(_):
    quotes = {"U1": "pregnant", "U2": "expecting"}
    return json.dumps({"facts": [{"text": PREGNANT, "turn": turn, "quote": quote} for turn, quote in quotes.items()]})


def open_local(folder):
    return cortex.open(folder / "a.db", home=folder, embedder_kind="none")


@pytest.fixture(params=["local", ON_POSTGRES])
def ana(request, tmp_path):
    with open_local(tmp_path) if request.param == "local" else request.getfixturevalue(request.param) as memory:
        yield memory.for_user(str(uuid.uuid4()))


def tell(user):
    ids = [fact.id for fact in user.add(CHAT).facts]
    assert user.learn(read_facts).problems == []
    return ids


def find_id(user, text):
    return next(fact.id for fact in user.list_facts() if fact.content == text)


def read_everything(user, **options):
    """Return all the text that a model could get from the memory, in lower case."""
    query = "pregnant June tea cat"
    hits = user.search(query, context=5, top_k=50, **options)
    texts = [fact.content for hit in hits for fact in (hit.fact, *hit.context)]
    return " ".join([user.recall(query, **options).text, user.recall().text, *texts]).lower()


@BOTH_WAYS
def test_recall_and_search_omit_the_message_and_its_reply(ana, removal):
    tell(ana)
    assert "june" in read_everything(ana)

    getattr(ana, removal)(find_id(ana, PREGNANT))

    remaining = read_everything(ana)
    assert "pregnant" not in remaining
    assert "june" not in remaining
    assert CAT.lower() in remaining
    assert "good morning" in remaining
    assert "camomile" in remaining


@BOTH_WAYS
def test_the_thread_keeps_its_messages(ana, removal):
    tell(ana)

    getattr(ana, removal)(find_id(ana, PREGNANT))

    listed = ana.list_messages().messages
    assert [(message.role, message.content) for message in listed] == CHAT
    assert [message.seq for message in listed if message.hidden] == [2, 3, 4]
    assert [message.edited_at for message in listed] == [None] * len(CHAT)
    assert len([fact for fact in ana.export() if fact.thread]) == len(CHAT)


def test_the_receipt_names_the_messages_that_remain(ana):
    ids = tell(ana)

    receipt = ana.forget(find_id(ana, PREGNANT))

    assert receipt.messages == ids[2:5]
    assert ids[2] in receipt.note
    assert "erase the thread" in receipt.note
    for message_id in receipt.messages:
        ana.forget(message_id)
    assert "regnant" not in str(ana.export(history=True))


def test_a_retraction_names_the_messages_that_remain(ana):
    ids = tell(ana)

    (note,) = ana.retract(find_id(ana, PREGNANT)).notes

    assert ", ".join(ids[2:5]) in note


def test_a_query_of_the_past_omits_the_messages_of_a_forgotten_fact(ana):
    tell(ana)
    before = ana.show(find_id(ana, CAT)).recorded_at

    ana.forget(find_id(ana, PREGNANT))

    assert "camomile" in read_everything(ana, known_at=before)
    assert "pregnant" not in read_everything(ana, known_at=before)


@BOTH_WAYS
@pytest.mark.parametrize("again", ["I am pregnant", "We are expecting"], ids=["spare", "copied words"])
def test_every_message_that_states_the_fact_is_hidden(ana, removal, again):
    tell(ana)
    ana.add([("user", again), ("assistant", "When in June?")], thread="later")
    assert ana.learn(reply_with(PREGNANT, again)).problems == []

    getattr(ana, removal)(find_id(ana, PREGNANT))

    assert [message.hidden for message in ana.list_messages(thread="later").messages] == [True, True]


@BOTH_WAYS
def test_a_message_that_was_unread_at_the_deletion_is_hidden_once_it_is_read(ana, removal):
    tell(ana)
    ana.add([("user", "As I said, I am pregnant"), ("assistant", "Due in June")], thread="later")
    getattr(ana, removal)(find_id(ana, PREGNANT))

    assert ana.learn(read_facts).learned == []

    assert "pregnant" not in read_everything(ana)
    assert "june" not in read_everything(ana)


def test_the_user_can_say_it_again(ana):
    tell(ana)
    ana.forget(find_id(ana, PREGNANT))

    ana.add("Remember after all that I am pregnant")
    ana.learn(read_facts)

    assert PREGNANT in ana.recall().text


def test_the_learner_does_not_see_a_hidden_reply(ana):
    ana.add([("user", "I am pregnant"), ("assistant", "Congratulations on the baby")])
    ana.learn(read_facts)
    ana.add("Thanks")
    ana.forget(find_id(ana, PREGNANT))
    prompts = []

    ana.learn(lambda prompt: prompts.append(prompt) or '{"facts": []}')

    assert "U1 Thanks" in prompts[0]
    assert "Congratulations" not in prompts[0]


def test_the_question_is_hidden_if_the_fact_has_its_words(ana):
    ana.add([("assistant", "Are you pregnant?"), ("user", "Yes, I am")])
    ana.learn(reply_with(PREGNANT, "Yes"))

    ana.forget(find_id(ana, PREGNANT))

    assert ana.recall("pregnant").text == ""


@pytest.mark.parametrize(
    ("question", "answer", "text"),
    [
        ("Вы увеличили дозу сертралина?", "Да", "Пользователь принимает сертралин."),
        ("Sertralininizi bugün aldınız mı?", "Evet", "Kullanıcı sertralin kullanıyor."),
        ("Sertralin alıyor musunuz?", "Evet", "Kullanıcı sertralini bıraktı."),
        ("你还在服用舍曲林吗？", "是的", "用户服用舍曲林。"),
    ],
)
def test_the_question_may_have_another_form_of_the_word(ana, question, answer, text):
    reply = ana.add([("assistant", question), ("user", answer)]).facts[1]

    ana.forget(ana.store(text, source=reply.id).id)

    assert ana.search(question) == []


@BOTH_WAYS
def test_a_later_reply_that_repeats_the_fact_is_hidden(ana, removal):
    tell(ana)
    ana.add([("user", "What can I drink?"), ("assistant", "Since you are pregnant, avoid wine.")], thread="later")

    getattr(ana, removal)(find_id(ana, PREGNANT))

    assert "pregnant" not in read_everything(ana)
    assert [message.hidden for message in ana.list_messages(thread="later").messages] == [False, True]


@pytest.mark.parametrize(
    ("text", "repetition", "other"),
    [
        ("Ana takes sertraline every morning.", "Given your sertraline, skip the wine.", "Ana, take the bus."),
        ("Ana is pregnant.", "Avoid it during your pregnancy.", "Good evening, Ana."),
        ("Ana принимает сертралин.", "Из-за сертралина вино нельзя.", "Добрый вечер."),
        ("Ana hamile.", "Hamilesiniz, şarap içmeyin.", "İyi akşamlar."),
        ("用户怀孕了。", "因为你怀孕，请不要喝酒。", "晚上好。"),
    ],
)
def test_only_a_distinctive_word_hides_a_reply(ana, text, repetition, other):
    ana.add({"role": "user", "name": "Ana", "content": "Shall I take the bus every morning?"})
    fact = ana.store(text)
    hidden, _ = ana.add([("assistant", repetition), ("assistant", other)], thread="later").facts

    assert ana.forget(fact.id).messages == [hidden.id]


def test_a_reply_with_all_the_words_is_hidden_although_the_user_uses_them(ana):
    fact = ana.store(PREGNANT)
    _, reply = ana.add([("user", "My sister is pregnant"), ("assistant", "You are both pregnant, then!")]).facts

    assert ana.forget(fact.id).messages == [reply.id]


def test_a_correction_hides_only_replies_with_the_removed_words(ana):
    fact = ana.store("The user is allergic to peanuts and shellfish.")
    ana.add([("assistant", "No peanuts for you."), ("assistant", "No shellfish for you.")])

    ana.revise(fact.id, content="The user is allergic to peanuts.")

    assert [message.hidden for message in ana.list_messages().messages] == [False, True]


def test_the_reply_may_follow_further_messages_of_the_user(ana):
    ana.add([("user", "I am pregnant"), ("user", "Which tea?"), ("assistant", "None while pregnant"), ("user", "Oh")])
    ana.learn(read_facts)

    ana.forget(find_id(ana, PREGNANT))

    assert [message.hidden for message in ana.list_messages().messages] == [True, False, True, False]


def test_a_stored_fact_can_name_its_message(ana):
    (message,) = ana.add("I am pregnant").facts

    ana.forget(ana.store(PREGNANT, source=message.id).id)

    assert ana.recall("pregnant").text == ""
    assert ana.learn(read_facts).messages == 0


def test_another_users_reply_is_not_hidden(tmp_path):
    with open_local(tmp_path) as memory:
        ana = memory.for_user("ana")
        ana.add(("assistant", "Hello"))
        fact = ana.store(PREGNANT)
        memory.for_user("bea").add(("assistant", "You are pregnant"))

        assert ana.forget(fact.id).messages == []


def test_a_fact_cannot_hide_another_users_message(tmp_path):
    with open_local(tmp_path) as memory:
        (message,) = memory.for_user("ben").add("I like tea").facts
        ana = memory.for_user("ana")

        assert ana.forget(ana.store("Likes tea", source=message.id).id).messages == []
        assert memory.for_user("ben").search("tea")


def test_a_correction_hides_the_message_with_the_old_text(ana):
    ids = tell(ana)

    corrected = ana.revise(find_id(ana, PREGNANT), content="The user's sister expects a baby.")

    assert ids[2] in corrected.notes[-1]
    assert "pregnant" not in read_everything(ana)
    assert "sister" in read_everything(ana)


@BOTH_WAYS
def test_deleting_a_message_hides_its_reply(ana, removal):
    ids = tell(ana)

    getattr(ana, removal)(ids[2])

    assert "pregnant" not in read_everything(ana)
    assert "camomile" in read_everything(ana)


@pytest.mark.parametrize("change", ["erase thread", "forget reply", "tag fact", "refused retraction"])
def test_other_changes_hide_nothing(ana, change):
    ids = tell(ana)
    ana.add([("user", "I am pregnant"), ("assistant", "I know")], thread="second")
    ana.learn(read_facts)

    match change:
        case "erase thread":
            assert ana.erase(thread="second").messages == []
        case "forget reply":
            ana.forget(ids[3])
        case "tag fact":
            ana.revise(find_id(ana, PREGNANT), tags=["health"])
        case _:
            with pytest.raises(cortex.Conflict):
                ana.retract(find_id(ana, PREGNANT), if_revision=7)

    assert not any(message.hidden for message in ana.list_messages().messages)


def test_an_edited_message_is_no_longer_a_source(ana):
    ids = tell(ana)
    outdated_id = find_id(ana, PREGNANT)
    ana.revise(ids[2], content="I have a ginger cat")

    assert ids[2] not in ana.forget(outdated_id).messages
    assert "ginger" in read_everything(ana)


def test_a_statement_before_the_message_is_not_its_question(ana):
    ana.add([("assistant", "It works well with cumin. Anything else?"), ("user", "I'm a nurse, by the way")])
    (fact,) = ana.learn(reply_with("The user works as a nurse.", "nurse")).learned

    ana.forget(fact.id)

    assert "cumin" in ana.recall("cumin").text


def test_no_read_shows_the_records(ana):
    first = {"role": "user", "content": "I am pregnant", "created_at": "2025-01-01"}
    ana.add([first, {**first, "content": "We are expecting"}])
    ana.learn(read_facts_twice)
    assert "Stated again" not in ana.recall("pregnant stated", as_of="2025-01-01T00:00:00Z").text

    ana.retract(find_id(ana, PREGNANT))

    assert {fact.type for fact in ana.export()} == {"message", "knowledge"}
    assert ana.recall("left out of recall").text == ""


def test_only_a_new_text_shows_a_message_again(ana):
    ids = tell(ana)
    ana.forget(find_id(ana, PREGNANT))

    ana.revise(ids[2], meta={"stars": 5})
    assert "pregnant" not in read_everything(ana)

    ana.revise(ids[2], content="I have a ginger cat")
    assert "ginger" in read_everything(ana)


@pytest.mark.parametrize("removal", ["forget", "retract"])
def test_a_bulk_deletion_hides_the_messages_too(tmp_path, removal):
    with open_local(tmp_path) as memory:
        ana = memory.for_user("ana")
        ids = tell(ana)

        result = getattr(memory, f"{removal}_many")(project=ana.project, tags=["learned"], yes=True)

        assert ids[2] in result.note
        assert "pregnant" not in read_everything(ana)
        assert "regnant" not in str(memory.search("pregnant", all_projects=True))


@BOTH_WAYS
@pytest.mark.parametrize("is_learned_later", [False, True])
def test_a_restore_keeps_the_messages_hidden(tmp_path, removal, is_learned_later):
    with open_local(tmp_path) as memory:
        ana = memory.for_user("ana")
        ana.add(CHAT)
        if not is_learned_later:
            ana.learn(read_facts)
        memory.backup(str(tmp_path / "backup.db"))
        ana.learn(read_facts)
        getattr(ana, removal)(find_id(ana, PREGNANT))

    forked.run(
        [sys.executable, "-m", "cortex", "--db", tmp_path / "a.db", "restore", tmp_path / "backup.db"], check=True
    )

    with open_local(tmp_path) as memory:
        ana = memory.for_user("ana")
        ana.learn(read_facts)
        assert "pregnant" not in read_everything(ana)
        assert "camomile" in read_everything(ana)


@pytest.mark.parametrize("is_deleted_first", [True, False])
def test_hiding_works_across_an_export(tmp_path, is_deleted_first):
    export = str(tmp_path / "users.jsonl")
    with open_local(tmp_path / "old") as memory:
        ana = memory.for_user("ana")
        tell(ana)
        if is_deleted_first:
            ana.forget(find_id(ana, PREGNANT))
        memory.export_facts(export, project_prefix="users/")

    with open_local(tmp_path / "new") as memory:
        memory.import_files([export])
        ana = memory.for_user("ana")
        if not is_deleted_first:
            ana.forget(find_id(ana, PREGNANT))

        assert "pregnant" not in read_everything(ana)
        assert len(ana.list_messages().messages) == len(CHAT)


def test_a_users_complete_export_keeps_the_messages_hidden(ana, tmp_path):
    tell(ana)
    ana.forget(find_id(ana, PREGNANT))
    export = tmp_path / "ana.jsonl"
    export.write_text("\n".join(json.dumps(fact.to_dict()) for fact in ana.export(history=True)), encoding="utf-8")

    with open_local(tmp_path / "new") as memory:
        memory.import_files([str(export)])
        imported = memory.for_user(project=ana.project)

        assert "pregnant" not in read_everything(imported)
        assert "camomile" in read_everything(imported)


def move(user, link, *cities):
    """Tell a user's cities in turn, and return the message and the fact of the last one."""
    for city in cities:
        text = f"The user lives in {city}."
        message, _ = user.add([("user", f"I live in {city}"), ("assistant", f"{city} is lovely")], thread=city).facts
        if link == "key":
            user.store(text, key="home", source=message.id)
        else:
            replaces = {} if city == cities[0] else {"replaces": "K1"}
            assert user.learn(reply_with(text, f"live in {city}", **replaces)).problems == []
    return {"message": message.id, "fact": find_id(user, text)}


@pytest.mark.parametrize("link", ["key", "learned"])
def test_forgetting_a_value_hides_the_messages_of_earlier_values(ana, link):
    receipt = ana.forget(move(ana, link, "Oslo", "Paris", "Rome")["fact"])

    assert ana.recall("Where do I live?").text == ""
    assert ana.search("live in Oslo or Paris") == []
    assert len(receipt.messages) == 6
    assert [message.hidden for message in ana.list_messages(thread="Paris").messages] == [True, True]


@pytest.mark.parametrize("erased", ["message", "thread"])
def test_erasing_the_newer_message_hides_the_older_one(ana, erased):
    ids = move(ana, "learned", "Paris", "Rome")

    if erased == "message":
        ana.forget(ids["message"])
    else:
        ana.erase(thread="Rome")

    assert ana.recall("Where do I live?").text == ""


@pytest.mark.parametrize("link", ["key", "learned"])
def test_retracting_a_value_leaves_the_earlier_message(ana, link):
    ana.retract(move(ana, link, "Paris", "Rome")["fact"])

    assert "I live in Paris" in ana.recall("Where do I live?").text


def test_forgetting_a_retracted_value_leaves_the_revived_message(ana):
    rome = move(ana, "key", "Paris", "Rome")["fact"]
    ana.retract(rome)

    ana.forget(rome)

    assert "I live in Paris" in ana.recall("Where do I live?").text
