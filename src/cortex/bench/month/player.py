"""The probes that replay a story with one kind of agent and then ask its questions. They run in a worker process."""

import re
import shlex
import sys
import time
from collections import Counter
from collections.abc import Collection, Mapping
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import apsw
import msgspec

from cortex import settings
from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.base.system.git_runner import run_git
from cortex.bench.figures import Figure, Task
from cortex.bench.month import processes, story
from cortex.bench.month.client import SimulatedClient, extract_pointers
from cortex.bench.month.processes import SimulatedUser
from cortex.bench.month.story import LAST_DAY, HookTexts, PlayRecord, Story, StoryStore, StoryTurn, has_marker
from cortex.cli.review import sitting
from cortex.cli.review.session import DIGITS, ReviewSession
from cortex.cli.terminal import Screen
from cortex.errors import Unavailable
from cortex.hooks import error_log
from cortex.memory.embed import choose
from cortex.memory.model import Fact
from cortex.memory.ops.review.model import DecideReview, ListReview, ReviewItem, ReviewOutcome, ReviewQueue
from cortex.ops.operation import Request

MONTH_EMBEDDING_SECONDS = 120

# A fixed Monday makes runs comparable. It is in the past because files keep their real modification times. With a
# future date, hooks would drop queued sessions as too old.
_FIRST_MORNING = datetime(2025, 9, 1, 9, tzinfo=UTC)
_WORKING_DAY = timedelta(hours=9)
_POLL_SECONDS = 0.005
_INSTALL = ("install", "--client", "claude-code", "--client", "codex", "--hooks", "--yes")
_FACT_ID = re.compile(r"\[([0-9a-f]{8})\b")

# The terminal size determines how many items are on a page, and so how many a bulk action affects.
TERMINAL_COLUMNS = 100
TERMINAL_LINES = 40
KEYSTROKES_MAX = 2_000


def play(task: Task) -> list[Figure]:
    """Play the `PlayOrder` in the subfolder `task.mode`, and write the record there."""
    folder = task.path / task.mode
    record = _Player(folder).play_month()
    (folder / story.PLAYED).write_bytes(msgspec.json.encode(record))
    return []


def ask(task: Task) -> list[Figure]:
    """Ask the questions in the subfolder `task.mode`, and write the hooks' output there."""
    folder = task.path / task.mode
    texts = _Player(folder).ask_questions()
    (folder / story.ASKED).write_bytes(msgspec.json.encode(texts))
    return []


def review(task: Task) -> list[Figure]:
    """Review the month in the subfolder `task.mode`, and write the item and keystroke counts there."""
    folder = task.path / task.mode
    (folder / story.REVIEWED).write_bytes(msgspec.json.encode(_Player(folder).review_month()))
    return []


class _Player:
    def __init__(self, folder: Path) -> None:
        order = story.read_order(folder)
        self._folder = folder
        self._story = order.story
        self._agent = order.agent
        # On macOS, system libraries may crash in a forked process.
        self._user = SimulatedUser(folder / "home", forks=order.may_fork and sys.platform == "linux")
        self._repository = folder / "work" / order.story.name
        self._settings = settings.load(environ=self._user.env, cwd=folder)
        self._has_embedder = choose.explain_unavailable(self._settings) is None
        self._labels: dict[str, StoryStore] = {}
        self._problems: list[str] = []
        self._replaced = self._edits = 0
        self._hook_errors = set(error_log.read_lines(self._settings.home))
        if self._user.forks:
            processes.preload_modules()

    def play_month(self) -> PlayRecord:
        self._user.home.mkdir()
        self._repository.mkdir(parents=True)
        self._user.set_clock(_FIRST_MORNING - timedelta(hours=1))
        self._run_git("init", "--initial-branch=main")
        self._run_git("commit", "--allow-empty", "-m", "Start the project")
        self._user.run(_INSTALL, self._repository, {})
        per_day = Counter(session.day for session in self._story.sessions)
        played: Counter[int] = Counter()
        for session in self._story.sessions:
            since_morning = _WORKING_DAY * played[session.day] / per_day[session.day]
            self._user.set_clock(_FIRST_MORNING + timedelta(days=session.day - 1) + since_morning)
            played[session.day] += 1
            client = SimulatedClient(self._user, session.client, self._repository)
            for turn in session.turns:
                self._play_turn(client, turn)
            client.end_session()
            self._problems += self._read_hook_errors()
        embedder = choose.get_embedder_name(self._settings) if self._has_embedder else None
        return PlayRecord(labels=self._labels, replaced=self._replaced, embedder=embedder, problems=self._problems)

    def ask_questions(self) -> list[HookTexts]:
        """Ask each question in a new session, using Codex for every third one.

        No session is saved, so that no question affects the next.
        """
        is_reviewed = (self._folder / story.REVIEWED).exists()
        self._user.set_clock(_FIRST_MORNING + timedelta(days=LAST_DAY, hours=2 * is_reviewed))
        texts = []
        for number, question in enumerate(self._story.questions, start=1):
            client = SimulatedClient(self._user, "claude-code" if number % 3 else "codex", self._repository)
            at_prompt = client.submit_prompt(question.prompt)
            pointed = _FACT_ID.findall(extract_pointers(at_prompt))
            opened = {fact_id: client.call_tool("cortex_show", {"id": fact_id})[0] for fact_id in pointed}
            client.stop_server()
            client.transcript.path.unlink()  # otherwise it would be announced as unfinished
            problems = self._read_hook_errors()
            texts.append(HookTexts(at_start=client.briefing, at_prompt=at_prompt, opened=opened, problems=problems))
        return texts

    def review_month(self) -> tuple[int, int]:
        self._user.set_clock(_FIRST_MORNING + timedelta(days=LAST_DAY, hours=1))
        played = msgspec.json.decode((self._folder / story.PLAYED).read_bytes(), type=PlayRecord)
        return SimulatedReviewer(self._user, self._repository, self._story, played.labels).review_month()

    def _play_turn(self, client: SimulatedClient, turn: StoryTurn) -> None:
        client.submit_prompt(turn.prompt)
        # Agents check the repository before they answer, even in a turn that changes nothing.
        client.transcript.add_command("git status --short", self._run_git("status", "--short"))
        for name in turn.files:
            client.transcript.add_edit(self._repository / name, self._edit_file(self._repository / name))
        if turn.commit:
            self._run_git("add", "-A")
            output = self._run_git("commit", "--allow-empty", "-m", turn.commit)
            client.transcript.add_command(f"git add -A && git commit -m {shlex.quote(turn.commit)}", output)
        for store in turn.stores:
            if self._agent == "noisy" or (self._agent == "tidy" and store.role in {"fact", "update"}):
                self._store(client, store)
        client.finish_turn(turn.answer)

    def _edit_file(self, path: Path) -> str:
        """Append a line to a file, and return the line."""
        self._edits += 1
        line = f"# Change {self._edits}"
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("a", encoding="utf-8") as file:
            file.write(f"{line}\n")
        return line

    def _store(self, client: SimulatedClient, store: StoryStore) -> None:
        reply = self._call_tool(client, "cortex_store", {"content": store.text, "type": store.type})
        if reply is None:
            return
        own_id, *named = _FACT_ID.findall(reply)
        self._labels.setdefault(own_id, store)
        corrected = [fact_id for fact_id in dict.fromkeys(named) if self._is_corrected(fact_id, store)]
        if self._agent != "tidy" or not corrected:
            return
        self._replaced += bool(self._call_tool(client, "cortex_revise", {"id": own_id, "replaces": corrected}))

    def _is_corrected(self, fact_id: str, update: StoryStore) -> bool:
        older = self._labels.get(fact_id)
        return older is not None and older.subject == update.subject and (older.version or 0) < (update.version or 0)

    def _call_tool(self, client: SimulatedClient, tool: str, arguments: dict[str, Any]) -> str | None:
        reply, succeeded = client.call_tool(tool, arguments)
        if not succeeded:
            self._problems.append(f"{tool} failed on {self._user.read_clock():%Y-%m-%d}: {reply}")
            return None
        if self._has_embedder and "nothing changed." not in reply.partition("[")[0]:
            self._wait_for_embedding()
        return reply

    def _wait_for_embedding(self) -> None:
        """Wait for the server's background embedding. In real use, it finishes before the next message."""
        deadline = time.monotonic() + MONTH_EMBEDDING_SECONDS
        # Close the database before the next fork, because a child must not inherit an open connection.
        with closing(apsw.Connection(str(self._settings.db), flags=apsw.SQLITE_OPEN_READONLY)) as db:
            db.set_busy_timeout(MONTH_EMBEDDING_SECONDS * 1_000)
            while db.execute("SELECT EXISTS (SELECT 1 FROM pending UNION ALL SELECT 1 FROM link_queue)").get:
                if time.monotonic() > deadline:
                    raise Unavailable(f"the MCP server did not embed a fact within {MONTH_EMBEDDING_SECONDS} s")
                time.sleep(_POLL_SECONDS)

    def _read_hook_errors(self) -> list[str]:
        """Return the new lines of the hooks' error log, the only place where hooks report failures."""
        lines = [line for line in error_log.read_lines(self._settings.home) if line not in self._hook_errors]
        self._hook_errors.update(lines)
        return [f"a hook failed: {line}" for line in lines]

    def _run_git(self, *arguments: str) -> str:
        identity = {"NAME": "Developer", "EMAIL": "developer@example.com", "DATE": f"{self._user.read_clock():%FT%T%z}"}
        env = {f"GIT_{role}_{name}": value for role in ("AUTHOR", "COMMITTER") for name, value in identity.items()}
        done = run_git(self._repository, *arguments, env=self._user.env | env)
        return done.stdout.decode(errors="replace")


class SimulatedReviewer:
    """A reviewer who judges each item by what is on screen, and uses the fewest keystrokes for each page."""

    def __init__(self, user: SimulatedUser, repository: Path, story: Story, labels: Mapping[str, StoryStore]) -> None:
        self._user = user
        self._repository = repository
        self._story = story
        self._labels = labels
        self._latest = story.find_latest_versions()
        self._kept: set[tuple[str | None, int | None]] = set()

    def review_month(self) -> tuple[int, int]:
        """Empty the queue, and return the number of items and of keystrokes, including the final `q`."""
        screen = Screen(TERMINAL_COLUMNS, color=False, now=times.parse(times.to_stored(self._user.read_clock())))
        session = ReviewSession(
            self._call, ListReview(), lambda _: None, lambda items: sitting.count_fitting(items, screen, TERMINAL_LINES)
        )
        session.load_page()
        keystrokes = 1
        while session.page:
            single = {action.key for item in session.page for action in item.actions if not action.in_bulk}
            for key in plan_keys([self._choose_key(item) for item in session.page], single):
                session.press(key)
                keystrokes += 1
            if session.failures or keystrokes > KEYSTROKES_MAX:
                raise Unavailable(f"the review failed: {'; '.join(session.failures) or 'the queue does not end'}")
        return session.decided, keystrokes

    def _call(self, request: Request[Any]) -> ReviewQueue | ReviewOutcome:
        if isinstance(request, DecideReview):
            return msgspec.json.decode(self._run(*request.items, "--decide", request.action), type=ReviewOutcome)
        assert isinstance(request, ListReview), "the reviewer never sends an undo"
        return msgspec.json.decode(
            self._run(f"--limit={request.limit}", f"--offset={request.offset}"), type=ReviewQueue
        )

    def _run(self, *arguments: str) -> str:
        return self._user.run(["review", "--json", *arguments], self._repository, {})

    def _choose_key(self, item: ReviewItem) -> str:
        facts = [shown.fact for shown in item.facts]
        if item.kind == "update":
            wanted = {"replace" if all(self._supersedes(facts[-1], old) for old in facts[:-1]) else "both"}
        elif item.kind == "duplicates":
            wanted = {"merge" if len(set(map(self._read_statement, facts))) == 1 else "keep"}
        elif item.kind == "changed" or self._is_worth_keeping(facts[0]):
            wanted = {"keep", "accept", "confirm", "true"}
        else:
            wanted = {"retract", "discard", "false"}
        return next(action.key for action in item.actions if action.name in wanted)

    def _read_statement(self, fact: Fact) -> tuple[str | None, int | None]:
        """Return a fact's subject and version from its label. For captured text, use the questions' marker strings."""
        if (label := self._labels.get(shorten_id(fact.id))) is not None:
            return label.subject, label.version
        for question in self._story.questions:
            if has_marker(fact.content, question.right):
                return question.subject, self._latest[question.subject]
            if has_marker(fact.content, question.outdated):
                return question.subject, 0
        return fact.id, None

    def _supersedes(self, newer: Fact, older: Fact) -> bool:
        subject, version = self._read_statement(newer)
        old_subject, old_version = self._read_statement(older)
        return subject is not None and subject == old_subject and (old_version or 0) <= (version or 0)

    def _is_worth_keeping(self, fact: Fact) -> bool:
        """Return False for status notes, junk, outdated versions, and rewordings of an already kept statement."""
        statement = subject, version = self._read_statement(fact)
        is_repeat = statement in self._kept
        self._kept.add(statement)
        return subject is not None and version == self._latest.get(subject) and not is_repeat


def plan_keys(wanted: list[str], single: Collection[str] = ()) -> list[str]:
    """Return the shortest key sequence for a page's decisions: the exceptions first, then the rest in bulk.

    The keys in `single` cannot be used in bulk.
    """

    def plan(bulk: str) -> list[str]:
        keys = []
        current = 0
        for position, key in enumerate(wanted):
            if key != bulk:
                keys += [key] if position == current else [DIGITS[position], key]
                current = position + 1
        return [*keys, bulk.upper()]

    return min([wanted, *(plan(key) for key in Counter(wanted) if key not in single)], key=len)
