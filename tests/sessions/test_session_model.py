"""Random sequences of agent sessions and withdrawals. Nothing that was withdrawn returns, and nothing else is lost."""

import os
import random
import re
import time
from contextlib import chdir
from dataclasses import dataclass, field
from unittest import mock

import pytest
from test_conversation_privacy import read_history
from tests.cli.argv import drive
from tests.sessions import client_sessions
from tests.sessions.client_sessions import copy_to_codex
from tests.sessions.kept_chats import CLIENTS, KEEP, begin_chat, set_hook_options

from cortex.base import times
from cortex.errors import NotFound

DAY = 86_400
STEPS = 25
SOAK_OPERATIONS = 5_000
MARKER = re.compile(r"zq[a-z]{8}")


def pass_millisecond():
    """Let the clock move on. A transcript's times have only milliseconds, so they would tie with a command's."""
    time.sleep(0.002)


@dataclass(eq=False)
class Turn:
    """`opening` marks the first sentence, which may be a rule, and `closing` the rest of the turn."""

    opening: str
    closing: str
    prompt: str
    at: float
    is_rule: bool
    chat: Chat
    parent: Turn | None
    is_rewound: bool = False


@dataclass(eq=False)
class Chat:
    """The turns of one session, oldest first."""

    turns: list[Turn] = field(default_factory=list)
    has_copies: bool = False


@dataclass(eq=False)
class Window:
    session: object
    chat: Chat
    last: Turn | None = None
    # The turns that it can still go back to.
    undoable: list[Turn] = field(default_factory=list)


class SessionModel:
    def __init__(self, home, seed):
        self.home = home
        self.random = random.Random(seed)
        self.offset = 0
        self.windows = []
        self.turns = []
        self.withdrawn = set()
        self.backup = None
        self.steps = []

    def run(self, *words):
        with mock.patch.dict(os.environ, self.home.environ, clear=True), chdir(self.home.work):
            code, output, errors = drive(list(words))
        assert code == 0, errors
        return output.decode()

    def create_marker(self):
        return "zq" + "".join(self.random.choices("bcdfghjklm", k=8))

    def choose(self, candidates):
        """Prefer the latest ones, because most faults need several actions on one session."""
        return self.random.choice(list(candidates)[-4:] or [None])

    def choose_window(self, *hosts):
        return self.choose(window for window in self.windows if not hosts or window.session.host in hosts)

    def is_expired(self, turn):
        return time.time() - turn.at > 365 * DAY

    def list_visible(self):
        kept = (turn for turn in self.turns if turn.closing not in self.withdrawn and not turn.is_rewound)
        return [turn for turn in kept if not self.is_expired(turn)]

    def add_turn(self, window):
        opening, closing = self.create_marker(), self.create_marker()
        is_rule = self.random.random() < 0.4
        first = f"From now on, always name the ledger {opening}." if is_rule else f"Look at the module {opening} today."
        prompt = f"{first} Then update the page {closing} as well."
        turn = Turn(opening, closing, prompt, time.time(), is_rule, window.chat, window.last)
        window.session.work(prompt, f"The page {closing} is updated and reads well.", f"page{len(self.turns)}.py")
        window.last = turn
        window.undoable.append(turn)
        window.chat.turns.append(turn)
        self.turns.append(turn)
        if window.session.host == "claude-code":
            self.judge_branches(window.chat)
        return turn

    def judge_branches(self, chat):
        """A branch is rewound if it has a younger sibling, and has not grown since that began."""
        places = {turn: place for place, turn in enumerate(chat.turns)}
        grown = dict(places)
        for turn in reversed(chat.turns):
            if turn.parent in grown:
                grown[turn.parent] = max(grown[turn.parent], grown[turn])
        for turn in chat.turns:
            youngest = max(places[other] for other in chat.turns if other.parent is turn.parent)
            turn.is_rewound = youngest > grown[turn] or (turn.parent in places and turn.parent.is_rewound)

    def withdraw(self, *turns):
        self.withdrawn.update(marker for turn in turns for marker in (turn.opening, turn.closing))

    def find_kept(self, turn):
        return next(fact for fact in self.read_turns() if turn.closing in fact.content)

    def begin(self):
        self.windows.append(Window(begin_chat(self.home, self.random.choice(list(CLIENTS))), Chat()))
        return self.add_turn(self.windows[-1])

    def work(self):
        return (window := self.choose_window()) and self.add_turn(window)

    def end(self):
        if window := self.choose_window():
            window.session.end()
        return window

    def rewind(self):
        window = self.choose(one for one in self.windows if len(one.undoable) > 1 and not one.chat.has_copies)
        if window is None:
            return None
        turn = window.undoable.pop()
        window.session.rewind(turn.prompt)
        turn.is_rewound = True
        window.last = turn.parent
        return self.add_turn(window)

    def open_window(self):
        if first := self.choose_window("claude-code"):
            self.windows.append(Window(first.session.open_window(), first.chat, first.last))
        return first

    def compact(self):
        window = self.choose_window("claude-code", "codex", "gemini")
        if window is None:
            return None
        window.session.compact()
        window.undoable.clear()
        return self.add_turn(window)

    def fork(self):
        # What a rewind of the original does to a turn that lives on in a fork is a test of its own.
        alone = (one for one in self.windows if sum(other.chat is one.chat for other in self.windows) == 1)
        window = self.choose(one for one in alone if one.session.host in {"claude-code", "codex"})
        if window is None:
            return None
        window.chat.has_copies = True
        self.windows.append(Window(window.session.fork(), Chat()))
        return self.add_turn(self.windows[-1])

    def copy_to_codex(self):
        if window := self.choose_window("claude-code"):
            self.windows.append(Window(copy_to_codex(window.session), Chat()))
            self.add_turn(self.windows[-1])
        return window

    def pause(self):
        window = self.choose_window()
        if window is None:
            return None
        pass_millisecond()
        self.run("pause")
        os.utime(self.home.cortex_home / "hooks" / "paused", (time.time(), time.time()))
        pass_millisecond()
        self.withdraw(self.add_turn(window))
        self.run("resume")
        pass_millisecond()
        return self.add_turn(window)

    def work_with_hooks_off(self):
        session = begin_chat(self.home, self.random.choice(list(CLIENTS)), CORTEX_HOOKS="off")
        self.withdraw(self.add_turn(Window(session, Chat())))
        return session

    def forget_turn(self):
        if turn := self.choose(self.list_visible()):
            self.run("forget", self.find_kept(turn).id, "--yes")
            self.withdraw(turn)
        return turn

    def forget_rule(self):
        turn = self.choose(turn for turn in self.list_visible() if turn.is_rule and turn.opening not in self.withdrawn)
        if turn:
            (rule,) = (fact for fact in self.home.private_facts() if turn.opening in fact.content)
            self.run("forget", rule.id, "--yes")
            self.withdrawn.add(turn.opening)
        return turn

    def forget_phrase(self):
        if turn := self.choose(turn for turn in self.turns if turn.closing not in self.withdrawn):
            self.run("forget", "--containing", turn.closing, "--yes")
            self.withdrawn.add(turn.closing)
        return turn

    def forget_session(self):
        if turn := self.choose(self.list_visible()):
            self.run("forget", "--thread", self.find_kept(turn).thread, "--yes")
            self.withdraw(*turn.chat.turns)
            pass_millisecond()
        return turn

    def read_history(self):
        assert read_history(self.home).problems == []
        return True

    def let_time_pass(self):
        self.offset += self.random.choice([8, 200]) * DAY
        return self.begin()

    def jump_clock(self):
        """End a turn under a clock that is over a year ahead, then correct the clock and read the transcripts."""
        window = self.choose_window()
        if window is None:
            return None
        self.offset += 400 * DAY
        window.session.end()
        self.offset -= 400 * DAY
        # Only the turns that would have expired within a month may need that.
        is_near_expiry = any(time.time() - turn.at > 330 * DAY for turn in self.list_visible())
        return not is_near_expiry or self.read_history()

    def read_turns(self):
        with self.home.open() as memory:
            shown = []
            for fact_id in memory.forget_many(types=["cortex.turn"], all_projects=True).erased:
                try:
                    shown.append(memory.show(fact_id))
                except NotFound:  # a hidden turn, or the copy of one
                    continue
            return [fact for fact in shown if fact.type == "cortex.turn" and fact.valid_until > times.now()]

    def check(self):
        self.home.save()
        # Copilot CLI may have deleted a secret from a session that is resumed after a week.
        assert [line for line in self.home.read_error_log().splitlines() if "without its answers" not in line] == []
        files = (path for path in self.home.cortex_home.rglob("*") if path.is_file())
        stored = {marker for path in files for marker in MARKER.findall(path.read_bytes().decode("latin-1"))}
        assert stored & self.withdrawn == set(), "REVIVED"
        kept = [marker for fact in self.read_turns() for marker in dict.fromkeys(MARKER.findall(fact.content))]
        expected = [marker for turn in self.list_visible() for marker in (turn.opening, turn.closing)]
        assert sorted(kept) == sorted(set(expected) - self.withdrawn), "turns"
        rules = [marker for fact in self.home.private_facts() for marker in MARKER.findall(fact.content)]
        stated = {turn.opening for turn in self.turns if turn.is_rule and not turn.is_rewound}
        unsure = {turn.opening for turn in self.turns if turn.closing in self.withdrawn} - self.withdrawn
        assert set(rules) - unsure == stated - self.withdrawn - unsure, "rules"

    def check_requests(self):
        hidden = {marker for turn in self.turns if turn.is_rewound for marker in (turn.opening, turn.closing)}
        commands = ("learn --print --yes", "recall continue", "recall", "export --all-projects --history")
        for command in commands:
            assert set(MARKER.findall(self.run(*command.split()))) & (self.withdrawn | hidden) == set(), command


ACTIONS = {
    SessionModel.begin: 2,
    SessionModel.work: 8,
    SessionModel.end: 2,
    SessionModel.rewind: 3,
    SessionModel.open_window: 2,
    SessionModel.compact: 3,
    SessionModel.fork: 1,
    SessionModel.copy_to_codex: 1,
    SessionModel.pause: 1,
    SessionModel.work_with_hooks_off: 1,
    SessionModel.forget_turn: 2,
    SessionModel.forget_rule: 1,
    SessionModel.forget_phrase: 1,
    SessionModel.forget_session: 1,
    SessionModel.read_history: 2,
    SessionModel.let_time_pass: 1,
    SessionModel.jump_clock: 1,
}


@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=[pytest.mark.soak] * (seed > 1)) for seed in range(SOAK_OPERATIONS // STEPS)]
)
def test_nothing_withdrawn_returns_and_nothing_else_is_lost(home, seed, monkeypatch):
    """`SessionModel.check` compares the memory with the model after every step."""
    model = SessionModel(home, seed)
    read_clock = time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: read_clock() + model.offset * 10**9)
    monkeypatch.setattr(time, "time", lambda: time.time_ns() / 1e9)
    append_line = client_sessions.append_line

    def append_now(path, line):
        append_line(path, line)
        os.utime(path, (time.time(), time.time()))

    monkeypatch.setattr(client_sessions, "append_line", append_now)
    set_hook_options(home, KEEP)
    home.open().close()
    try:
        while len(model.steps) < STEPS:
            (action,) = model.random.choices(list(ACTIONS), list(ACTIONS.values()))
            model.steps.append(action.__name__)
            if action(model):
                model.check()
            else:
                model.steps.pop()
        model.read_history()
        model.check()
        model.check_requests()
    except AssertionError as error:
        error.add_note(f"seed {seed}: {' '.join(model.steps)}")
        raise
