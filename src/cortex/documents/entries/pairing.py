"""Pairs the entries of a file with their earlier versions. Each kind of file supplies its clues, the surest first."""

import itertools
from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Iterable

# The number of earlier entries that one clue may lead to, so that a rewritten file takes linear time.
CANDIDATES_MAX = 50


class Pairing[New: Hashable, Old: Hashable]:
    """Gives each new entry at most one of the old ones. `new` and `old` hold those that are still unpaired."""

    def __init__(self, new: Iterable[New], old: Iterable[Old]) -> None:
        self.new = dict.fromkeys(new)
        self.old = dict.fromkeys(old)
        self.pairs: dict[New, Old] = {}

    def match(
        self,
        list_new_clues: Callable[[New], Iterable[Hashable]],
        list_old_clues: Callable[[Old], Iterable[Hashable]],
        fits: Callable[[New, Old], bool] | None = None,
    ) -> None:
        """Pair each entry with the first old one that shares a clue and `fits`. An empty clue leads nowhere."""
        index: dict[Hashable, deque[Old]] = defaultdict(deque)
        for old in self.old if self.new else ():
            for clue in filter(None, list_old_clues(old)):
                index[clue].append(old)
        for new in list(self.new) if index else ():
            for waiting in filter(None, map(index.get, list_new_clues(new))):
                while waiting and waiting[0] not in self.old:
                    waiting.popleft()
                candidates = (old for old in itertools.islice(waiting, CANDIDATES_MAX) if old in self.old)
                if (found := next((old for old in candidates if fits is None or fits(new, old)), None)) is not None:
                    waiting.remove(found)
                    self.add(new, found)
                    break

    def add(self, new: New, old: Old) -> None:
        self.pairs[new] = old
        del self.new[new]
        del self.old[old]
