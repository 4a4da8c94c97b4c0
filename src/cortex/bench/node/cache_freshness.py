"""Repeated questions among writes: how often a kept answer can be given, and that no answer is ever stale.

Each of 100 projects has 100 slots, each with a question about it, and 5 requests of 100 write to one. Some values of a
slot begin later than they are stored, some end by themselves. Every answer is held against what the slot can have been
from the moment the question was sent to the moment the answer was there.
"""

import random
import re
import time
from bisect import bisect, insort
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import accumulate, islice

import msgspec

from cortex.app import App
from cortex.base import limits
from cortex.bench import corpus, figures
from cortex.bench.figures import Figure
from cortex.bench.node import http_load, node_files, node_process
from cortex.bench.node.http_load import LoadReply, Talk
from cortex.bench.node.node_process import ServedNode
from cortex.bench.task import Task
from cortex.ops.facts.write import NewFact, StoreFacts

FINDINGS_MAX = 100

PROJECTS, PROJECTS_QUICK = 100, 5
QUESTIONS = 100

_CLIENTS = 16
_SECONDS, _SECONDS_QUICK = 20, 0.5
_WRITES = 0.05
# Of the writes, how many store a value that begins later, and how many one that ends by itself; within how many µs.
_LATER, _ENDING = 0.2, 0.2
_SOON = (20_000, 1_000_000)
_NEVER = 1 << 62
_NAME = "slots"
_LOOKUPS = re.compile(r'cortex_cache_lookups_total\{[^}]*result="(\w+)"[^}]*\} ([\d.e+]+)')


@dataclass
class SlotState:
    """What a slot holds from some moment on, in µs: not before `earliest`, and surely from `surely`. None: nothing."""

    value: int | None
    earliest: int
    surely: int


@dataclass
class Slot:
    """One slot with all that it has held, as its only writer knows it."""

    project: str
    word: str
    text: str
    states: list[SlotState] = field(default_factory=list)

    def possible(self, start: int, end: int) -> set[int | None]:
        """What a question that was asked at `start` and answered at `end` may have found."""
        found: set[int | None] = set()
        for number, state in enumerate(self.states):
            over = self.states[number + 1].surely if number + 1 < len(self.states) else _NEVER
            if state.earliest <= end and over > start:
                found.add(state.value)
        return found

    def values_in(self, body: bytes) -> set[int | None]:
        """What an answer says that it holds."""
        said = re.findall(rf"{self.word} is at (\d+)".encode(), body)
        return {int(value) for value in said} or {None}

    def content(self, value: int) -> str:
        """The fact that says that it holds `value`."""
        return f"{self.text} {self.word} is at {value}."


@dataclass
class Checker:
    """Asks and writes, and compares every answer."""

    served: ServedNode
    slots: list[Slot]
    source: random.Random
    answers: int = 0
    writes: int = 0
    # What was wrong, in words.
    stale: list[str] = field(default_factory=list)
    # How many answers a cache could keep that only knows when each project changed: those to a question that was asked
    # before, with nothing changed in its project since.
    repeated: int = 0
    _weights: list[float] = field(default_factory=list)
    _asked: dict[str, int] = field(default_factory=dict)
    # When each project changed or is to change, in µs and in order.
    _changes: defaultdict[str, list[int]] = field(default_factory=lambda: defaultdict(list))

    def talk(self) -> Talk:
        """A client: mostly questions by the law of Zipf, now and then a write to any slot."""
        self._weights = self._weights or list(accumulate(1 / place for place in range(1, len(self.slots) + 1)))
        while True:
            if self.source.random() < _WRITES:
                yield from self._write(self.source.choice(self.slots))
            else:
                (slot,) = self.source.choices(self.slots, cum_weights=self._weights)
                yield from self._ask(slot)

    def first(self, slots: Iterator[Slot]) -> Talk:
        """One of the clients that together ask about each of these slots once."""
        for slot in slots:
            yield from self._ask(slot)

    def _ask(self, slot: Slot) -> Talk:
        start = _now()
        changes = bisect(self._changes[slot.project], start)
        self.repeated += self._asked.get(slot.word) == changes
        self._asked[slot.word] = changes
        reply = yield _question(self.served, slot)
        self._compare(slot, start, _now(), reply)

    def _compare(self, slot: Slot, start: int, end: int, reply: LoadReply) -> None:
        self.answers += 1
        found, possible = slot.values_in(reply.body), slot.possible(start, end)
        if (reply.status != 200 or not found <= possible or len(found) > 1) and len(self.stale) < FINDINGS_MAX:
            self.stale.append(f"{slot.word} in {slot.project}: {reply.status}, {found}, where {possible} can be")

    def _write(self, slot: Slot) -> Talk:
        """Give a slot its next value, unless one is under way."""
        if slot.states[-1].surely > _now():
            return
        value = 1 + max(state.value or 0 for state in slot.states)
        fact: dict[str, object] = {"content": slot.content(value), "project": slot.project, "key": slot.word}
        drawn, begins, ends = self.source.random(), _now(), _NEVER
        if drawn < _LATER:
            begins += self.source.randint(*_SOON)
            fact["valid_from"] = _told(begins)
        elif drawn < _LATER + _ENDING:
            ends = begins + self.source.randint(*_SOON)
            fact["valid_until"] = _told(ends)
        state = SlotState(value, begins, _NEVER)
        slot.states.append(state)
        if ends != _NEVER:
            slot.states.append(SlotState(None, ends, _NEVER))
        reply = yield self.served.request("POST", "/v1/facts", msgspec.json.encode(fact))
        self.writes += 1
        if reply.status >= 400:
            self.stale.append(f"a write was answered {reply.status}: {reply.body[:200]!r}")
        state.surely = max(begins, _now())
        insort(self._changes[slot.project], state.surely)
        if ends != _NEVER:
            slot.states[-1].surely = max(ends, _now())
            insort(self._changes[slot.project], slot.states[-1].surely)


def probe(task: Task) -> list[Figure]:
    """The share of kept answers, and how many answers were wrong."""
    projects = PROJECTS_QUICK if task.quick else PROJECTS
    path = task.path / f"{_NAME}.db"
    slots = list(_slots(projects))
    node_files.make_file(path, lambda app: _fill(app, slots))
    seconds = _SECONDS_QUICK if task.quick else _SECONDS
    with node_process.serving(path) as served:
        checker = Checker(served, slots, random.Random("cortex benchmark: fresh"))  # noqa: S311 - repeatable, not secret
        # What nobody asked before cannot have been kept: that is over on a node that has run for a while.
        unasked = iter(slots)
        http_load.drive(served.port, [checker.first(unasked) for _ in range(_CLIENTS)], task.seconds)
        asked, checker.repeated, before = checker.answers, 0, _lookups(served)
        http_load.drive(served.port, [checker.talk() for _ in range(_CLIENTS)], seconds)
        after = _lookups(served)
    hits, misses = (after[result] - before[result] for result in ("hit", "miss"))
    kept, most = 100 * hits / max(1, hits + misses), 100 * checker.repeated / max(1, checker.answers - asked)
    about = f"{projects * QUESTIONS:,} questions in {projects} projects, {_WRITES:.0%} writes"
    wrong = "; ".join(checker.stale[:3])
    return [
        figures.measured(f"{about}: kept answers", "%", [kept], figures.at_least(80)),
        figures.measured(f"{about}: kept if a write ended all of its project", "%", [most]),
        figures.measured(f"{about}: answers compared", "", [checker.answers]),
        figures.measured(f"{about}: writes among them", "", [checker.writes]),
        figures.measured(f"{about}: wrong answers", "", [len(checker.stale)], figures.at_most(0), wrong),
    ]


def _slots(projects: int) -> Iterator[Slot]:
    """All slots, those asked for most first: every project has some of these."""
    texts = corpus.facts(projects * QUESTIONS, label="slots")
    words = islice(_unheard_words(), projects * QUESTIONS)
    for number, (text, word) in enumerate(zip(texts, words, strict=True)):
        yield Slot(f"shared-{number % projects}", word, text.content, [SlotState(0, 0, 0)])


def _unheard_words() -> Iterator[str]:
    """Words that nothing else holds."""
    for number in range(limits.BENCH_FACTS_MAX):
        yield "zq" + "".join(chr(ord("a") + int(digit)) for digit in f"{number:07}")


async def _fill(app: App, slots: list[Slot]) -> None:
    for first in range(0, len(slots), limits.BATCH_FACTS_MAX):
        batch = slots[first : first + limits.BATCH_FACTS_MAX]
        facts = [NewFact(content=slot.content(0), project=slot.project, key=slot.word) for slot in batch]
        await app.call(StoreFacts(facts=facts))


def _question(served: ServedNode, slot: Slot) -> bytes:
    telling = " ".join(slot.text.split()[:2])
    body = {"query": f"{telling} {slot.word}", "project": slot.project}
    return served.request("POST", "/v1/search", msgspec.json.encode(body))


def _lookups(served: ServedNode) -> dict[str, float]:
    """How often a kept answer was looked for, by what came of it, as the node's metrics say."""
    told = node_process.once(served, served.request("GET", "/metrics")).body.decode()
    found = {"hit": 0.0, "miss": 0.0}
    for result, count in _LOOKUPS.findall(told):
        found[result] = found.get(result, 0.0) + float(count)
    return found


def _now() -> int:
    return time.time_ns() // 1_000


def _told(at: int) -> str:
    return datetime.fromtimestamp(at // 1_000_000, UTC).replace(microsecond=at % 1_000_000).isoformat()
