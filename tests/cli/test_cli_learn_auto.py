"""Learning after each session, and how its results reach the user and the running sessions."""

import io
import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from msgspec import structs
from tests.cli import learners
from tests.cli.learners import PNPM, TABS, cortex, list_learned, read_json, read_learning
from tests.sessions.learning.mock_model import RawResponse
from tests.sessions.learning.scripted_model import cite, is_tidy_request, write_reply

from cortex import settings
from cortex.base import times, token_count
from cortex.hooks import command, daily_learning, save, save_queue
from cortex.sessions.learned import daily

model = learners.model
pytestmark = pytest.mark.usefixtures("model")

LONG_PROMPT = "explain why the totals differ in the report " * 12
LESSON = "The root cause was that the parser in `reader.py` caches the header row between files."


def hook(name, session, **fields):
    """Run a hook and return its reply. The background work waits for `finish_work`."""
    event = {"session_id": session, "cwd": str(Path.cwd()), "transcript_path": "", **fields}
    output = io.TextIOWrapper(io.BytesIO())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(save_queue, "start_saving", lambda _home: None)
        patch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(json.dumps(event).encode())))
        patch.setattr("sys.stdout", output)
        patch.setattr("cortex.base.limits.HOOK_SECONDS", learners.WAIT_SECONDS)
        command.answer(["claude-code", name])
    return json.loads(output.buffer.getvalue() or "{}")


def finish_work():
    commands = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(daily_learning, "start_process", lambda words, **_: commands.append(words))
        save.save_waiting(settings.home())
    for words in commands:
        daily_learning.main(*words[words.index(daily_learning.__name__) + 1 :])
    assert not (settings.home() / "hooks" / "trouble.log").exists()


def say(session, *turns, days_ago=0):
    return str(learners.say(*turns, session=session, at=datetime.now(UTC) - timedelta(days=days_ago)))


def end_session(session, *turns):
    hook("SessionEnd", session, transcript_path=say(session, *turns))
    finish_work()


def read_context(name, session, **fields):
    return hook(name, session, **fields).get("hookSpecificOutput", {}).get("additionalContext", "").lower()


def agree(*options):
    read_json("learn", "--auto", "--yes", *options)


def pass_time(seconds):
    (consent,) = daily.list_consents(settings.home())
    earlier = times.add_seconds(times.now(), seconds=-seconds)
    usage = structs.replace(consent.usage, date=daily.to_local_date(earlier))
    daily.update_consent(settings.home(), consent.id, attempted_at=earlier, usage=usage)


@pytest.mark.parametrize(("option", "expected"), [("--auto", [TABS, PNPM]), ("--daily", [PNPM])])
def test_only_auto_learns_after_each_session(option, expected):
    read_json("learn", option, "--yes")

    end_session("one", PNPM)
    end_session("two", TABS)

    assert list_learned() == expected


def test_session_without_new_prompts_sends_nothing(model):
    agree()
    end_session("one", PNPM)
    read_json("store", "The staging server is down today.")

    hook("SessionStart", "two")
    end_session("two")

    assert len(model.requests) == 1


def test_start_reads_other_sessions_but_turns_do_not(model):
    agree()
    hook("SessionStart", "open")
    hook("Stop", "open", transcript_path=say("open", PNPM))
    finish_work()
    assert model.requests == []

    hook("SessionStart", "next")
    finish_work()

    assert list_learned() == [PNPM]


def test_delayed_run_leaves_the_next_sessions_first_prompt(model):
    agree()
    end_session("one", PNPM)
    say("two", "go on")
    (consent,) = daily.list_consents(settings.home())

    daily_learning.main(consent.id, consent.project, "end")

    assert len(model.requests) == 1


def test_open_session_is_read_after_some_hours():
    agree()
    pass_time(daily.OPEN_SESSION_SECONDS)

    hook("Stop", "open", transcript_path=say("open", PNPM))
    finish_work()

    assert list_learned() == [PNPM]


def test_starts_do_not_read_an_open_session_turn_by_turn(model):
    agree()
    for number in range(6):
        say("open", f"{number} {LONG_PROMPT}")
        hook("SessionStart", f"empty-{number}")
        finish_work()

    assert sum(map(token_count.count, model.prompts[:-1])) < daily_learning.SESSION_AVERAGE_TOKENS


def test_spent_budget_holds_until_the_next_day(model):
    agree("--max-tokens", "2400")
    end_session("one", PNPM)
    read_json("learn", "--undo", "--yes")
    agree()

    end_session("two", TABS)

    assert len(model.requests) == 1
    assert read_learning()["daily"]["failure"] is None
    assert "budget is spent" in cortex("status")[1]
    pass_time(2 * 86_400)
    hook("SessionStart", "three")
    finish_work()
    assert list_learned() == [TABS]


def test_backlog_leaves_room_for_todays_sessions():
    agree("--max-tokens", "8000")
    for number in range(20):
        say(f"old-{number}", *(f"{number} {turn} {LONG_PROMPT}" for turn in range(5)), days_ago=3)
    hook("SessionStart", "one")
    finish_work()
    assert 0 < read_learning()["daily"]["tokens_today"] <= 4000

    end_session("one", PNPM)
    end_session("two", TABS)

    assert list_learned() == [TABS, PNPM]


def test_sessions_of_a_busy_day_share_a_request(model, monkeypatch):
    agree("--max-tokens", "8000")
    for number in range(daily.BUSY_DAY_RUNS):
        end_session(f"early-{number}", f"look at report {number}")
    end_session("one", PNPM)
    end_session("two", TABS)

    monkeypatch.setattr(daily, "BUSY_DAY_INTERVAL_SECONDS", 0)
    hook("Stop", "three", transcript_path=say("three", "go on"))
    finish_work()

    assert list_learned() == [TABS, PNPM]
    assert len(model.requests) == daily.BUSY_DAY_RUNS + 1


def test_failure_backs_off_for_minutes(model):
    agree()
    model.reply = RawResponse(401)
    end_session("one", PNPM)
    end_session("two", TABS)
    assert len(model.requests) == 1
    assert read_learning()["daily"]["tokens_today"] == 0

    model.reply = learners.answer
    pass_time(daily.RUN_BACKOFF_SECONDS)
    hook("Stop", "three", transcript_path=say("three", "go on"))
    finish_work()

    assert list_learned() == [TABS, PNPM]


def test_fact_reaches_a_running_session_once():
    agree()
    end_session("one", TABS)
    hook("SessionEnd", "two", transcript_path=say("two", PNPM))
    hook("SessionStart", "three", source="clear")
    finish_work()

    context = read_context("UserPromptSubmit", "three", prompt="yes")

    assert PNPM in context
    assert TABS not in context
    assert read_context("UserPromptSubmit", "three", prompt="install the packages with pnpm") == ""


def test_rules_beyond_the_briefing_come_with_the_first_prompt(monkeypatch):
    monkeypatch.setenv("CORTEX_RECALL_TOKENS", "250")
    habits = ("sort imports", "sign tags", "pin actions", "squash fixups", "log in json", "test on arm", "name threads")
    habits += ("cache wheels", "rotate logs", "quote paths")
    rules = [PNPM, TABS, *(f"we always {habit}" for habit in habits)]
    agree()
    say("one", *rules, days_ago=1)
    read_json("learn", "--yes")

    briefing = read_context("SessionStart", "two")
    rest = read_context("UserPromptSubmit", "two", prompt="yes")

    assert rest
    assert [(briefing + rest).count(rule) for rule in rules] == [1] * len(rules)
    assert read_context("UserPromptSubmit", "two", prompt="go on") == ""


def test_user_hears_once_of_facts_that_wait():
    agree()
    transcript = say("one", PNPM, days_ago=1)
    read_json("forget", read_json("store", "The office plant is called Bob.")["id"], "--yes")
    hook("SessionEnd", "one", transcript_path=transcript)
    finish_work()

    reply = hook("SessionStart", "two")

    assert "1 new fact: run `cortex review`" in reply["systemMessage"]
    assert PNPM not in reply["systemMessage"].lower()
    assert "systemMessage" not in hook("SessionStart", "three")


def test_failure_is_announced_once_and_ends_with_a_success(model):
    agree()
    model.reply = RawResponse(401)
    end_session("one", PNPM)

    assert "rejected the credentials" in hook("SessionStart", "two")["systemMessage"]
    assert "systemMessage" not in hook("SessionStart", "three")
    model.reply = learners.answer
    read_json("learn", "--yes")
    assert read_learning()["daily"]["failure"] is None


def test_user_is_told_once():
    agree()
    end_session("one", PNPM)

    (line,) = hook("SessionStart", "two")["systemMessage"].splitlines()

    assert PNPM in line.lower()
    assert "cortex revise" in line
    assert "systemMessage" not in hook("SessionStart", "three")


@pytest.mark.parametrize("removal", ["forget {} --yes", "retract {}", "learn --undo --yes"])
def test_removed_fact_is_not_announced(removal):
    agree()
    hook("SessionStart", "running")
    end_session("one", PNPM)
    (fact,) = read_json("list", "--tag", "learned")["facts"]

    read_json(*removal.format(fact["id"]).split())

    assert "systemMessage" not in hook("SessionStart", "two")
    assert read_context("UserPromptSubmit", "running", prompt="yes") == ""


def test_lesson_matches_prompts_at_once_and_is_briefed_once_judged():
    say("one", PNPM)
    read_json("learn", "--yes")
    end_session("two", ("why does the import fail?", LESSON))
    assert len(read_json("list", "--tag", "unconfirmed")["facts"]) == 1
    assert "header row" not in read_context("SessionStart", "three")
    assert "header row" in read_context("UserPromptSubmit", "four", prompt="does reader.py cache the header row?")

    agree()
    end_session("five", *(f"{turn} {LONG_PROMPT}" for turn in range(50)))

    assert "header row" in read_context("SessionStart", "six")


def test_lesson_that_the_user_repeats_is_briefed_without_a_judgement(model):
    quote = "the parser caches the header row between files"
    repeats = [cite(quote, fact="K:header row")]
    model.reply = lambda prompt: "No." if is_tidy_request(prompt) else write_reply(prompt, repeats=repeats)
    hook("SessionEnd", "one", transcript_path=say("one", ("why does the import fail?", LESSON), days_ago=2))
    finish_work()
    assert "header row" not in read_context("SessionStart", "two")

    say("three", f"as I said, {quote}")
    cortex("learn", "--yes")

    assert LESSON.lower() in read_context("SessionStart", "four")


@pytest.mark.parametrize("failure", [RawResponse(413), "Here is why."])
def test_status_lists_what_an_earlier_run_left_out(model, failure):
    agree()
    model.reply = lambda prompt: failure if "totals differ" in prompt else learners.answer(prompt)
    end_session("one", PNPM, LONG_PROMPT)
    sent = len(model.requests)
    assert read_learning()["daily"]["failure"] is None

    end_session("two", TABS)

    assert list_learned() == [TABS, PNPM]
    assert len(model.requests) == sent + 1
    assert "in the claude-code session one" in cortex("status")[1]


def test_model_without_usable_replies_skips_nothing(model):
    agree()
    model.reply = "Hello."
    end_session("one", PNPM)

    model.reply = learners.answer
    pass_time(daily.RUN_BACKOFF_SECONDS)
    end_session("two", TABS)

    assert list_learned() == [TABS, PNPM]


def test_briefing_does_not_quote_an_unjudged_lesson():
    say("one", PNPM)
    read_json("learn", "--yes")
    question = "why does the import of reader.py fail?"
    hook("SessionEnd", "two", prompt=question, last_assistant_message=f"The import works again. {LESSON}")
    finish_work()

    briefing = read_context("SessionStart", "three")

    assert "import works again." in briefing
    assert "header row" not in briefing
    assert "header row" in cortex("recall", "why does the import work again?")[1]
    read_json("learn", "--yes")
    assert "header row" in read_context("SessionStart", "five")


def test_refused_lesson_does_not_count_as_judged(model):
    agree()
    model.reply = lambda prompt: "I can't help with that." if "header row" in prompt else learners.answer(prompt)

    end_session("one", ("why does the import fail?", LESSON))

    assert "header row" not in read_context("SessionStart", "two")
