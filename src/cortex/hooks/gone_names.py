"""Marks the facts whose path or script is gone. A hook reads only the cache, and updates it in the background."""

import contextvars
import re
import threading
import time
from contextlib import suppress
from pathlib import Path

from msgspec import structs

from cortex import settings
from cortex.base import limits
from cortex.base.quoting import format_label
from cortex.base.system import invocation
from cortex.errors import Unavailable
from cortex.hooks import error_log, save_queue
from cortex.hooks.instruction_files import INSTRUCTION_BYTES_MAX, read_file
from cortex.memory.anchors import gone
from cortex.memory.model import Fact
from cortex.memory.prompts.hook_query import HookFacts
from cortex.settings import Settings, get_default_project
from cortex.settings.project_detection import find_repository_root, find_user_home
from cortex.trust.repository import checking, is_checkable, removals

# An update may take this long. If it fails, hooks start no other until then.
UPDATE_SECONDS = 300
# A briefing waits until an update is this old, so a slow or failed one does not delay the next session too.
WAITING_SECONDS = 1.0
# The wait also ends with this part of the hook's time. The rest is for the briefing.
_WAITING_SHARE = 0.7
_POLL_SECONDS = 0.01
_PREPARING_SECONDS = 5
_DOCUMENTS_MAX = 50
_UNCHECKED = "Paths and scripts were not checked against the latest commits. `cortex list --stale` checks them."


def mark_facts(config: Settings, folder: Path, project: str, found: HookFacts, started: float | None) -> HookFacts:
    """Mark the facts. A briefing passes the time at which its hook `started`, and briefly waits for an update."""
    facts = [fact for fact in found.facts if fact.project == project and is_checkable(fact)]
    sections = list(filter(is_checkable, found.loaded))
    clone = checking.find_clone(config, project, folder, project) if facts or sections else None
    if clone is None:
        return found
    names, is_complete = _check_facts(clone, facts, started)
    notes = list(found.notes)
    # The briefing does not show these sections, so it does not wait for them.
    section_names, are_sections_complete = _check_facts(clone, sections, None)
    if section_names:
        root = find_repository_root(folder, home=find_user_home() or Path("/")) or clone.root
        notes += _describe_sections(clone, root, sections, section_names)
        are_sections_complete = clone.removals.is_current()  # Their documents' earlier dates are good enough.
    if started is not None and not (is_complete and are_sections_complete):
        notes.append(_UNCHECKED)
    return structs.replace(found, facts=[gone.mark_fact(fact, names.get(fact.id)) for fact in found.facts], notes=notes)


def _check_facts(clone: checking.Clone, facts: list[Fact], started: float | None) -> tuple[dict[str, list[str]], bool]:
    """Return the gone names by fact id, and whether they are complete. Start an update if the cache is outdated."""
    if not facts:
        return {}, True
    names, undated = clone.check_facts(facts)
    is_current = clone.removals.is_current()
    if is_current and not undated:
        return names, True
    documents = sorted(undated)
    if not is_current:
        documents += sorted(set(map(clone.find_document, facts)) - undated - {""})
    with suppress(OSError):  # a sandbox may forbid it, and the next search updates the cache too
        _start_update(clone, documents[:_DOCUMENTS_MAX], is_awaited=started is not None)
    if started is None:
        return names, False
    _wait_for_update(clone, started + _WAITING_SHARE * limits.HOOK_SECONDS)
    clone.removals = removals.read_removals(clone.cache)
    names, undated = clone.check_facts(facts)
    return names, clone.removals.is_current() and not undated


def _describe_sections(
    clone: checking.Clone, root: Path, sections: list[Fact], names: dict[str, list[str]]
) -> list[str]:
    """Return one line about the gone names in the client's own files, unless the files have been corrected since."""
    documents: dict[str, str] = {}
    for section in sections:
        document = clone.find_document(section)
        if not (document and section.id in names):
            continue
        text = read_file(root / document, INSTRUCTION_BYTES_MAX).decode(errors="replace")
        text = text.replace(f"{root.as_posix()}/", "./")
        for name in names[section.id]:
            if re.search(rf"(?<![\w/-]){re.escape(name)}", text, re.ASCII):
                documents.setdefault(name, document)
    if not documents:
        return []
    shown = dict.fromkeys(list(documents.values())[: gone.SHOWN_NAMES_MAX])
    places = ", ".join(map(format_label, shown))
    return [f"Named in {places}, but {gone.describe_names(list(documents), gone.SHOWN_NAMES_MAX)}"]


def _start_update(clone: checking.Clone, documents: list[str], *, is_awaited: bool) -> None:
    from cortex.hooks import background  # the default branch rarely moves

    if _is_updating(clone, UPDATE_SECONDS):
        return
    marker = clone.cache.with_suffix(".updating")
    marker.parent.mkdir(mode=0o700, exist_ok=True)
    marker.touch(0o600)
    paths = str(clone.git_dir), str(clone.cache.absolute()), *(f"./{document}" for document in documents)
    if is_awaited and invocation.CURRENT.get().is_forwarded:  # a command would start only after the reply
        threading.Thread(target=contextvars.copy_context().run, args=(_update_in_resident, *paths), daemon=True).start()
    else:
        background.start_command(marker.parent, "hook", "--waiting", save_queue.REPOSITORY, *paths)


def _update_in_resident(*paths: str) -> None:
    try:
        update_cache(*paths)
    except Unavailable as error:
        error_log.write_line(settings.home(), error.message)


def _is_updating(clone: checking.Clone, age_seconds_max: float) -> bool:
    try:
        return abs(time.time() - clone.cache.with_suffix(".updating").stat().st_mtime) < age_seconds_max
    except OSError:
        return False


def _wait_for_update(clone: checking.Clone, deadline: float) -> None:
    while _is_updating(clone, WAITING_SECONDS) and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)


def prepare_next_session(config: Settings, folder: Path) -> None:
    """Update a cache that is in use, so that the next briefing knows what this session's commits removed."""
    from cortex.trust.repository.refresh import refresh_removals  # only the process that saves sessions calls this

    project = get_default_project(config, folder)
    clone = checking.find_clone(config, project, folder, project)
    if clone and clone.removals.stamps and not clone.removals.is_current():
        refresh_removals(clone.removals, clone.git_dir, clone.cache, (), _PREPARING_SECONDS)


def update_cache(git_dir: str, cache_path: str, *documents: str) -> None:
    """Run the update that a hook has started."""
    from cortex.trust.repository.refresh import refresh_removals  # only the update runs git

    cache = Path(cache_path)
    paths = [document.removeprefix("./") for document in documents]
    if problem := refresh_removals(removals.read_removals(cache), Path(git_dir), cache, paths, UPDATE_SECONDS).problem:
        raise Unavailable(f"facts were not checked against the repository: {problem}")
    cache.with_suffix(".updating").unlink(missing_ok=True)
