"""Each way to keep text out, crossed with each place that stores or sends a session's text, for every client.

A seed chooses the planted word and the place of its turn. The other turns must stay.
"""

import ast
import json
import os
import random
import re
import string
import time
from contextlib import chdir, closing, contextmanager
from pathlib import Path
from typing import NamedTuple
from unittest import mock

import pytest
from tests.cli.argv import drive
from tests.hooks.test_http_embedder import embed_words
from tests.sessions.kept_chats import CLIENTS, KEEP, begin_chat, list_holders, list_turns, search, set_hook_options
from tests.sessions.learning.mock_model import serve_replies
from tests.sessions.learning.scripted_model import is_tidy_request, propose, write_reply

import cortex
from embedding_server import Server
from sampling import sample_product

OTHER_TURNS = (
    ("Export the quokka invoices as one file a month", "The quokka invoices are now exported monthly.", "export.py"),
    ("From now on, round the platypus totals half up.", "The platypus totals are rounded half up.", "totals.py"),
    ("Add reminders for the late numbat payments", "The numbat reminders go out after a week.", "reminders.py"),
)
OTHER_WORDS = ("quokka", "platypus", "numbat")


class Scene:
    """One session with a planted word, and the servers that Cortex may send text to."""

    def __init__(self, home, client, seed, model, embedder):
        self.home = home
        self.client = client
        self.model = model
        self.embedder = embedder
        self.random = random.Random(seed)
        self.word = "zq" + "".join(self.random.choices(string.ascii_lowercase, k=10)) + "47"
        self.prompt = f"From now on, never deploy on Thursdays, because I see {self.word} that day."
        self.session = None
        self.sessions = []

    def run(self, *words, codes=(0,)):
        """Run a command in this process, and return all that it prints."""
        with mock.patch.dict(os.environ, self.home.environ, clear=True), chdir(self.home.work):
            code, output, errors = drive(list(words))
        assert code in codes, errors
        return (output + errors).decode()

    def begin(self, **environ):
        self.session = begin_chat(self.home, self.client, **environ)
        self.sessions.append(self.session)

    def install(self, option=KEEP):
        return self.run("install", "--client", self.client, "--hooks", option, "--yes")

    def plant(self, prompt=None):
        """Have a turn that leaves a rule, a lesson, a file and an answer with the word, and a learned fact."""
        answer = f"Deploys now skip Thursdays. The root cause was that the calendar of {self.word} was never read."
        self.session.work(prompt or self.prompt, answer, f"{self.word}.py")

    def learn(self):
        def reply(request):
            if is_tidy_request(request) or not re.search(rf"(?m)^U\d+ .*{self.word}", request):
                return write_reply(request)
            fact = propose(f"The user has an appointment with {self.word} every week", f"I see {self.word} that day")
            return write_reply(request, facts=[fact])

        self.model.reply = reply
        return self.run("learn", "--yes")

    def find_turn(self):
        (turn,) = (turn for turn in list_turns(self.home) if self.word in turn.content)
        return turn


@contextmanager
def use_own_session(scene, **environ):
    """Plant in a second session, and then return to the first."""
    first = scene.session
    scene.begin(**environ)
    yield
    scene.session.end()
    scene.session = first


def turn_hooks_off(scene):
    with use_own_session(scene, CORTEX_HOOKS="off"):
        scene.plant()


def use_no_keep(scene):
    set_hook_options(scene.home, "--no-keep")
    with use_own_session(scene):
        scene.plant()
    set_hook_options(scene.home, KEEP)
    scene.install()


def pause(scene):
    time.sleep(0.02)  # A file's time is coarser than a transcript's.
    scene.run("pause")
    scene.plant()
    scene.run("resume")
    time.sleep(0.002)


def mark_private(scene):
    scene.plant(f"Skip the deploys on Thursdays <private>because I see {scene.word} that day</private>")


def give_password(scene):
    scene.plant(f"Skip the deploys on Thursdays. The password is {scene.word}")


def give_password_before_a_long_paste(scene):
    scene.plant(f"Skip the deploys on Thursdays. The password is {scene.word}\n" + "INFO request served\n" * 40_000)


def forget_turn(scene):
    scene.plant()
    scene.learn()
    scene.run("forget", scene.find_turn().id, "--yes")


def forget_session(scene):
    with use_own_session(scene):
        scene.plant()
    scene.learn()
    scene.run("forget", "--thread", scene.find_turn().thread, "--yes")


def forget_phrase(scene):
    scene.plant()
    scene.learn()
    scene.run("forget", "--containing", scene.word.upper(), "--yes")


def forget_phrase_before_the_save(scene):
    scene.session.ask(scene.prompt)
    scene.run("forget", "--containing", scene.word, "--yes")
    scene.session.answer(f"I have forgotten {scene.word}.")


def forget_rule(scene):
    scene.session.work(f"{scene.prompt} Then update the schedule.", "The schedule is updated.", "schedule.py")
    (rule,) = (fact for fact in scene.home.private_facts() if scene.word in fact.content)
    scene.run("forget", rule.id, "--yes")


def rewind(scene):
    scene.plant()
    scene.learn()
    scene.session.rewind(scene.prompt)
    scene.session.work("Deploy on every working day instead", "Deploys run on every working day.", "deploy.py")


WAYS = (
    turn_hooks_off,
    use_no_keep,
    pause,
    mark_private,
    give_password,
    give_password_before_a_long_paste,
    forget_turn,
    forget_session,
    forget_phrase,
    forget_phrase_before_the_save,
    forget_rule,
    rewind,
)


def read_files(folder):
    return "".join(path.read_bytes().decode(errors="replace") for path in folder.rglob("*") if path.is_file())


def read_backup(scene):
    """Restore a backup into another home, because its archive is compressed."""
    backup = scene.home.folder / f"backup-{time.time_ns()}"
    scene.run("backup", str(backup))
    other = backup.with_name(f"{backup.name}-home")
    with mock.patch.dict(scene.home.environ, CORTEX_HOME=str(other)):
        scene.run("restore", str(backup))
    return read_files(other)


def read_turns(scene):
    hits = (hit for word in (scene.word, *OTHER_WORDS) for hit in search(scene.home, word, "--type", "cortex.turn"))
    return "".join(scene.run("show", hit["id"]) for hit in hits)


def read_facts(scene):
    """List every fact with its history."""
    listings = [scene.run("list", "--all-projects", "--json", option) for option in ("--every", "--retracted")]
    ids = [fact["id"] for listing in listings for fact in json.JSONDecoder().raw_decode(listing)[0]["facts"]]
    return "".join([*listings, scene.run("review", "--json"), *(scene.run("history", one, "--json") for one in ids)])


def read_next_session(scene):
    session = CLIENTS["claude-code"](scene.home)
    return session.start() + session.hook("UserPromptSubmit", prompt="Can we deploy the calendar on Thursdays?")


def read_handovers(scene):
    listed = scene.run("recall", "continue") + scene.run("recall", "continue the deploys on Thursdays")
    return listed + scene.run("recall")


def read_learn_requests(scene):
    scene.model.requests.clear()
    printed = scene.run("learn", "--print", "--yes")
    scene.learn()
    return printed + json.dumps(scene.model.requests)


def read_import(scene):
    if scene.client == "copilot":  # its transcripts are no format of `import`
        return ""
    for session in scene.sessions:
        scene.run("import", str(session.path), codes=(0, 1))
    return scene.run("list", "--type", "episode", "--json")


def read_embedder_requests(scene):
    scene.embedder.asked.clear()
    variables = {"CORTEX_EMBEDDER_KIND": "http", "CORTEX_EMBEDDER_URL": scene.embedder.url}
    with mock.patch.dict(scene.home.environ, variables, CORTEX_EMBEDDER_MODEL="small", no_proxy="*"):
        scene.run("embed")
    return json.dumps(scene.embedder.asked)


class Place(NamedTuple):
    """`modules` are those that open a session for it. With `has_others`, the other turns must be found there."""

    read: object
    modules: tuple[str, ...] = ()
    has_others: bool = True
    is_output: bool = True


PLACES = {
    "hand-over": Place(read_handovers, ("sessions.handover", "sessions.unfinished"), has_others=False),
    "learn": Place(read_learn_requests, ("sessions.learning.transcripts.user_turns",), has_others=False),
    "check": Place(lambda scene: scene.run("check", "--json", codes=(0, 1)), has_others=False),
    "turns": Place(read_turns, ("hooks.save_turns", "integrations.past_sessions")),
    "facts": Place(read_facts, ("hooks.save",)),
    "next session": Place(read_next_session, ("sessions.rewinds",), has_others=False),
    "export": Place(lambda scene: scene.run("export", "--all-projects", "--history")),
    "embedder": Place(read_embedder_requests, has_others=False),
    "import": Place(read_import, ("sessions.importing",), has_others=False),
    "home": Place(lambda scene: read_files(scene.home.cortex_home), is_output=False),
    "backup": Place(read_backup, is_output=False),
}


@pytest.fixture
def scene(home, client, way):
    with serve_replies(write_reply) as model, closing(Server()) as embedder:
        embedder.reply = embed_words
        home.environ |= model.environ
        set_hook_options(home, KEEP)
        home.open().close()
        yield Scene(home, client, f"{client} {way.__name__}", model, embedder)


@pytest.mark.parametrize(("way", "client"), sample_product(WAYS, CLIENTS))
def test_text_that_is_kept_out_is_in_no_place(scene, way):
    scene.begin()
    before = scene.random.randrange(1, len(OTHER_TURNS))
    for turn in OTHER_TURNS[:before]:
        scene.session.work(*turn)
    way(scene)
    for turn in OTHER_TURNS[before:]:
        scene.session.work(*turn)
    scene.session.end()
    scene.install()

    texts = {name: place.read(scene).casefold() for name, place in PLACES.items()}

    may_be_stored = way is rewind
    checked = [name for name, place in PLACES.items() if place.is_output or not may_be_stored]
    assert [name for name in checked if scene.word in texts[name]] == [], list_holders(scene.home, scene.word)
    # After a prompt that could not be read, only the user's own words are kept.
    keeping = (
        ["turns"] if way is give_password_before_a_long_paste else [name for name in PLACES if PLACES[name].has_others]
    )
    assert [(name, word) for name in keeping for word in OTHER_WORDS if word not in texts[name]] == []
    assert "numbat" in texts["hand-over"]
    assert "round the platypus totals" in texts["next session"]


def test_every_module_that_opens_a_session_has_a_place():
    root = Path(cortex.__file__).parent
    openers = set()
    for path in root.rglob("*.py"):
        source = path.read_text(encoding="utf-8")
        if "cortex.sessions.opening" not in source and not re.search(r"cortex\.sessions import .*\bopening", source):
            continue
        calls = (ast.unparse(node.func) for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call))
        if any(call.rpartition(".")[2] in {"open_session", "open_recent"} for call in calls):
            openers.add(".".join(path.relative_to(root).with_suffix("").parts))

    assert openers == {module for place in PLACES.values() for module in place.modules}
