"""The bullets that ever stood in a repository's agent notes, and the commits that put one in the place of another."""

import re
from collections.abc import Collection, Iterator
from difflib import SequenceMatcher
from functools import partial
from pathlib import Path

from msgspec import Struct

from cortex.base import fences
from cortex.base.system import git_runner
from cortex.errors import Invalid

NOTE_PATHS = ("AGENTS.md", "CLAUDE.md", "memory-bank", ".claude/memory", ".claude/agent-memory", ".serena/memories")
NOTE_WORDS_MIN = 6
NOTE_CHARS_MAX = 1_000
NOTES_MAX = 50_000

_GIT_SECONDS_MAX = 300
# In a hunk of several lines, two bullets are a pair only if they share this fraction of their words.
_OVERLAP_MIN = 0.3
_BULLET = re.compile(r"\s*(?:[-*+]|\d+[.)])\s+(.*)")

# A line is identified by its words, so a change of case or punctuation is not an update.
_Words = tuple[str, ...]
# The lines of a file. The text is None unless the line is a usable bullet.
_Lines = list[tuple[_Words, str | None]]


class NoteBullet(Struct, kw_only=True):
    """A bullet, added by `commit`. `removed_by` is None if it is current.

    `time` is the commit's Unix time, plus a second for each new bullet up to this one. `first_step` and `last_step`
    number the first and last versions of the notes that contain it.
    """

    text: str
    path: str
    time: int
    commit: str
    first_step: int
    last_step: int
    removed_by: str | None = None


class NoteHistory(Struct, frozen=True):
    """The notes in date order. `updates` maps the index of each replaced note to the index of its replacement."""

    notes: list[NoteBullet]
    updates: dict[int, int]

    def list_current(self) -> list[int]:
        return [number for number, note in enumerate(self.notes) if note.removed_by is None]

    def list_successors(self, number: int) -> list[int]:
        """Return all later versions of a note, oldest first."""
        successors = []
        while number in self.updates:
            number = self.updates[number]
            successors.append(number)
        return successors


def read_history(clone: Path) -> NoteHistory:
    """Read the notes along the first parents of HEAD. Raises Invalid unless `clone` is a full clone with notes."""
    _check_clone(clone)
    notes: dict[_Words, NoteBullet] = {}
    replaced: dict[_Words, _Words] = {}
    previous: dict[str, _Lines] = {}
    clock = 0
    for step, (commit, time, files) in enumerate(_read_versions(clone)):
        present = _collect_bullets(files)
        if not present:  # notes that move out of the known paths still hold
            continue
        added = dict.fromkeys(words for words in present if words not in notes)
        clock = max(clock + 1, time)
        for words in added:
            clock += 1
            text, path = present[words]
            notes[words] = NoteBullet(text=text, path=path, time=clock, commit=commit, first_step=step, last_step=step)
        if len(notes) > NOTES_MAX:
            raise Invalid(f"{clone} has more than {NOTES_MAX:,} notes", "check out an earlier commit")
        removed = _collect_bullets(previous).keys() - present.keys()
        for words in removed:
            notes[words].removed_by = commit
        for words in present:
            notes[words].last_step = step
            notes[words].removed_by = None
        for path in sorted(files.keys() & previous.keys()):
            if files[path] is not previous[path]:
                replaced.update(_pair_bullets(previous[path], files[path], removed, added))
        previous = files
    if not notes:
        raise Invalid(
            f"no agent notes in the history of {clone}",
            f"the suite reads bullets of {NOTE_WORDS_MIN} or more words in {', '.join(NOTE_PATHS)}",
        )
    numbers = {words: number for number, words in enumerate(notes)}
    # A bullet that came back later was not outdated.
    lasting = [(old, new) for old, new in replaced.items() if notes[old].last_step < notes[new].first_step]
    return NoteHistory(list(notes.values()), {numbers[old]: numbers[new] for old, new in lasting})


def run_git(clone: Path, *arguments: str) -> str:
    """Return the output of a git command. Raises Unavailable if it fails."""
    done = git_runner.run_git(clone, *arguments, timeout_seconds=_GIT_SECONDS_MAX)
    return done.stdout.decode(errors="replace")


def check_repository(clone: Path) -> None:
    if not any((clone / name).exists() for name in (".git", "HEAD")):
        raise Invalid(f"{clone} is not a git repository", "pass the root folder of a clone")


def _check_clone(clone: Path) -> None:
    check_repository(clone)
    if run_git(clone, "rev-parse", "--is-shallow-repository").strip() == "true":
        raise Invalid(f"{clone} is a shallow clone, so its history is missing", "run `git fetch --unshallow` in it")


def _read_versions(clone: Path) -> Iterator[tuple[str, int, dict[str, _Lines]]]:
    """Yield each commit that changed the notes, oldest first, with its time and the lines of each file."""
    options = ("--first-parent", "--reverse", "--timestamp", "--ignore-missing")
    blobs: dict[str, _Lines] = {}
    for line in run_git(clone, "rev-list", *options, "HEAD", "--", *NOTE_PATHS).splitlines():
        time, commit = line.split()
        files = {}
        for entry in run_git(clone, "ls-tree", "-rz", commit, "--", *NOTE_PATHS).split("\0")[:-1]:
            mode, _, blob, path = entry.split(None, 3)
            if mode.startswith("100") and path.endswith(".md"):  # CLAUDE.md is often a link to AGENTS.md
                if blob not in blobs:
                    blobs[blob] = _parse_lines(run_git(clone, "cat-file", "blob", blob))
                files[path] = blobs[blob]
        yield commit, int(time), files


def _collect_bullets(files: dict[str, _Lines]) -> dict[_Words, tuple[str, str]]:
    return {words: (text, path) for path, lines in files.items() for words, text in lines if text}


def _parse_lines(text: str) -> _Lines:
    lines: _Lines = []
    for is_bullet, raw in _join_wrapped_bullets(text):
        line = raw.replace("**", "").strip()
        is_statement = len(line.split()) >= NOTE_WORDS_MIN and len(line) <= NOTE_CHARS_MAX and not line.endswith(":")
        if words := tuple(re.findall(r"\w+", line.lower())):
            lines.append((words, line if is_bullet and is_statement else None))
    return lines


def _join_wrapped_bullets(text: str) -> list[tuple[bool, str]]:
    """Return each line, preceded by whether it is a bullet."""
    lines: list[tuple[bool, str]] = []
    for line, is_in_code in fences.mark_code(text.splitlines()):
        is_fence = bool(fences.find_opening(line))
        follows_bullet = bool(lines) and lines[-1][0]
        if not is_in_code and (match := _BULLET.match(line)):
            lines.append((True, match[1]))
        elif follows_bullet and not is_fence and line.startswith(" ") and line.strip():
            lines[-1] = (True, f"{lines[-1][1]} {line.strip()}")
        else:
            lines.append((False, line))
    return lines


def _pair_bullets(
    old_file: _Lines, new_file: _Lines, removed: Collection[_Words], added: Collection[_Words]
) -> Iterator[tuple[_Words, _Words]]:
    """Yield replacements: one line for one line whatever the words, and mutually closest bullets in larger hunks."""
    before = [words for words, _ in old_file]
    after = [words for words, _ in new_file]
    for _, start, end, new_start, new_end in SequenceMatcher(None, before, after, autojunk=False).get_opcodes():
        olds = [words for words in before[start:end] if words in removed]
        news = [words for words in after[new_start:new_end] if words in added]
        if not (olds and news):
            continue
        if end - start == new_end - new_start == 1:
            yield olds[0], news[0]
            continue
        for old in olds:
            best = max(news, key=partial(_measure_overlap, old))
            if _measure_overlap(old, best) >= _OVERLAP_MIN and max(olds, key=partial(_measure_overlap, best)) == old:
                yield old, best


def _measure_overlap(one: _Words, other: _Words) -> float:
    return len({*one} & {*other}) / len({*one} | {*other})
