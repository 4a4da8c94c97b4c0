"""Repeated queries mixed with writes: the query cache's hit rate, and a check that no result is ever stale.

Each of 100 projects has 100 fact keys (slots), and each key has its own query. 5% of requests write to a key. Some
values become valid after they are stored, and some expire. Every result is checked against the values that the key
could have had between the request and the response.
"""

import random
import re
import time
from bisect import bisect, insort
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import accumulate, batched, islice

import msgspec

from cortex.app import App
from cortex.base import limits
from cortex.bench import corpus, figures
from cortex.bench.figures import Figure, Task
from cortex.bench.node import http_load, node_files, node_process
from cortex.bench.node.http_load import LoadReply, Talk
from cortex.bench.node.node_process import ServedNode
from cortex.memory.ops.facts.write import NewFact, StoreFacts

FINDINGS_MAX = 100

PROJECTS = 100
PROJECTS_QUICK = 5
QUESTIONS = 100

_CLIENTS = 16
_SECONDS = 20
_SECONDS_QUICK = 0.5
_WRITES = 0.05
# The fractions of written values that start in the future or expire, and the range of those delays in µs.
_LATER = 0.2
_ENDING = 0.2
_SOON = (20_000, 1_000_000)
_NEVER = 1 << 62
_NAME = "slots"


@dataclass
class SlotState:
    """A value of a fact key, or None for no value. It takes effect between `earliest` and `surely`, in µs."""

    value: int | None
    earliest: int
    surely: int


@dataclass
class Slot:
    """One fact key and all the values that it has had, as recorded by its only writer."""

    project: str
    word: str
    text: str
    states: list[SlotState] = field(default_factory=list)

    def find_possible_values(self, start: int, end: int) -> set[int | None]:
        """Return the values that a query sent at `start` and completed at `end` may return."""
        values: set[int | None] = set()
        for number, state in enumerate(self.states):
            replaced_at = self.states[number + 1].surely if number + 1 < len(self.states) else _NEVER
            if state.earliest <= end and replaced_at > start:
                values.add(state.value)
        return values

    def parse_values(self, body: bytes) -> set[int | None]:
        matches = re.findall(rf"{self.word} is at (\d+)".encode(), body)
        return {int(value) for value in matches} or {None}

    def format_fact(self, value: int) -> str:
        return f"{self.text} {self.word} is at {value}."


@dataclass
class Checker:
    """A load generator that queries and writes, and checks every result."""

    served: ServedNode
    slots: list[Slot]
    source: random.Random
    answers: int = 0
    writes: int = 0
    # A description of each wrong result.
    stale: list[str] = field(default_factory=list)
    # The number of hits that a cache with per-project invalidation would get. It counts repeated queries whose project
    # has not changed in between.
    repeated: int = 0
    _weights: list[float] = field(default_factory=list)
    _asked: dict[str, int] = field(default_factory=dict)
    # The sorted times, in µs, of each project's past and scheduled changes.
    _changes: defaultdict[str, list[int]] = field(default_factory=lambda: defaultdict(list))

    def run_client(self) -> Talk:
        """Act as one client: mostly Zipf-distributed queries, with occasional writes to a random key."""
        self._weights = self._weights or list(accumulate(1 / place for place in range(1, len(self.slots) + 1)))
        while True:
            if self.source.random() < _WRITES:
                yield from self._write(self.source.choice(self.slots))
            else:
                (slot,) = self.source.choices(self.slots, cum_weights=self._weights)
                yield from self._ask(slot)

    def warm_up(self, slots: Iterator[Slot]) -> Talk:
        """Act as a warm-up client. Together, these clients query each key once."""
        for slot in slots:
            yield from self._ask(slot)

    def _ask(self, slot: Slot) -> Talk:
        start = _read_clock_us()
        changes = bisect(self._changes[slot.project], start)
        self.repeated += self._asked.get(slot.word) == changes
        self._asked[slot.word] = changes
        reply = yield _build_query(self.served, slot)
        self._compare(slot, start, _read_clock_us(), reply)

    def _compare(self, slot: Slot, start: int, end: int, reply: LoadReply) -> None:
        self.answers += 1
        values = slot.parse_values(reply.body)
        possible = slot.find_possible_values(start, end)
        if (reply.status != 200 or not values <= possible or len(values) > 1) and len(self.stale) < FINDINGS_MAX:
            self.stale.append(
                f"{slot.word} in {slot.project}: status {reply.status}, got {values}, expected one of {possible}"
            )

    def _write(self, slot: Slot) -> Talk:
        """Store a key's next value, unless a change to it is still pending."""
        if slot.states[-1].surely > _read_clock_us():
            return
        value = 1 + max(state.value or 0 for state in slot.states)
        fact: dict[str, object] = {"content": slot.format_fact(value), "project": slot.project, "key": slot.word}
        drawn = self.source.random()
        begins = _read_clock_us()
        ends = _NEVER
        if drawn < _LATER:
            begins += self.source.randint(*_SOON)
            fact["valid_from"] = _format_time(begins)
        elif drawn < _LATER + _ENDING:
            ends = begins + self.source.randint(*_SOON)
            fact["valid_until"] = _format_time(ends)
        state = SlotState(value, begins, _NEVER)
        slot.states.append(state)
        if ends != _NEVER:
            slot.states.append(SlotState(None, ends, _NEVER))
        reply = yield self.served.encode_request("POST", "/v1/facts", msgspec.json.encode(fact))
        if reply.status == 400 and b"is not after valid_from" in reply.body and ends <= _read_clock_us():
            # The value expired while the request waited, so the server was right to refuse it.
            del slot.states[-2:]
            return
        self.writes += 1
        if reply.status >= 400:
            self.stale.append(f"a write failed with status {reply.status}: {reply.body[:200]!r}")
        state.surely = max(begins, _read_clock_us())
        insort(self._changes[slot.project], state.surely)
        if ends != _NEVER:
            slot.states[-1].surely = max(ends, _read_clock_us())
            insort(self._changes[slot.project], slot.states[-1].surely)


def probe(task: Task) -> list[Figure]:
    projects = PROJECTS_QUICK if task.quick else PROJECTS
    path = task.path / f"{_NAME}.db"
    slots = list(_generate_slots(projects))
    node_files.make_file(path, lambda app: _fill(app, slots))
    seconds = _SECONDS_QUICK if task.quick else _SECONDS
    with node_process.run_server(path) as served:
        # seeded for repeatable runs
        checker = Checker(served, slots, random.Random("cortex benchmark: fresh"))  # noqa: S311
        # Query everything once first, to model a server that has been running for a while.
        unasked = iter(slots)
        http_load.drive(served.port, [checker.warm_up(unasked) for _ in range(_CLIENTS)], task.seconds)
        warm_up_count = checker.answers
        checker.repeated = 0
        lookups = node_process.read_cache_lookups(served)
        http_load.drive(served.port, [checker.run_client() for _ in range(_CLIENTS)], seconds)
        hit_percent = 100 * node_process.measure_hit_share(served, since=lookups)
    per_project_percent = 100 * checker.repeated / max(1, checker.answers - warm_up_count)
    about = f"{projects * QUESTIONS:,} questions in {projects} projects, {_WRITES:.0%} writes"
    wrong = "; ".join(checker.stale[:3])
    return [
        figures.make_figure(f"{about}: kept answers", "%", [hit_percent], figures.at_least(80)),
        figures.make_figure(f"{about}: kept if a write ended all of its project", "%", [per_project_percent]),
        figures.make_figure(f"{about}: answers compared", "", [checker.answers]),
        figures.make_figure(f"{about}: writes among them", "", [checker.writes]),
        figures.make_figure(f"{about}: wrong answers", "", [len(checker.stale)], figures.at_most(0), wrong),
    ]


def _generate_slots(projects: int) -> Iterator[Slot]:
    """Yield all fact keys, most queried first, spread evenly over the projects."""
    texts = corpus.generate_facts(projects * QUESTIONS, label="slots")
    words = islice(_generate_unique_words(), projects * QUESTIONS)
    for number, (text, word) in enumerate(zip(texts, words, strict=True)):
        yield Slot(f"shared-{number % projects}", word, text.content, [SlotState(0, 0, 0)])


def _generate_unique_words() -> Iterator[str]:
    for number in range(limits.BENCH_FACTS_MAX):
        yield "zq" + "".join(chr(ord("a") + int(digit)) for digit in f"{number:07}")


async def _fill(app: App, slots: list[Slot]) -> None:
    for batch in batched(slots, limits.BATCH_FACTS_MAX):
        facts = [NewFact(content=slot.format_fact(0), project=slot.project, key=slot.word) for slot in batch]
        await app.call(StoreFacts(facts=facts))


def _build_query(served: ServedNode, slot: Slot) -> bytes:
    first_words = " ".join(slot.text.split()[:2])
    body = {"query": f"{first_words} {slot.word}", "project": slot.project}
    return served.encode_request("POST", "/v1/search", msgspec.json.encode(body))


def _read_clock_us() -> int:
    return time.time_ns() // 1_000


def _format_time(at: int) -> str:
    return datetime.fromtimestamp(at // 1_000_000, UTC).replace(microsecond=at % 1_000_000).isoformat()
