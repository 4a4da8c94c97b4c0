"""A project with sessions and a mock model, for the tests of `cortex learn`."""

import json
import os
import re
import sys
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.cli.argv import drive
from tests.sessions.learning.mock_model import serve_replies
from tests.sessions.learning.scripted_model import is_tidy_request, propose, write_reply
from tests.sessions.learning.transcript_files import write_transcript

from cortex.cli import terminal

PNPM = "we always install packages with pnpm"
TABS = "we always indent makefiles with tabs"
WAIT_SECONDS = 60
CLIENT_VARIABLES = ("CLAUDE", "ANTHROPIC", "CODEX", "OPENAI", "GEMINI", "CURSOR", "COPILOT", "OPENCODE")


def answer(prompt):
    """Turn each prompt that starts with "we always" into a fact."""
    if is_tidy_request(prompt):
        return write_reply(prompt)
    quotes = re.findall(r"^U\d+ .*?(we always[\w ]*\w)", prompt, re.MULTILINE)
    return write_reply(prompt, facts=[propose(f"{quote.capitalize()}.", quote) for quote in quotes])


@pytest.fixture
def model(home, monkeypatch):
    """The configured model. No real client is on the PATH."""
    for name in [name for name in os.environ if name.startswith(CLIENT_VARIABLES) or name.upper().endswith("_PROXY")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("PATH", str(home / "bin"))
    with serve_replies(answer) as mock:
        configure_model(mock.url)
        yield mock


def configure_model(url):
    config = Path.home() / ".cortex" / "config.toml"
    config.parent.mkdir(exist_ok=True, mode=0o700)
    config.write_text(f'[learn]\nurl = "{url}"\nmodel = "mock"\n' if url else "")


def install_fake_claude():
    """Make a program that learns nothing the only model. Return the file to which it writes its input and variables."""
    configure_model(None)
    log = Path.home() / "claude.json"
    program = Path.home() / "bin" / "claude"
    program.parent.mkdir()
    program.write_text(
        f"#!{sys.executable}\nimport json, os, sys\n"
        f"json.dump({{'prompt': sys.stdin.read(), 'environ': dict(os.environ)}}, open({str(log)!r}, 'w'))\n"
        "print(json.dumps({'type': 'system', 'subtype': 'init', 'tools': [], 'mcp_servers': []}))\n"
        "print(json.dumps({'type': 'result', 'subtype': 'success', 'is_error': False, 'result': '{\"facts\": []}'}))\n"
    )
    program.chmod(0o700)
    return log


def say(*turns, **options):
    return write_transcript(Path.home(), Path.cwd(), turns, **options)


def cortex(*argv, stdin=b""):
    code, out, err = drive(list(argv), stdin)
    return code, out.decode(), err.decode()


def read_json(*argv):
    code, out, err = cortex(*argv, "--json")
    assert code == 0, out + err
    return json.loads(out)


def read_learning():
    return read_json("status")["learning"]


def list_learned():
    return sorted(fact["content"].lower().rstrip(".") for fact in read_json("list", "--tag", "learned")["facts"])


def answer_questions(monkeypatch, **answers):
    """Answer each question by its first word, and with no by default. Return the first words that were asked."""
    asked = []

    def ask(question):
        asked.append(question.split()[0])
        return "y" if answers.get(asked[-1]) else "n"

    monkeypatch.setattr(terminal, "is_interactive", lambda: True)
    monkeypatch.setattr(terminal, "ask", ask)
    return asked


@contextmanager
def hold_request(model, number):
    """Hold back the reply to a request until the block ends. The yielded event is set when that request arrives."""
    arrived = threading.Event()
    released = threading.Event()

    def reply(prompt):
        if len(model.requests) == number:
            arrived.set()
            released.wait(WAIT_SECONDS)
        return answer(prompt)

    model.reply = reply
    try:
        yield arrived
    finally:
        released.set()
