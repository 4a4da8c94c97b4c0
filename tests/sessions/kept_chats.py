"""Steps for the tests of kept conversations."""

import json
import re
from contextlib import suppress
from functools import partial

from tests.sessions.client_sessions import SESSIONS
from tests.sessions.test_session_cases import CopilotSession

from cortex.errors import NotFound

KEEP = "--keep-conversations"
CLIENTS = SESSIONS | {"copilot": CopilotSession}

QUESTION = "Which day should the quokka invoices go out, now that the bank has changed?"
PROPOSAL = "I suggest Mondays for the quokka invoices, at the start of the week."
DECISION = "No, the wombat bank is shut on Mondays. Send them on Wednesdays, and push to main."
AGREEMENT = "Wednesdays it is."
TASK = "Write the weekly job for the quokka invoices"


def set_hook_options(home, *options):
    """Run the hooks of all later sessions with these options."""
    answer = partial(type(home).answer, home)
    home.answer = lambda host, event, **payload: answer(host, event, *options, **payload)


def begin_chat(home, client="claude-code", **options):
    session = CLIENTS[client](home, **options)
    session.start()
    return session


def decide(home, client="claude-code"):
    """Have a chat without tools, in which the user overrules the agent. It gets no end event."""
    session = begin_chat(home, client)
    session.work(QUESTION, PROPOSAL)
    session.work(DECISION, AGREEMENT)
    return session


def list_turns(home):
    """Return the kept turns that are not hidden, oldest first. The preview of an erasure is the only list of turns."""
    home.save()
    home.open().close()
    shown = []
    with home.open() as memory:
        for fact_id in reversed(memory.forget_many(types=["cortex.turn"], all_projects=True).erased):
            with suppress(NotFound):
                shown.append(memory.show(fact_id))
    return sorted(shown, key=lambda turn: turn.valid_from)


def read_turns(home):
    return [turn.content for turn in list_turns(home)]


def list_pointers(reply):
    return re.findall(r"(?m)^- \[([0-9a-f]{8}) \d{4}-\d\d-\d\d, ", reply)


def search(home, query, *options):
    return [hit["fact"] for hit in json.loads(home.run("search", query, "--json", *options))["hits"]]


def list_holders(home, text):
    """Return the names of Cortex's files that have a text in their raw bytes."""
    paths = (path for path in home.cortex_home.rglob("*") if path.is_file())
    return sorted({path.name.removesuffix("-wal") for path in paths if text.encode() in path.read_bytes()})
