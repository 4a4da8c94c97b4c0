"""`cortex learn`: consent, output, failures, and the printed protocol."""

import json
import shutil
import signal
import socket
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import httpx2
import pytest
from tests.cli import learners
from tests.cli.learners import (
    PNPM,
    TABS,
    WAIT_SECONDS,
    answer,
    answer_questions,
    cortex,
    hold_request,
    install_fake_claude,
    list_learned,
    read_json,
    read_learning,
    say,
)
from tests.sessions.learning.mock_model import CutOff, RawResponse
from tests.sessions.learning.scripted_model import cite, is_tidy_request, propose, write_reply

import forked
from cortex.cli import thin_client

# The fixture empties PATH.
GIT = shutil.which("git")

model = learners.model
pytestmark = pytest.mark.usefixtures("model")


@pytest.mark.quick
def test_run_shows_size_facts_and_undo(model, process):
    say(PNPM)

    done = process("learn", "--yes", stderr=subprocess.STDOUT)

    text = done.stdout.decode()
    run = read_learning()["last_run"]
    parts = [f"to {model.url}", "including private", "Request 1 of 1", f'"{PNPM}"', f"--undo {run['run']}"]
    assert done.returncode == 0, text
    assert parts == sorted(parts, key=text.index)
    assert f"1 session, 1 fact, {run['tokens']:,} tokens" in cortex("status")[1]
    assert "erased 1 fact" in cortex("learn", "--undo")[1]
    assert list_learned() == []


@pytest.mark.parametrize("options", [(), ("--json",), ("--daily",)])
def test_nothing_is_sent_without_a_terminal(model, options):
    say(PNPM)

    code, out, err = cortex("learn", *options, stdin=b"y\n")

    assert code == 2
    assert "--yes" in out + err
    assert model.requests == []
    assert read_learning() is None


def test_earlier_consent_does_not_cover_the_next_run(model, monkeypatch):
    say(PNPM)
    read_json("learn", "--yes")
    say(TABS)
    answer_questions(monkeypatch, Send=False)

    assert cortex("learn")[0] == 1
    assert len(model.requests) == 1


@pytest.mark.parametrize(
    ("reply", "message"),
    [
        (RawResponse(429, headers={"retry-after": "900"}), "rate limit"),
        (RawResponse(401), "rejected the credentials"),
        (CutOff('{"facts": ['), "cut off"),
    ],
)
def test_failure_is_reported_and_loses_nothing(model, process, reply, message):
    say(PNPM)
    say(TABS, client="codex")
    model.reply = reply

    failed = process("learn", "--yes", "--json")

    assert failed.returncode == 1
    assert message in json.loads(failed.stdout)["problems"][0]
    assert TABS not in str(model.prompts)
    assert message in cortex("status")[1]
    assert read_learning()["last_run"]["state"] == "failed"
    model.reply = answer
    read_json("learn", "--yes")
    assert list_learned() == [TABS, PNPM]
    assert read_learning()["last_run"]["failure"] is None


@pytest.mark.parametrize("name", ["SIGKILL", "SIGINT"])
def test_killed_run_loses_and_doubles_nothing(model, name):
    say(PNPM)
    say(TABS, client="codex")
    command = [sys.executable, "-m", "cortex", "learn", "--yes"]
    with hold_request(model, 2) as arrived, forked.Popen(command, stderr=subprocess.PIPE) as running:
        assert arrived.wait(WAIT_SECONDS)
        assert read_learning()["last_run"]["state"] == "running"
        running.send_signal(getattr(signal, name))
        assert b"Traceback" not in running.communicate()[1]

    assert read_learning()["last_run"]["state"] == "interrupted"
    assert len(list_learned()) == 1
    assert read_json("learn", "--yes")["sessions"] == 1
    assert list_learned() == [TABS, PNPM]
    assert read_learning()["repeats"] == 0


def test_client_without_a_model_does_not_block_others():
    log = install_fake_claude()
    say(PNPM)
    say(TABS, client="codex")

    code, out, err = cortex("learn", "--yes")

    assert code == 1
    assert "from 1 session" in out, err
    assert "skipped 1 session of codex" in err
    assert PNPM in log.read_text()
    assert TABS not in log.read_text()


def test_skipped_sessions_are_named_before_consent(monkeypatch):
    install_fake_claude()
    say(PNPM)
    say(TABS, client="gemini")
    answer_questions(monkeypatch, Send=False)

    assert "skipped 1 session of gemini" in cortex("learn")[2]


@pytest.mark.parametrize("options", [(), ("--private",)])
def test_reply_is_refused_after_a_rename(model, options):
    read_json("store", "The cache is Redis.", *options)
    say(PNPM)
    command = [sys.executable, "-m", "cortex", "learn", "--yes"]
    with hold_request(model, 1) as arrived:
        running = forked.Popen(command, stderr=subprocess.PIPE)
        assert arrived.wait(WAIT_SECONDS)
        read_json("project", "rename", "here", "there")

    assert b"was renamed" in running.communicate()[1]
    assert running.returncode == 1
    assert PNPM not in cortex("list", "--all-projects")[1]
    read_json("learn", "--yes")
    assert list_learned() == [PNPM]


def test_run_that_skipped_sessions_is_incomplete():
    install_fake_claude()
    say(PNPM)
    say(TABS, client="gemini")

    assert cortex("learn", "--yes")[0] == 1

    run = read_learning()["last_run"]
    assert run["state"] == "incomplete"
    assert "--client" in run["failure"]
    assert cortex("learn", "--yes", "--client", "claude-code")[0] == 0


@pytest.mark.parametrize(
    "words", ["make sure that this test runs well ", "请确认这个测试可以正常运行。"], ids=["en", "zh"]
)
def test_smaller_printed_requests_cover_every_turn(words):
    for number in range(12):
        say(f"step {number} {words * 40}")
    cortex("learn", "--print")
    shown = ""

    while request := cortex("learn", "--print", "--max-tokens", "3000")[1]:
        assert len(request.strip().encode()) <= 9_000
        assert cortex("learn", "--apply", "-", stdin=write_reply(request).encode())[0] == 0
        shown += request

    assert all(f"step {number} " in shown for number in range(12))


def test_run_without_sessions_says_where_it_looked():
    code, out, _ = cortex("learn", "--client", "codex")

    assert code == 0
    assert "of codex in the project here" in out
    assert "30 days" in out


def test_sandbox_that_blocks_sockets_is_reported(monkeypatch):
    def refuse(*_):
        raise PermissionError

    monkeypatch.setattr(socket.socket, "send", refuse)

    assert "outside the sandbox" in cortex("learn", "--print")[2]
    assert "outside the sandbox" in cortex("store", PNPM)[2]
    assert "outside the sandbox" in cortex("doctor")[2]
    assert "outside the sandbox" in cortex("quickstart")[2]
    assert "outside the sandbox" in cortex("install", "--client", "codex")[2]


def test_apply_does_not_end_before_another_clients_sessions():
    for _ in range(10):
        say(PNPM, at=datetime.now(UTC) - timedelta(days=1))
    say(TABS, client="codex")
    reply = write_reply(cortex("learn", "--print")[1], facts=[])

    assert "print the next request" in cortex("learn", "--apply", "-", stdin=reply.encode())[1]


def test_status_shows_a_failure_before_sending():
    learners.configure_model(None)
    say(PNPM)

    assert cortex("learn", "--yes")[0] == 1
    assert "skipped 1 session of claude-code" in read_learning()["last_run"]["failure"]


def test_control_characters_do_not_reach_the_terminal(model):
    read_json("store", "The build is \x1b[2J running \u202e right now", "--source", "codex")
    say(f"{PNPM} \x1b[2J")

    def reply(prompt):
        if is_tidy_request(prompt):
            return write_reply(prompt, passing=["K:The build", "\x1b[2J"])
        return write_reply(prompt, facts=[propose("Install \x9b2J packages with pnpm.", PNPM)])

    model.reply = reply
    _, out, err = cortex("learn", "--yes", "--max-tokens", "9000")

    assert "running" in out, err
    assert "Request to tidy" in err
    assert (out + err).replace("\n", "").isprintable()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "cp1252"])
def test_print_and_apply(model, encoding):
    statement = "we always label the menu Café und Getränke für Gäste"
    say(statement)
    request = cortex("learn", "--print")[1]
    assert request == read_json("learn", "--print")["text"] + "\n"
    Path("reply.json").write_text(answer(request), encoding=encoding)

    assert read_json("learn", "--apply", "reply.json")["learned"][0]["quote"] == statement
    assert model.requests == []


def test_apply_reads_standard_input():
    say(PNPM)
    reply = answer(cortex("learn", "--print")[1])

    assert PNPM in cortex("learn", "--apply", "-", stdin=reply.encode("utf-16"))[1]


def test_print_is_empty_if_nothing_is_left():
    assert cortex("learn", "--print")[:2] == (0, "")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--apply missing.json", "cannot read"),
        ("--apply .", "cannot read"),
        ("--apply -", "larger than"),
        ("--print --undo", "cannot combine"),
        ("--no-daily --client codex", "cannot combine"),
        ("--since never", "invalid time"),
        ("--via nobody", "neither"),
        ("--max-tokens 0", "--max-tokens"),
    ],
)
def test_bad_input_is_refused(options, message):
    code, _, err = cortex("learn", *options.split(), stdin=b" " * (2 << 20))

    assert code == 2
    assert message in err


@pytest.mark.parametrize(
    ("variable", "client", "other"),
    [("CLAUDECODE", "claude-code", "codex"), ("CODEX_THREAD_ID", "codex", "gemini"), ("GEMINI_CLI", "gemini", "codex")],
)
def test_agent_sees_only_its_own_client(monkeypatch, variable, client, other):
    say(PNPM, client=client)
    say(TABS, client=other)
    monkeypatch.setenv(variable, "1")

    own = cortex("learn", "--print")[1]

    assert PNPM in own
    assert TABS not in own
    assert cortex("learn", "--print", "--client", other)[:2] == (1, "")
    assert TABS in cortex("learn", "--print", "--client", other, "--yes")[1]


def test_agent_of_another_client_sees_nothing(monkeypatch):
    say(PNPM)
    monkeypatch.setenv("OPENCODE", "1")

    assert cortex("learn", "--print")[:2] == (1, "")


def test_status_counts_repeats_of_shown_facts(model, process):
    say(PNPM, at=datetime.now(UTC) - timedelta(days=2))
    read_json("learn", "--yes")
    event = {"session_id": "briefed", "cwd": str(Path.cwd()), "source": "startup"}
    assert b"pnpm" in process("hook", "claude-code", "SessionStart", input=json.dumps(event).encode()).stdout
    say("I told you to use pnpm", session="briefed", at=datetime.now(UTC))
    say("please switch to pnpm")
    repeated = [cite(quote, fact="K:pnpm") for quote in ("I told you to use pnpm", "please switch to pnpm")]
    model.reply = lambda prompt: answer(prompt) if is_tidy_request(prompt) else write_reply(prompt, repeats=repeated)

    assert "said again" in cortex("learn", "--yes")[1]
    assert "2, of which the agent had been shown 1" in cortex("status")[1]
    assert read_json("status", "--project", "other")["learning"] is None
    read_json("project", "rename", "here", "there")
    assert read_json("status", "--project", "there")["learning"]["repeats_after_shown"] == 1


def test_status_is_only_for_the_local_owner(own_node, monkeypatch):
    say(PNPM)
    read_json("learn", "--yes", "--db", str(own_node.db))
    headers = {"Authorization": f"Bearer {own_node.key}"}
    assert httpx2.get(f"{own_node.url}/v1/status", headers=headers, trust_env=False).json()["learning"] is None
    assert read_json("status", "--db", str(own_node.db))["learning"] is not None
    monkeypatch.setenv("CORTEX_URL", own_node.url)
    monkeypatch.setenv("CORTEX_KEY", own_node.key)

    report = read_json("learn", "--yes")
    read_json("learn", "--daily", "--yes")

    assert read_learning()["last_run"]["run"] == report["run"]
    assert read_learning()["daily"] is not None


def test_learn_is_not_forwarded():
    assert not thin_client.is_forwardable(["learn", "--print"])


def test_learned_facts_follow_the_project_when_it_gets_a_remote(monkeypatch):
    monkeypatch.delenv("CORTEX_PROJECT")
    subprocess.run([GIT, "init", "-q"], check=True)
    say(PNPM)
    read_json("learn", "--yes")
    subprocess.run([GIT, "remote", "add", "origin", "https://example.com/acme/shop.git"], check=True)

    assert [fact["project"] for fact in read_json("list")["facts"]] == ["acme/shop"]
    assert "erased 1 fact" in cortex("learn", "--undo")[1]
