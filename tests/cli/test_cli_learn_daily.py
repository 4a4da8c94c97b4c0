"""The daily run of `cortex learn`, and the offers of `install`."""

import json
import shutil
import time
from pathlib import Path

import pytest
from tests.cli import learners
from tests.cli.learners import (
    PNPM,
    TABS,
    WAIT_SECONDS,
    answer_questions,
    cortex,
    hold_request,
    install_fake_claude,
    list_learned,
    read_json,
    read_learning,
    say,
)
from tests.sessions.learning.mock_model import RawResponse

import forked
from cortex import settings
from cortex.base import times
from cortex.base.system import child_process
from cortex.base.system.child_process import start_process
from cortex.hooks import daily_learning
from cortex.sessions.learned import daily

model = learners.model
pytestmark = pytest.mark.usefixtures("model")

INSTALL = ("install", "--client", "claude-code", "--hooks")


def start_daily():
    """Do what the saving process does after a session. Return the process that it started, if any."""
    started = []
    with pytest.MonkeyPatch.context() as patch, forked.replace_popen(child_process):
        patch.setattr(daily_learning, "start_process", lambda *args, **kw: started.append(start_process(*args, **kw)))
        daily_learning.start_if_due(settings.load(), Path.cwd())
    return next(iter(started), None)


def run_daily():
    """Run the daily run to its end, and return its failure."""
    assert start_daily().wait(WAIT_SECONDS) == 0
    return read_learning()["daily"]["failure"]


def agree(*options):
    read_json("learn", "--daily", "--yes", *options)


def pass_a_day():
    (consent,) = daily.list_consents(settings.home())
    daily.update_consent(settings.home(), consent.id, attempted_at=times.add_seconds(times.now(), seconds=-86_401))


def test_hook_starts_the_run_and_nothing_waits(model, process):
    agree()
    event = {"session_id": "one", "cwd": str(Path.cwd()), "transcript_path": str(say(PNPM))}
    with hold_request(model, 1) as arrived:
        process("hook", "claude-code", "SessionEnd", input=json.dumps(event).encode())
        assert arrived.wait(WAIT_SECONDS)
        process("hook", "--waiting")
        assert not (settings.home() / "hooks" / "trouble.log").exists()
        assert read_learning()["daily"]["is_running"]
    deadline = time.monotonic() + WAIT_SECONDS
    while read_learning()["daily"]["is_running"] and time.monotonic() < deadline:
        time.sleep(0.05)

    assert list_learned() == [PNPM]
    assert start_daily() is None


def test_failed_run_is_not_repeated_on_the_same_day(model):
    agree()
    say(PNPM)
    model.reply = RawResponse(429, headers={"retry-after": "900"})

    for running in filter(None, [start_daily(), start_daily()]):
        running.wait(WAIT_SECONDS)

    assert len(model.requests) == 1
    assert start_daily() is None
    assert "rate limit" in cortex("status")[1]
    assert "rate limit" in cortex("doctor")[1]


def test_killed_run_continues_the_next_day(model):
    agree()
    say(PNPM)
    say(TABS, client="codex")
    with hold_request(model, 2) as arrived, start_daily() as running:
        assert arrived.wait(WAIT_SECONDS)
        running.kill()

    assert "stopped before" in read_learning()["daily"]["failure"]
    assert start_daily() is None
    pass_a_day()
    assert run_daily() is None
    assert list_learned() == [TABS, PNPM]


def test_run_keeps_to_its_cap_and_clients(model):
    agree("--client", "claude-code", "--max-tokens", "3000")
    say(TABS, client="codex")
    for number in range(40):
        say(f"look at report {number} " + "and explain why the totals differ " * 15)

    assert run_daily() is None
    assert 0 < read_learning()["last_run"]["tokens"] <= 3000
    assert TABS not in "".join(model.prompts)


def test_changed_url_needs_new_consent(model):
    agree()
    say(PNPM)
    learners.configure_model(f"{model.origin}/other")

    assert "the model changed" in run_daily()
    assert model.requests == []
    agree()
    assert run_daily() is None
    assert list_learned() == [PNPM]


def test_run_ignores_variables_that_a_repository_added(model, monkeypatch):
    log = install_fake_claude()
    monkeypatch.setenv("ANTHROPIC_API_KEY", "own-key")
    agree()
    say(PNPM)
    added = {**model.environ, "ANTHROPIC_BASE_URL": model.origin, "HTTPS_PROXY": model.origin}
    for name, value in {**added, "PATH": str(Path.cwd()), "CLAUDE_CONFIG_DIR": str(Path.cwd())}.items():
        monkeypatch.setenv(name, value)

    assert run_daily() is None
    assert model.origin not in log.read_text()
    assert model.requests == []
    assert json.loads(log.read_text())["environ"]["ANTHROPIC_API_KEY"] == "own-key"
    assert "own-key" not in repr(daily.list_consents(settings.home()))


def test_replaced_endpoint_does_not_fall_back(model, monkeypatch):
    log = install_fake_claude()
    monkeypatch.setenv("ANTHROPIC_BASE_URL", f"{model.origin}/gateway")
    agree()
    say(PNPM)
    monkeypatch.setenv("ANTHROPIC_BASE_URL", f"{model.origin}/other")

    assert "ANTHROPIC_BASE_URL" in run_daily()
    assert not log.exists()


@pytest.mark.parametrize("variable", ["CORTEX_PROJECT", "CORTEX_DB", "CORTEX_HOME"])
def test_consent_does_not_carry_over(monkeypatch, variable):
    agree()
    monkeypatch.setenv("CORTEX_DB", str(settings.load().db))
    if variable == "CORTEX_HOME":
        shutil.copytree(settings.home(), "other")
    monkeypatch.setenv(variable, "other")

    assert start_daily() is None


def test_agent_cannot_turn_it_on(monkeypatch):
    monkeypatch.setenv("CLAUDECODE", "1")

    assert cortex("learn", "--daily", "--yes")[0] == 1
    assert start_daily() is None


@pytest.mark.parametrize(
    "command", ["learn --no-daily", "uninstall", "uninstall --client codex", "uninstall --scope project"]
)
def test_consent_ends(command):
    agree("--client", "codex")
    cortex("uninstall", "--dry-run")
    cortex("uninstall", "--client", "cursor")
    assert read_learning()["daily"] is not None

    cortex(*command.split())

    assert start_daily() is None


def test_ending_consent_stops_an_active_run(model):
    agree()
    say(PNPM)
    say(TABS, client="codex")
    with hold_request(model, 1) as arrived:
        running = start_daily()
        assert arrived.wait(WAIT_SECONDS)
        read_json("learn", "--no-daily")
    running.wait(WAIT_SECONDS)

    assert len(model.requests) == 1
    assert read_learning()["daily"] is None


@pytest.mark.parametrize("is_first", [True, False])
def test_install_asks_for_each_run(model, monkeypatch, is_first):
    say(PNPM)
    asked = answer_questions(monkeypatch, Set=True, See=True, Send=is_first, Learn=not is_first)

    code, _, err = cortex(*INSTALL)

    assert code == 0
    assert asked[-2:] == ["Send", "Learn"]
    assert "20,000 tokens a day" in err
    assert bool(model.requests) == is_first
    assert (read_learning()["daily"] is None) == is_first


@pytest.mark.parametrize("option", ["--yes", "--json", "--no-keep", "--dry-run", ""])
def test_install_implies_no_consent(model, monkeypatch, option):
    say(PNPM)
    if option:
        answer_questions(monkeypatch, Send=True, Learn=True)

    assert cortex(*INSTALL, *option.split())[0] == 0
    assert model.requests == []
    assert start_daily() is None


def test_install_succeeds_with_incomplete_model_settings(model, monkeypatch):
    learners.configure_model(None)
    monkeypatch.setenv("CORTEX_LEARN_URL", model.url)
    say(PNPM)
    answer_questions(monkeypatch, Set=True, See=True)

    code, _, err = cortex(*INSTALL)

    assert code == 0
    assert "learn.model" in err


def test_session_that_ends_during_a_run_is_read_next(model):
    read_json("learn", "--auto", "--yes")
    say(PNPM)
    with hold_request(model, 1) as arrived:
        first = start_daily()
        assert arrived.wait(WAIT_SECONDS)
        assert read_learning()["daily"]["tokens_today"] > 0
        say(TABS)
        second = start_daily()
    first.wait(WAIT_SECONDS)
    second.wait(WAIT_SECONDS)

    assert list_learned() == [TABS, PNPM]
    assert len(model.requests) == 2
