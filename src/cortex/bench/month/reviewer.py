"""A simulated user who reviews the month in `cortex review` and knows the story's labels."""

from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

import msgspec

from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.bench.month.processes import SimulatedUser
from cortex.bench.month.story import Story, StoryStore, has_marker
from cortex.cli.review import page
from cortex.cli.review.session import DIGITS, ReviewSession
from cortex.cli.terminal import Screen
from cortex.errors import Unavailable
from cortex.memory.model import Fact
from cortex.memory.ops.review.model import DecideReview, ListReview, ReviewItem, ReviewOutcome, ReviewQueue
from cortex.ops.operation import Request

# The terminal size determines how many items are on a page, and so how many a bulk action affects.
TERMINAL_COLUMNS = 100
TERMINAL_LINES = 40
KEYSTROKES_MAX = 2_000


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
            self._call, ListReview(), lambda _: None, lambda items: page.count_fitting(items, screen, TERMINAL_LINES)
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
