"""A repository with facts, and a scripted model that checks them."""

import json
import os
import re

import pytest
from tests.cli.argv import drive
from tests.cli.learners import CLIENT_VARIABLES
from tests.sessions.learning.mock_model import serve_replies

CONFIG = 'PORT = 9000\nRETRIES = 3\nDATABASE = "sqlite"\n'
RULES = "# Shop\n\n## Server\n\nStart it with `make run`.\nThe server listens on port 8000.\n\n## Style\n\nWe like short functions.\n"
WRONG_PORT = "The server listens on port 8000"
RIGHT_PORT = "The server listens on port 9000"
RETRIES = "A failed request is retried 3 times"
VAGUE = "Customers mostly order in the evening"


def confirm(quote="RETRIES = 3", path="config.py"):
    return {"verdict": "confirmed", "evidence": [{"path": path, "quote": quote}]}


def contradict(statement="port 8000", quote="PORT = 9000", path="config.py", why="The port is 9000."):
    return {"verdict": "contradicted", "evidence": [{"statement": statement, "path": path, "quote": quote, "why": why}]}


def list_asked(prompt):
    """Return the text of each fact in a request, by its label."""
    return dict(re.findall(r'^([0-9a-f]{12}\.\d+)[^\n]*?: (".*")$', prompt.rpartition("\nFacts:\n")[2], re.MULTILINE))


def judge(verdicts=None, searches=()):
    """Return a model that runs the searches once, and then gives each fact the verdict whose key is in its text."""
    if verdicts is None:
        verdicts = {"port 8000": contradict(), "port 9000": confirm("PORT = 9000"), "3 times": confirm()}

    def reply(prompt):
        if searches and "Results of your searches" not in prompt:
            return json.dumps({"searches": list(searches), "verdicts": []})
        items = []
        for label, text in list_asked(prompt).items():
            verdict = next((each for words, each in verdicts.items() if words in text), {"verdict": "unclear"})
            items.append({"fact": label, **verdict})
        return json.dumps({"searches": [], "verdicts": items})

    return reply


@pytest.fixture
def model(home, monkeypatch):
    for name in [name for name in os.environ if name.startswith(CLIENT_VARIABLES) or name.upper().endswith("_PROXY")]:
        monkeypatch.delenv(name)
    with serve_replies(judge()) as mock:
        for name, value in mock.environ.items():
            monkeypatch.setenv(name, value)
        yield mock


def write_files(mate, files):
    for name, content in files.items():
        path = mate.clone / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)


def push_files(mate, files):
    write_files(mate, files)
    mate.push()


def check(mate, *words, code=0, stdin=""):
    with mate.at_work():
        result, out, err = drive(["check", *words, "--json"], stdin.encode())
    assert result == code, (out + err).decode()
    return json.loads(out)


def list_verdicts(report):
    return {fact["id"]: fact["verdict"] for fact in report["checked"]}
