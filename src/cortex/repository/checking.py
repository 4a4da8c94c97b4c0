"""Decides which names in a fact are gone from its project's repository. Hooks import this module."""

import posixpath
from collections.abc import Iterable, Iterator
from pathlib import Path

from cortex.base import times
from cortex.memory.anchors import gone
from cortex.memory.model import Fact
from cortex.repository import may_have_mentions, removals
from cortex.repository.mentions import Mention, find_mentions, reports_removal
from cortex.repository.removals import NameHistory, Removals
from cortex.settings import Settings, known_folders
from cortex.settings.project_detection import USER, Checkout


class Clone:
    """A project's repository on this machine, with its cached removals."""

    def __init__(self, settings: Settings, root: Path, git_dir: Path) -> None:
        self.root = root
        self.git_dir = git_dir
        self.cache = removals.locate_cache(settings, git_dir)
        self.removals = removals.read_removals(self.cache)

    def check_facts(self, facts: Iterable[Fact]) -> tuple[dict[str, list[str]], set[str]]:
        """Return the gone names by fact id, and the documents that git must date before the result is complete."""
        table = self.removals
        names: dict[str, list[str]] = {}
        undated: set[str] = set()
        for fact in facts:
            document = find_document(fact)
            key = removals.hash_document(document)
            text = fact.content.replace(f"{self.root.as_posix()}/", "./")
            for mention, matches in find_removed(table, text, document):
                is_evident = _was_written_during(fact, matches)
                if is_evident or mention.name in table.documents.get(key, ()):
                    names.setdefault(fact.id, []).append(mention.text)
                if document and not is_evident and key not in table.dated:
                    undated.add(document)
            if unconfirmed := gone.drop_kept(fact, names.pop(fact.id, [])):
                names[fact.id] = unconfirmed
        return names, undated


def find_removed(table: Removals, text: str, document: str) -> Iterator[tuple[Mention, list[NameHistory]]]:
    """Yield the mentions in a text of which every possible meaning is gone, with those meanings."""
    if not table.table:
        return
    for mention in find_mentions(text):
        matches = table.list_matches(mention, posixpath.dirname(document), text)
        if matches and all(match.is_gone for match in matches) and not reports_removal(mention):
            yield mention, matches


def is_checkable(fact: Fact) -> bool:
    """Check whether a fact may name something in a repository. Episodes and dialogues describe the past."""
    if fact.project == USER or fact.type == "episode" or fact.retired_at is not None:
        return False
    if fact.valid_until is not None and fact.valid_until <= times.now():
        return False
    is_turn = fact.thread is not None and "#" not in (fact.key or "")
    return not is_turn and may_have_mentions(fact.content)


def find_document(fact: Fact) -> str:
    """Return the path in the repository of the file that a fact was read from, or ""."""
    source = fact.source or ""
    path = source.rpartition("#")[0]
    if source.startswith(".cortex/team/"):
        path = source.replace("%23", "#")
    elif not (fact.key or "").startswith(f"{path}#"):
        return ""
    is_inside = {"", "..", "~"}.isdisjoint(path.split("/")) and ":" not in path and "\\" not in path
    return path if is_inside and path.isprintable() else ""


def find_clone(settings: Settings, project: str, folder: Path | None, own_project: str) -> Clone | None:
    """Find a project's repository for a caller in `folder`, whose default project is `own_project`."""
    for checkout in _list_checkouts(settings, project, folder, own_project):
        if checkout.git_dir is not None:
            return Clone(settings, checkout.root, checkout.git_dir)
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


def _was_written_during(fact: Fact, matches: list[NameHistory]) -> bool:
    first, last = sorted(times.to_micros(time) / 1e6 for time in (fact.valid_from, fact.recorded_at))
    # A revised fact may have got its text at any time in between.
    periods = [(first, last)] if fact.revision > 1 else [(first, first), (last, last)]
    return any(match.existed_during(*period) for match in matches for period in periods)
