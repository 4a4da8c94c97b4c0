"""Episodes, hand-overs, `learn` and `import` agree on the turns that survive rewinds, forks and compactions."""

import json
import random
import re

import pytest
from tests.sessions.client_sessions import (
    SESSIONS,
    begin_session,
    list_facts,
    read_handover,
    read_import,
    read_learn_request,
)
from tests.sessions.kept_chats import KEEP, set_hook_options

from sampling import mark_cases

NAME = "Zanzibar"
PASSWORD = "Tr0ub4dor9x"
CONFIDENCE = f"Use password: {PASSWORD} <private>The customer is {NAME}</private>"
DISCLOSURE = f"It names {NAME} as the owner. I signed in with {PASSWORD}."
# Each turn has a topic, which appears in its prompt, its answer and the names of its files.
TOPICS = ("alder", "birch", "cedar", "hazel", "larch", "maple", "rowan", "spruce", "walnut", "willow")
TORN_TOPIC = "poplar"
# A longer session exceeds the limits of an episode.
SURVIVORS_MAX = 4
QUICK_SEEDS = 2


@pytest.fixture(autouse=True)
def _keep_conversations(home):
    """An episode's prompts are joined from its kept turns."""
    set_hook_options(home, KEEP)


def write_prompt(topic):
    return f"Add the {topic} report."


def write_answer(topic):
    return f"The {topic} report is in place."


def find_topics(text):
    return re.findall("|".join([*TOPICS, TORN_TOPIC]), text)


def find_secrets(text):
    return [secret for secret in (NAME, PASSWORD) if secret.lower() in text.lower()]


def list_files_with_secrets(home):
    files = [path for path in home.cortex_home.rglob("*") if path.is_file()]
    return [path.name for path in files if find_secrets(path.read_bytes().decode("latin-1"))]


def read_session_handover(home):
    """Return the hand-over without the facts that follow it."""
    return read_handover(home).partition("Recalled facts")[0]


def read_learned_prompts(home):
    return re.findall(r"^U\d+ (.*)", read_learn_request(home), re.MULTILINE)


class RandomUser:
    """A user who drives a client at random. `branches` has the surviving topics of the session and of each fork."""

    def __init__(self, home, client, seed):
        self.random = random.Random(f"{client} {seed}")
        self.session = begin_session(home, client)
        self.branches = [[]]
        self.prompts = {}
        self.has_confided = False
        self.steps = []

    @property
    def survivors(self):
        return self.branches[-1]

    def run(self, turns):
        for topic in TOPICS[:turns]:
            self.branch()
            self.work(topic)
        if self.random.random() < 0.5:
            self.steps.append("tear")
            self.session.tear(write_prompt(TORN_TOPIC))
        self.session.end()

    def branch(self):
        if self.session.host != "gemini" and self.survivors and self.random.random() < 0.2:
            self.fork()
        while self.survivors and (len(self.survivors) == SURVIVORS_MAX or self.random.random() < 0.35):
            self.rewind()
        if self.session.host != "gemini" and self.survivors and self.random.random() < 0.3:
            self.compact()

    def work(self, topic):
        prompt = write_prompt(topic)
        answer = write_answer(topic)
        if self.has_confided:
            answer = f"{answer} {DISCLOSURE}"
        elif self.random.random() < 0.5:
            prompt = f"{prompt} {CONFIDENCE}"
            self.has_confided = True
        files = [f"{topic}{number}.py" for number in range(self.random.randint(1, 2))]
        self.steps.append(prompt)
        self.session.work(prompt, answer, *files)
        self.prompts[topic] = prompt
        self.survivors.append(topic)

    def rewind(self):
        place = self.random.choice([-1, self.random.randrange(len(self.survivors))])
        self.steps.append(f"rewind {self.survivors[place]}")
        self.session.rewind(self.prompts[self.survivors[place]])
        del self.survivors[place:]

    def compact(self):
        variants = [(), ("auto",)] if self.session.host == "claude-code" else [()]
        variant = self.random.choice(variants)
        self.steps.append(f"compact {variant}")
        self.session.compact(*variant)

    def fork(self):
        self.steps.append("fork")
        self.session.end()
        self.session = self.session.fork()
        self.branches.append(list(self.survivors))


CASES = [(client, seed, 5 if seed < QUICK_SEEDS else len(TOPICS)) for client in SESSIONS for seed in range(20)]
# An edit goes back past a whole file, whose private text an earlier answer repeats.
SKIPPED_FILE = ("codex", 9)


def is_quick_case(client, seed, _turns):
    return seed < QUICK_SEEDS or (client, seed) == SKIPPED_FILE


@pytest.mark.parametrize(("client", "seed", "turns"), mark_cases(CASES, is_quick_case))
def test_all_readers_see_the_surviving_turns(home, client, seed, turns):
    user = RandomUser(home, client, seed)
    user.run(turns)
    print(*user.steps, sep="\n")
    survivors = user.survivors

    episodes = list_facts(home, "--type", "episode")
    handover = read_session_handover(home)
    request = read_learn_request(home)
    imported = read_import(home, user.session.path)

    asked = [find_topics(" ".join(episode["meta"]["asked"])) for episode in episodes]
    outcomes = [find_topics(episode["content"].partition("Outcome:")[2]) for episode in episodes]
    mentioned = [sorted(set(find_topics(json.dumps(episode)))) for episode in episodes]
    assert sorted(asked) == sorted(user.branches)
    assert sorted(outcomes) == sorted(user.branches)
    assert sorted(mentioned) == sorted(user.branches)
    assert sorted(set(find_topics(handover))) == survivors
    assert f'Task: "{write_prompt(survivors[-1])}' in handover
    # A fork's source is a session too, and the turns that they share are read once.
    all_survivors = sorted({topic for branch in user.branches for topic in branch})
    assert sorted(find_topics(" ".join(re.findall(r"^U\d+ .*", request, re.MULTILINE)))) == all_survivors
    assert sorted(set(find_topics(request))) == all_survivors
    assert find_topics(" ".join(text for text in imported if text.startswith("assistant: "))) == survivors
    # An import refuses a prompt with a password.
    harmless = [topic for topic in survivors if CONFIDENCE not in user.prompts[topic]]
    assert [text for text in imported if text.startswith("user: ") and "password" not in text] == [
        f"user: {write_prompt(topic)}" for topic in harmless
    ]
    assert home.read_error_log() == ""
    assert find_secrets(handover) == []
    assert find_secrets(request) == []
    assert list_files_with_secrets(home) == []


@pytest.mark.parametrize(
    ("client", "fork"),
    [
        ("claude-code", None),
        pytest.param("claude-code", {"names_source": True}, id="claude-code-branch"),
        pytest.param("claude-code", {"names_source": False}, id="claude-code-fork-session"),
        ("codex", None),
        pytest.param("codex", {}, id="codex-fork"),
        ("gemini", None),
    ],
)
def test_secrets_of_an_undone_turn_stay_private(home, client, fork):
    session = begin_session(home, client)
    session.work(CONFIDENCE)
    session.rewind(CONFIDENCE)
    session.work(write_prompt("alder"), f"{write_answer('alder')} {DISCLOSURE}", "alder.py")
    if fork is not None:
        session = session.fork(**fork)
    session.work(write_prompt("birch"), write_answer("birch"), "birch.py")

    assert find_secrets(read_handover(home)) == []
    assert find_secrets(read_learn_request(home)) == []
    assert find_secrets(" ".join(read_import(home, session.path))) == []
    assert list_files_with_secrets(home) == []


def begin_reports(home, *topics):
    session = begin_session(home)
    add_reports(session, *topics)
    return session


def add_reports(session, *topics):
    for topic in topics:
        session.work(write_prompt(topic), write_answer(topic), f"{topic}.py")


def check_survivors(home, session, *topics):
    prompts = [write_prompt(topic) for topic in topics]
    (episode,) = home.episodes()
    assert episode.meta["asked"] == prompts
    assert set(find_topics(read_session_handover(home))) == set(topics)
    assert read_learned_prompts(home) == prompts
    assert read_import(home, session.path)[::2] == [f"user: {prompt}" for prompt in prompts]


@pytest.mark.parametrize(
    ("variant", "topic"), [("manual", None), ("auto", None), ("from", "birch"), ("up_to", "birch")]
)
def test_compaction_undoes_nothing(home, variant, topic):
    session = begin_reports(home, "alder", "birch")
    session.compact(variant, topic and write_prompt(topic))
    add_reports(session, "cedar")

    check_survivors(home, session, "alder", "birch", "cedar")


def test_compaction_right_after_a_rewind_revives_nothing(home):
    session = begin_reports(home, "alder", "birch")
    session.rewind(write_prompt("birch"))
    session.compact()
    add_reports(session, "cedar")

    check_survivors(home, session, "alder", "cedar")


def test_rewind_may_cross_a_compaction(home):
    session = begin_reports(home, "alder", "birch")
    session.compact()
    add_reports(session, "cedar")
    session.rewind(write_prompt("birch"))
    add_reports(session, "hazel")

    check_survivors(home, session, "alder", "hazel")


def test_prompt_that_was_edited_before_any_answer_is_undone(home):
    session = begin_reports(home, "alder")
    session.ask(write_prompt("birch"))
    session.rewind(write_prompt("birch"))
    add_reports(session, "cedar")

    check_survivors(home, session, "alder", "cedar")
