"""Marks the facts whose path or script is gone. A hook reads only the cache, and updates it in the background."""

import time
from contextlib import suppress
from pathlib import Path

from msgspec import structs

from cortex.errors import Unavailable
from cortex.integrations.hooks import save_queue
from cortex.memory.anchors import gone
from cortex.memory.prompts.hook_query import HookFacts
from cortex.repository import checking, is_checkable, removals
from cortex.settings import Settings, get_default_project

# An update may take this long. If it fails, hooks start no other until then.
UPDATE_SECONDS = 300
_PREPARING_SECONDS = 5
_DOCUMENTS_MAX = 50


def mark_facts(config: Settings, folder: Path, project: str, found: HookFacts) -> HookFacts:
    facts = [fact for fact in found.facts if fact.project == project and is_checkable(fact)]
    clone = checking.find_clone(config, project, folder, project) if facts else None
    if clone is None:
        return found
    names, undated = clone.check_facts(facts)
    if undated or not clone.removals.is_current():
        documents = undated or set(filter(None, map(checking.find_document, facts)))
        with suppress(OSError):  # a sandbox may forbid it, and the next search updates the cache too
            _start_update(clone, sorted(documents)[:_DOCUMENTS_MAX])
    return structs.replace(found, facts=[gone.mark_fact(fact, names.get(fact.id)) for fact in found.facts])


def _start_update(clone: checking.Clone, documents: list[str]) -> None:
    from cortex.integrations.hooks import background  # the default branch rarely moves

    marker = clone.cache.with_suffix(".updating")
    with suppress(FileNotFoundError):
        if 0 <= time.time() - marker.stat().st_mtime < UPDATE_SECONDS:
            return
    marker.parent.mkdir(mode=0o700, exist_ok=True)
    marker.touch(0o600)
    paths = str(clone.git_dir), str(clone.cache.absolute()), *(f"./{document}" for document in documents)
    background.start_command(marker.parent, "hook", "--waiting", save_queue.REPOSITORY, *paths)


def prepare_next_session(config: Settings, folder: Path) -> None:
    """Update a cache that is in use, so that the next briefing knows what this session's commits removed."""
    from cortex.repository.refresh import refresh_removals  # only the process that saves sessions calls this

    project = get_default_project(config, folder)
    clone = checking.find_clone(config, project, folder, project)
    if clone and clone.removals.stamps and not clone.removals.is_current():
        refresh_removals(clone.removals, clone.git_dir, clone.cache, (), _PREPARING_SECONDS)


def update_cache(git_dir: str, cache_path: str, *documents: str) -> None:
    """Run the update that a hook has started."""
    from cortex.repository.refresh import refresh_removals  # only this background process runs git

    cache = Path(cache_path)
    paths = [document.removeprefix("./") for document in documents]
    if problem := refresh_removals(removals.read_removals(cache), Path(git_dir), cache, paths, UPDATE_SECONDS).problem:
        raise Unavailable(f"facts were not checked against the repository: {problem}")
    cache.with_suffix(".updating").unlink(missing_ok=True)
