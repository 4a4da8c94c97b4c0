"""A process that writes and searches, and fails if a search misses a fact.

Each process appends its acknowledged writes and embeddings to its own progress file. Before each search it reads the
other process's file to learn which facts it must find.
"""

import random
from pathlib import Path

from cortex.base import times
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.write import ForgetFact, ReviseFact
from cortex.memory.ops.search.search import SearchFacts
from embedders import contents, embed
from memory_harness import Clock, Memory

RECENT = 6
# Enough for a vector's sign bits to distinguish a few thousand texts. With 64, one in several hundred is missed.
DIMENSION = 256


class _RealClock(Clock):
    """A clock that returns the real time."""

    def __call__(self) -> str:
        return times.now()


class ProgressReader:
    """A reader of one process's progress file: the words that it has stored, embedded and removed."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.stored: list[str] = []
        self.embedded: list[str] = []
        self.removed: list[str] = []
        self._offset = 0

    def catch_up(self) -> None:
        """Read the complete lines that were appended since the last call."""
        complete, _, _ = self.path.read_text()[self._offset :].rpartition("\n")
        self._offset += len(complete) + bool(complete)
        for line in filter(None, complete.split("\n")):
            event, _, word = line.partition(" ")
            if event == "gone":
                self.removed.append(word)
                self.stored = [one for one in self.stored if one != word]
                self.embedded = [one for one in self.embedded if one != word]
            else:
                (self.stored if event == "stored" else self.embedded).append(word)


class SearchWorkload:
    """One process's workload of writes and searches."""

    def __init__(self, memory: Memory, folder: Path, name: str, other: str) -> None:
        self.memory = memory
        self.name = name
        self.log = (folder / name).open("a", buffering=1)
        self.readers = [ProgressReader(folder / other), ProgressReader(folder / name)]
        self.rng = random.Random(name)
        self.ids_by_word: dict[str, str] = {}
        self.searches = 0

    def write(self, number: int) -> None:
        """Store a unique word. Sometimes also revise, forget or embed facts."""
        word = f"{self.name}{number}"
        self.ids_by_word[word] = self.memory.store(f"{word} was written by {self.name}").id
        self.report("stored", word)
        if self.rng.random() < 0.3:
            old = self.rng.choice(list(self.ids_by_word))
            new = f"{self.name}{number}revised"
            self.report("gone", old)  # report it first, because a search may start in between
            self.ids_by_word[new] = self.ids_by_word.pop(old)
            self.memory.call(ReviseFact(id=self.ids_by_word[new], content=f"{new} was written by {self.name}"))
            self.report("stored", new)
        if self.rng.random() < 0.1 and len(self.ids_by_word) > 5:
            old = self.rng.choice(list(self.ids_by_word))
            self.report("gone", old)
            self.memory.call(ForgetFact(id=self.ids_by_word.pop(old)))
        if self.rng.random() < 0.3:
            current_words = list(self.ids_by_word)
            embed(self.memory)
            for word in current_words[-3 * RECENT :]:
                self.report("embedded", word)

    def report(self, event: str, word: str) -> None:
        """Append an event to this process's progress file."""
        self.log.write(f"{event} {word}\n")

    def search(self) -> None:
        """Search for the most recently reported words in full-text, semantic and hybrid mode."""
        for progress in self.readers:
            progress.catch_up()
            for word in progress.stored[-RECENT:]:
                self.check_search(progress, "text", word)
            for word in progress.embedded[-RECENT:]:
                self.check_search(progress, "semantic", word)
            for word in progress.stored[-2:]:
                self.check_search(progress, "hybrid", word)

    def check_search(self, progress: ProgressReader, mode: str, word: str) -> None:
        """Check that a search finds the word, unless it was just removed. It must rank first except in hybrid mode."""
        texts = contents(self.memory.call(SearchFacts(query=word, mode=mode)))  # type: ignore[arg-type]
        self.searches += 1
        words = [content.split()[0] for content in texts]
        if word not in (words if mode == "hybrid" else words[:1]):
            progress.catch_up()
            assert word in progress.removed, f"{self.name} did not find {word} ({mode}): {texts[:3]}"


def write_and_search(folder: Path, name: str, other: str, rounds: int) -> None:
    """Write and search for `rounds` rounds, then print the number of searches."""
    embedder = WordEmbedder(DIMENSION)
    with Memory(folder / "memory.db", folder / "home", _RealClock(times.now()), embedder=embedder) as memory:
        workload = SearchWorkload(memory, folder, name, other)
        for number in range(rounds):
            workload.write(number)
            workload.search()
        workload.log.close()
        print(workload.searches)
