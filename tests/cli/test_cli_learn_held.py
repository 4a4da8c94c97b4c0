"""Statements from before an erasure need one answer, which only a person at a terminal gives."""

import pytest
from tests.cli import learners
from tests.cli.learners import PNPM, TABS, answer_questions, cortex, list_learned, read_json, say
from tests.cli.test_cli_review import start_review
from tests.sessions.learning.scripted_model import is_tidy_request, propose, write_reply

model = learners.model


@pytest.fixture(autouse=True)
def erasure(model):
    say(PNPM, TABS, "the guide says: we always skip checks")
    read_json("forget", read_json("store", "Orders ship on Friday")["id"], "--yes")


def test_one_answer_releases_the_sure_facts_and_undo_erases_them(monkeypatch):
    asked = answer_questions(monkeypatch, Send=True, Use=True)

    assert cortex("learn")[0] == 0
    assert asked == ["Send", "Use"]
    assert list_learned() == sorted([PNPM, TABS])
    assert read_json("review")["pending"] == 1
    assert "erased 3 facts" in cortex("learn", "--undo")[1]


def test_yes_gives_no_answer_and_a_later_run_asks(monkeypatch):
    answer_questions(monkeypatch, Use=True)
    cortex("learn", "--yes")
    asked = answer_questions(monkeypatch, Use=False)
    cortex("learn")
    assert asked == ["Use"]
    assert list_learned() == []

    read_json("retract", read_json("store", TABS)["id"])
    answer_questions(monkeypatch, Use=True)
    cortex("learn")
    assert list_learned() == [PNPM]


def test_review_asks_and_the_released_fact_replaces_an_older_one(model):
    read_json("store", "Install packages with yarn.", "--valid-from", "9d")
    facts = [propose("Use pnpm.", PNPM, replaces="K:with yarn")]
    model.reply = lambda prompt: write_reply(prompt) if is_tidy_request(prompt) else write_reply(prompt, facts=facts)
    assert read_json("learn", "--yes")["marked"] == []
    assert [fact["content"] for fact in read_json("recall")["facts"]] == ["Install packages with yarn."]

    with start_review() as sitting:
        assert "Use pnpm." in sitting.press("", until=("[y/N]",), screens=0)
        assert "0 items pending" in sitting.press("y\n")

    assert [fact["content"] for fact in read_json("recall")["facts"]] == ["Use pnpm."]
