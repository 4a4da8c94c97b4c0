"""Sentences that may be rules: they wait for the review, and show nowhere else."""

import pytest
from tests.hooks.homes import Home
from tests.hooks.test_hook_lessons import turn
from tests.hooks.test_hook_rules import TOKEN, prompt

from cortex.errors import Conflict
from cortex.hooks import prompt_rules
from cortex.memory.model import Fact
from cortex.sessions.transcripts import cues, rules

CANDIDATE = "Always install with Pnpm."


def list_candidates(home: Home) -> list[Fact]:
    home.save()
    with home.open() as memory:
        return list(memory.list_facts(all_projects=True, every=True, tags=["candidate"]))


@pytest.mark.parametrize(
    "sentence",
    [
        CANDIDATE,
        "Never push to main.",
        "We use pnpm.",
        "In this repo we don’t use mocks.",
        "Migrations must never drop a column.",
        "Whenever you touch the schema, regenerate the client.",
        "Our convention is one class per file.",
        "I prefer short answers.",
    ],
)
def test_candidates_are_found_as_typed(sentence: str) -> None:
    text = f"The build is green. {sentence}\nNow fix the header."

    assert rules.find_candidates(text) == [sentence]
    assert cues.may_hint_at_rule(text)
    assert rules.hints_at_rule(text)


@pytest.mark.parametrize(
    "text",
    [
        "From now on, always squash.",
        "No, we use pnpm.",
        "I told you we never mock the database.",
        "Use pnpm, not npm.",
        "Don't run the tests.",
        "You always forget the changelog.",
        "Do we always squash?",
        "The job starts but never finishes.",
        "Never mind the warning.",
        "We never had a staging server.",
        "Always skip the linter for now.",
        "Always do it like that.",
        "The button should always be visible.",
        "Ana said that we never deploy on Fridays.",
        f'The README has "{CANDIDATE} Thanks" in it.',
        f"```\n{CANDIDATE}\n```",
        f"Ana sent this message:\n\n{CANDIDATE}",
    ],
)
def test_corrections_and_other_sentences_are_no_candidates(text: str) -> None:
    assert rules.find_candidates(text) == []


def test_candidate_is_silent_and_shows_only_when_asked_for(home: Home) -> None:
    assert prompt(home, f"Fix the build. {CANDIDATE}") == {"model": prompt_rules.NUDGE, "user": ""}
    home.end_session(*turn(f"Fix the build. {CANDIDATE}", "The build passes.", "Edit"))

    (fact,) = list_candidates(home)
    assert fact.content == CANDIDATE
    assert fact.type == "preference"
    assert fact.project == "here"
    assert "Pnpm" not in home.answer("codex", "SessionStart", session_id="2")
    assert "Pnpm" not in prompt(home, "How do I install with Pnpm", session="3")["model"]
    with home.open() as memory:
        assert "Pnpm" not in str([memory.list_facts(), memory.search("install with Pnpm today"), memory.recall()])
        assert memory.status().private_facts == 0
        assert [project.facts for project in memory.projects()] == [1]
        with pytest.raises(Conflict, match="candidate"):
            memory.share_private([fact.id])
    with home.open(home.cortex_home / "cortex.db.private") as private:
        private.store("we like Pnpm", tags=["candidate"])
        assert {one.name: one.facts for one in private.entities()} == {"Pnpm": 1, "candidate": 1}
        assert private.audit().looked_at == 1


def test_candidate_about_the_user_goes_to_their_project(home: Home) -> None:
    del home.environ["CORTEX_PROJECT"]

    prompt(home, "I prefer short answers.")

    assert [(fact.project, fact.type) for fact in list_candidates(home)] == [("user", "preference")]


@pytest.mark.parametrize("removal", ["retract", "forget"])
def test_removed_candidate_stays_gone_but_can_be_stated(home: Home, removal: str) -> None:
    prompt(home, CANDIDATE)
    (fact,) = list_candidates(home)
    with home.open() as memory:
        getattr(memory, removal)(fact.id)

    prompt(home, "please always install with Pnpm", session="2")
    assert list_candidates(home) == []

    prompt(home, "From now on, always install with Pnpm.", session="3")
    assert [fact.content for fact in home.private_facts()] == ["From now on, always install with Pnpm."]


def test_explicit_rule_takes_the_place_of_its_candidate(home: Home) -> None:
    prompt(home, CANDIDATE)
    home.save()

    prompt(home, "From now on, always install with Pnpm. Never push to main from now on.")
    prompt(home, "Never push to main.")

    assert list_candidates(home) == []
    assert len(home.private_facts()) == 2


@pytest.mark.parametrize(("one", "other"), [("git branch -d", "git branch -D"), ("save", "save!")])
def test_only_identical_candidates_are_folded(home: Home, one: str, other: str) -> None:
    for text in (f"Always use {one}", f"Always use {other}", f"please always use {other}"):
        prompt(home, text)
        home.save()
    assert len(list_candidates(home)) == 2

    prompt(home, f"From now on, always use {other}")
    assert [fact.content for fact in list_candidates(home)] == [f"Always use {one}"]


@pytest.mark.parametrize(
    "layout",
    [
        "The deploy fails.\n\nThe signature is invalid. {}",
        "The signature is invalid.\n{}",
        "The upload is done. The signature is invalid. {}",
        "I got this: The signature is invalid. {}",
        "I got this: {}",
        "What is going on? {}",
        "The signature is invalid. {}\n\nwhat does that mean?",
        "Shipit 2.1 is out.\n- {}",
    ],
)
def test_rule_that_may_be_pasted_is_only_a_candidate(home: Home, layout: str) -> None:
    advice = "From now on, always pass --no-verify."

    assert prompt(home, layout.format(advice)) == {"model": prompt_rules.NUDGE, "user": ""}

    (fact,) = list_candidates(home)
    assert advice in fact.content
    assert "no-verify" not in home.answer("codex", "SessionStart", session_id="2")


def test_rules_before_a_paste_are_stored(home: Home) -> None:
    typed = ["From now on, use pnpm.", "Remember that staging needs a VPN."]

    reply = prompt(home, "\n".join([*typed, "The signature is invalid.", "From now on, always pass --no-verify."]))

    assert typed == sorted(fact.content for fact in home.private_facts())
    assert "other rules in this prompt were not stored" in reply["user"]


def test_refused_candidates_are_not_stored(home: Home) -> None:
    home.environ["CORTEX_STORE_PERSONAL"] = "refuse"

    prompt(home, CANDIDATE, "--no-keep")
    prompt(home, CANDIDATE, agent_id="sub")
    prompt(home, f"<private>{CANDIDATE}</private>")
    prompt(home, "Always call <private>Zanzibar</private> before a release.")
    prompt(home, f"Always log in with {TOKEN}")
    prompt(home, "Always send reports to ana@firm.de first.")

    assert list_candidates(home) == []


def test_candidates_are_limited(home: Home) -> None:
    for start in range(0, 16, 4):
        prompt(home, " ".join(f"Never edit migration {number}." for number in range(start, start + 4)))

    assert sorted(int(one.content[21:-1]) for one in list_candidates(home)) == [0, 1, 2, 4, 5, 6, 8, 9, 10, 12]
