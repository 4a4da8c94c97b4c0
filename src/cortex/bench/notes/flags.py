"""The probe that finds the notes which outlived a path or script, and counts those that were changed later."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path

from cortex.bench.figures import Figure, Task, make_share
from cortex.bench.notes.history import NoteBullet
from cortex.bench.notes.suite import load_history
from cortex.errors import Invalid
from cortex.git.git_layout import find_git_folders
from cortex.git.program import Git
from cortex.trust.repository import checking, may_have_mentions, removals
from cortex.trust.repository.history import HistoryReader


def probe(task: Task) -> list[Figure]:
    notes = load_history(task).notes
    flagged = [note for note, _ in flag_notes(Path(task.mode), notes)]
    current = sum(note.removed_by is None for note in flagged)
    return [
        make_share("repository: notes that outlived a path or script", len(flagged), len(notes)),
        make_share("repository: flagged notes that were changed later", len(flagged) - current, len(flagged)),
    ]


def flag_notes(clone: Path, notes: Sequence[NoteBullet]) -> Iterator[tuple[NoteBullet, list[str]]]:
    """Check each note at the last commit that contains it. Yield the flagged ones with their gone names."""
    by_revision = defaultdict(list)
    for note in sorted(notes, key=lambda note: -note.last_step):
        if may_have_mentions(note.text):
            by_revision[f"{note.removed_by}^" if note.removed_by else "HEAD"].append(note)
    with closing(_open_git(clone)) as git:
        reader = HistoryReader(git, {})
        for revision, last_seen in by_revision.items():
            table = removals.build_removals(reader.list_names([revision], []))
            for note in last_seen:
                if names := _list_gone(table, note, reader.arrivals.get(note.commit, note.time)):
                    yield note, names


def _open_git(clone: Path) -> Git:
    for root in (clone, *clone.parents):
        if folders := find_git_folders(root):
            return Git(root, folders)
    raise Invalid(f"{clone} is not a git repository", "pass a clone with --data")


def _list_gone(table: removals.Removals, note: NoteBullet, seconds: float) -> list[str]:
    names = []
    for mention, matches in checking.find_removed(table, note.text, note.path):
        if any(match.existed_during(seconds, seconds) for match in matches):
            names.append(mention.text)
    return names
