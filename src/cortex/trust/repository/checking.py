"""Decides which names in a fact are gone from its project's repository. Hooks import this module."""

import posixpath
from collections.abc import Iterable, Iterator
from pathlib import Path

from cortex.base import times
from cortex.memory.anchors import gone
from cortex.memory.model import Fact
from cortex.settings import Settings, known_folders
from cortex.settings.project_detection import Checkout
from cortex.trust.repository import removals
from cortex.trust.repository.mentions import NameMention, find_mentions
from cortex.trust.repository.removals import NameHistory, Removals

_REMEMBERED_MAX = 50_000


class Clone:
    """A project's repository on this machine, with its cached removals."""

    def __init__(self, settings: Settings, checkout: Checkout, git_dir: Path) -> None:
        self.root = checkout.root
        # If a setting names another project, the names of imported documents begin with the repository's own.
        self._document_prefix = f"{checkout.project}:"
        self.git_dir = git_dir
        self.cache = removals.locate_cache(settings, git_dir)
        self.removals = removals.read_removals(self.cache)
        # The gone names by `_hash_fact`, for a process that shows the same facts again.
        self._results: dict[int, list[str]] = {}

    def find_document(self, fact: Fact) -> str:
        """Return the path in the repository of the file that a fact was read from, or ""."""
        source = (fact.source or "").removeprefix(self._document_prefix)
        path = source.rpartition("#")[0] or source.rstrip("0123456789").removesuffix(":")
        is_inside = {"", "..", "~"}.isdisjoint(path.split("/")) and ":" not in path and "\\" not in path
        return path if is_inside and "." in path and path.isprintable() else ""

    def has_checked(self, fact: Fact) -> bool:
        return _hash_fact(self.removals, fact) in self._results

    def check_facts(self, facts: Iterable[Fact]) -> tuple[dict[str, list[str]], set[str]]:
        """Return the gone names by fact id, and the documents that git must date before the result is complete."""
        table = self.removals
        by_fact = {}
        undated = set()
        if len(self._results) > _REMEMBERED_MAX:
            self._results.clear()
        for fact in facts:
            key = _hash_fact(table, fact)
            if (names := self._results.get(key)) is None:
                names, is_final = self._check_fact(table, fact)
                if is_final:
                    self._results[key] = names
                else:
                    undated.add(self.find_document(fact))
            if names and (unconfirmed := gone.drop_kept(fact, names)):
                by_fact[fact.id] = unconfirmed
        return by_fact, undated

    def find_removed(self, fact: Fact) -> Iterator[tuple[NameMention, list[NameHistory]]]:
        return find_removed(self.removals, self._make_relative(fact.content), self.find_document(fact))

    def _make_relative(self, text: str) -> str:
        return text.replace(f"{self.root.as_posix()}/", "./")

    def _check_fact(self, table: Removals, fact: Fact) -> tuple[list[str], bool]:
        """Return a fact's gone names, and False if they depend on a document that is not dated yet."""
        document = self.find_document(fact)
        key = removals.hash_document(document)
        removed = list(find_removed(table, self._make_relative(fact.content), document))
        periods = _list_writing_times(fact, is_tracked=key in table.documents)
        names = []
        for mention, matches in removed:
            has_existed = any(match.existed_during(*period) for match in matches for period in periods)
            if has_existed or mention.name in table.documents.get(key, ()):
                names.append(mention.text)
        return names, not (removed and document) or key in table.dated


def find_removed(table: Removals, text: str, document: str) -> Iterator[tuple[NameMention, list[NameHistory]]]:
    """Yield the mentions in a text of which every possible meaning is gone, with those meanings."""
    if not table.table:
        return
    for mention in find_mentions(text, table.clues):
        matches = table.list_matches(mention, posixpath.dirname(document), text)
        if matches and all(match.is_gone for match in matches):
            yield mention, matches


def find_clone(settings: Settings, project: str, folder: Path | None, own_project: str) -> Clone | None:
    """Find a project's repository for a caller in `folder`, whose default project is `own_project`."""
    for checkout in _list_checkouts(settings, project, folder, own_project):
        if checkout.git_dir is not None:
            return Clone(settings, checkout, checkout.git_dir)
    return None


def _list_checkouts(settings: Settings, project: str, folder: Path | None, own_project: str) -> Iterator[Checkout]:
    here = known_folders.find_checkout(folder) if folder else None
    if here and here.project == project:
        yield here
    for entry in reversed(known_folders.list_folders(settings)):
        if entry.project == project and (known := known_folders.find_checkout(entry.path)) and known.project == project:
            yield known
    if here and project == own_project:  # a setting names the folder's project
        yield here


def _hash_fact(table: Removals, fact: Fact) -> int:
    return hash((table.table, *table.tips, fact.id, fact.recorded_at, fact.content))


def _list_writing_times(fact: Fact, *, is_tracked: bool) -> list[tuple[float, float]]:
    """Return the periods in which a fact may have got its text. For a tracked document, git knows the earlier ones."""
    valid = times.to_micros(fact.valid_from) / 1e6
    recorded = times.to_micros(fact.recorded_at) / 1e6
    if fact.revision == 1:
        return [(valid, valid), (recorded, recorded)]
    if is_tracked and "#" in (fact.key or ""):
        return [(recorded, recorded)]
    return [(min(valid, recorded), recorded)]
