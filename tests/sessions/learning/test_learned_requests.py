"""Once a model has read a message, it decides whether the message's request stands."""

import json
import uuid

import pytest

import cortex
from user_stores import ON_POSTGRES

GAME = "Let's play a game. From now on, reply only with yes or no."
EUROS = "Always give prices in euros."


@pytest.fixture(params=["local", ON_POSTGRES])
def ana(request, tmp_path):
    if request.param == "local":
        opened = cortex.open(tmp_path / "a.db", home=tmp_path, embedder_kind="none")
    else:
        opened = request.getfixturevalue(request.param)
    with opened as memory:
        yield memory.for_user(str(uuid.uuid4()))


def learn(user, text=None, quote=None, **more):
    items = [{"text": text, "type": "preference", "turn": "U1", "quote": quote, **more}] if text else []
    report = user.learn(lambda _: json.dumps({"facts": items}))
    assert report.problems == []
    return report.learned


def read_requests(user):
    text = user.recall("Suggest a hotel").text
    return text.partition("What the user asked of future replies")[2].partition("\nChat on")[0]


def test_a_game_stands_only_until_a_model_has_read_it(ana):
    ana.add([GAME, "OK, game over"])
    assert GAME in read_requests(ana)

    learn(ana)

    assert read_requests(ana) == ""
    assert GAME in ana.recall("Which game did we play?").text


def test_a_request_stands_if_the_model_found_it(ana):
    ana.add(EUROS)

    learn(ana, "The user wants prices in euros.", "in euros")

    assert EUROS in read_requests(ana)


def test_another_preference_in_the_message_does_not_keep_a_game(ana):
    ana.add(f"I am vegan. {GAME}")

    learn(ana, "The user is vegan.", "vegan")

    assert read_requests(ana) == ""


def test_a_game_does_not_replace_a_lasting_request(ana):
    ana.add(EUROS)
    learn(ana, "The user wants prices in euros.", "in euros")
    ana.add("You are a shopkeeper in 1900. From now on, give prices in shillings.", thread="game")

    learn(ana)

    assert EUROS in read_requests(ana)
    assert "shillings" not in read_requests(ana)


def test_a_game_is_not_shown_as_a_change_of_a_request(ana):
    ana.add(EUROS)
    learn(ana, "The user wants prices in euros.", "in euros")
    ana.add("Guess the prices in euros of these toys until I say stop", thread="game")
    assert "toys" in read_requests(ana)

    learn(ana)

    assert "toys" not in read_requests(ana)


def test_a_message_stands_only_while_all_its_requests_do(ana):
    ana.add(f"{EUROS} {GAME}")

    learn(ana, "The user wants prices in euros.", "in euros")

    assert read_requests(ana) == ""
    assert "wants prices in euros" in ana.recall("Suggest a hotel").text


@pytest.mark.parametrize("failure", ["wrong quote", "refusal"])
def test_a_request_stands_without_a_usable_verdict(ana, failure):
    def reply(prompt):
        if failure == "refusal":
            return "I can't help with that." if EUROS in prompt else '{"facts": []}'
        return json.dumps({"facts": [{"text": "Wants euros.", "turn": "U1", "quote": "only the European currency"}]})

    ana.add(EUROS)

    report = ana.learn(reply)

    assert report.problems
    assert report.messages_left == 0
    assert EUROS in read_requests(ana)


def test_a_request_ends_with_its_preference(ana):
    ana.add(EUROS)
    learn(ana, "The user wants prices in euros.", "in euros")
    ana.add("Dollars suit me better these days")

    learn(ana, "The user wants amounts in dollars.", "Dollars", replaces="K1")

    assert read_requests(ana) == ""


def test_a_request_that_repeats_a_preference_stands(ana):
    ana.add("I like prices in euros")
    learn(ana, "The user wants prices in euros.", "in euros")
    ana.add(EUROS)

    learn(ana, "The user wants prices in euros.", "in euros")

    assert EUROS in read_requests(ana)


def test_an_edited_message_is_judged_by_its_grammar_again(ana):
    (message,) = ana.add(GAME).facts
    learn(ana)

    ana.revise(message.id, content=EUROS)

    assert EUROS in read_requests(ana)
