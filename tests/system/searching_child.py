"""A process that writes and searches, and fails if a search misses a fact.

Each process appends its acknowledged writes and embeddings to its own progress file. Before each search it reads the
other process's file to learn which facts it must find.
"""

import random
from pathlib import Path

from cortex.base import times
from cortex.ops.facts.write import ForgetFact, ReviseFact
from cortex.ops.search.search import SearchFacts
from cortex.retrieval.embed.stub import WordEmbedder
from embedders import contents, embed
from opened import Clock, Memory

RECENT = 6
# Enough for a vector's sign bits to distinguish a few thousand texts. With 64, one in several hundred is missed.
DIMENSION = 256


class _Running(Clock):
    """A clock that returns the real time."""

    def __call__(self) -> str:
        return times.now()


class Told:
    """A reader of one process's progress file: the words that it has stored, embedded and removed."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.stored: list[str] = []
        self.embedded: list[str] = []
        self.gone: list[str] = []
        self._read = 0

    def catch_up(self) -> None:
        """Read the complete lines that were appended since the last call."""
        whole, _, _ = self.path.read_text()[self._read :].rpartition("\n")
        self._read += len(whole) + bool(whole)
        for line in filter(None, whole.split("\n")):
            what, _, word = line.partition(" ")
            if what == "gone":
                self.gone.append(word)
                self.stored = [one for one in self.stored if one != word]
                self.embedded = [one for one in self.embedded if one != word]
            else:
                (self.stored if what == "stored" else self.embedded).append(word)


class Searching:
    """One process's workload of writes and searches."""

    def __init__(self, memory: Memory, folder: Path, name: str, other: str) -> None:
        self.memory, self.name = memory, name
        self.log = (folder / name).open("a", buffering=1)
        self.others = [Told(folder / other), Told(folder / name)]
        self.chance = random.Random(name)
        self.mine: dict[str, str] = {}
        self.searches = 0

    def write(self, number: int) -> None:
        """Store a unique word. Sometimes also revise, forget or embed facts."""
        word = f"{self.name}{number}"
        self.mine[word] = self.memory.store(f"{word} was written by {self.name}").id
        self.tell("stored", word)
        if self.chance.random() < 0.3:
            old, new = self.chance.choice(list(self.mine)), f"{self.name}{number}revised"
            self.tell("gone", old)  # report it first, because a search may start in between
            self.mine[new] = self.mine.pop(old)
            self.memory.call(ReviseFact(id=self.mine[new], content=f"{new} was written by {self.name}"))
            self.tell("stored", new)
        if self.chance.random() < 0.1 and len(self.mine) > 5:
            old = self.chance.choice(list(self.mine))
            self.tell("gone", old)
            self.memory.call(ForgetFact(id=self.mine.pop(old)))
        if self.chance.random() < 0.3:
            there = list(self.mine)
            embed(self.memory)
            for word in there[-3 * RECENT :]:
                self.tell("embedded", word)

    def tell(self, what: str, word: str) -> None:
        """Append an event to this process's progress file."""
        self.log.write(f"{what} {word}\n")

    def search(self) -> None:
        """Search for the most recently reported words in full-text, semantic and hybrid mode."""
        for told in self.others:
            told.catch_up()
            for word in told.stored[-RECENT:]:
                self.look(told, "text", word)
            for word in told.embedded[-RECENT:]:
                self.look(told, "semantic", word)
            for word in told.stored[-2:]:
                self.look(told, "hybrid", word)

    def look(self, told: Told, mode: str, word: str) -> None:
        """Check that a search finds the word, unless it was just removed. It must rank first except in hybrid mode."""
        found = contents(self.memory.call(SearchFacts(query=word, mode=mode)))  # type: ignore[arg-type]
        self.searches += 1
        words = [content.split()[0] for content in found]
        if word not in (words if mode == "hybrid" else words[:1]):
            told.catch_up()
            assert word in told.gone, f"{self.name} did not find {word} ({mode}): {found[:3]}"


def live(folder: Path, name: str, other: str, rounds: int) -> None:
    """Write and search for `rounds` rounds, then print the number of searches."""
    embedder = WordEmbedder(DIMENSION)
    with Memory(folder / "memory.db", folder / "home", _Running(times.now()), embedder=embedder) as memory:
        living = Searching(memory, folder, name, other)
        for number in range(rounds):
            living.write(number)
            living.search()
        living.log.close()
        print(living.searches)
