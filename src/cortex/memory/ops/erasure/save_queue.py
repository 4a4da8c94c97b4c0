"""Removes forgotten text from the rules and agent sessions that wait in the hooks' save queue."""

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from cortex.base.system import files
from cortex.errors import Unavailable
from cortex.memory.erasure.erasure_plan import ForgottenText
from cortex.memory.facts import text_lines
from cortex.memory.model import Fact
from cortex.sessions.kept import kept_sessions
from cortex.settings import Settings, state_files
from cortex.settings.project_detection import USER

_JSON_ESCAPES = re.compile(r'(?:\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})+')

# It takes an entry and one of its texts. A rule without a text is deleted.
type TextCleaner = Callable[[dict[str, Any], str], str]


def list_entries(settings: Settings) -> list[Path]:
    row = next(row for row in state_files.STATE_FILES if row.name == "save queue")
    # An inaccessible entry is no folder, and so is reported as one that may still have the text.
    return [path for folder in state_files.list_paths(settings, row) for path in folder.rglob("*") if not path.is_dir()]


def queue_rebuild(settings: Settings, episode: Fact) -> None:
    """Have the hooks save a session's episode again from its transcript, unless it is retracted. Raises OSError."""
    folder = settings.home / "hooks" / "waiting"
    if episode.retired_at is not None or episode.source is None or not folder.parent.is_dir():
        return
    flags = {**settings.place.flags, "project": episode.project, "agent": episode.actor}
    entry = dict.fromkeys(("folder", "transcript", "prompt", "answer"), "")
    ending = str(episode.key).removeprefix(kept_sessions.KEY_PREFIX)
    fields = {"host": episode.source, "session": ending, "flags": flags, "is_rebuild": True, "is_abandoned": True}
    fields["was_pinned"] = episode.pinned
    folder.mkdir(mode=0o700, exist_ok=True)
    files.replace_atomically(folder / f"{episode.id}.json", msgspec.json.encode(entry | fields))


def clean_entries(settings: Settings, clean: TextCleaner, forgotten: ForgottenText | None = None) -> list[Path]:
    """Clean each queued text. Return the files that failed, and those that still have the `forgotten` text."""
    left = []
    for path in list_entries(settings):
        try:
            _clean_queue_entry(settings, path, clean)
            if forgotten is not None and _has_text(path, forgotten):
                left.append(path)
        except FileNotFoundError:
            continue
        except OSError, Unavailable:
            left.append(path)
    return left


def _has_text(path: Path, text: ForgottenText) -> bool:
    """Search a file as plain text and as JSON, in which an escape such as that of a tab would join the next word."""
    content = path.read_text("utf-8", "replace")
    unescaped = _JSON_ESCAPES.sub(lambda match: json.loads(f'"{match[0]}"'), content)
    return any(map(text.occurs_in, {content, unescaped}))


def _clean_queue_entry(settings: Settings, path: Path, clean: TextCleaner) -> None:
    """Clean the texts of a rule or session that waits to be saved to the same memory."""
    if path.suffix != ".json":  # another process is saving it
        return
    try:
        entry = msgspec.json.decode(path.read_bytes(), type=dict[str, Any])
    except msgspec.DecodeError:
        return
    flags = entry.get("flags", {})
    database = str(settings.place.db)
    if flags.get("db", database) != database:
        return
    cleaned = entry | {name: clean(entry, entry[name]) for name in entry.keys() & {"text", "prompt", "answer"}}
    if cleaned.get("text") == "":
        path.unlink()
    elif cleaned != entry:
        files.replace_atomically(path, msgspec.json.encode(cleaned))


def remove_text(entry: dict[str, Any], text: str, forgotten: ForgottenText, projects: set[str]) -> str:
    if projects.isdisjoint((entry.get("flags", {}).get("project"), USER)):
        return text
    sentences = filter(None, text_lines.split_sentences(text))
    lines = [line for one in sentences if forgotten.occurs_in(text[one[0].start : one[-1].end]) for line in one]
    return text_lines.remove_lines(text, lines) if lines else text
