"""Tells a repository's notes from its other Markdown files, by their paths and by what its rule files mention.

All names are relative to the repository's root, with forward slashes.
"""

import posixpath
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from urllib.parse import unquote

from cortex.documents.formats.notes.decisions import FOLDER_NAMES
from cortex.documents.formats.sources.folders import PROGRAM_FOLDERS, is_markdown

GENERATED_FOLDERS = PROGRAM_FOLDERS | {"vendor", "target", "dist", "build"}

_NOTE_WORDS = frozenset({
    "note", "notes", "decisions", "adr", "adrs", "learnings", "learned", "lessons", "gotchas", "pitfalls", "solutions",
    "troubleshooting", "postmortem", "postmortems", "mortem", "mortems", "runbook", "runbooks", "conventions",
})  # fmt: skip
# These are also the subject of a product's manual, such as a linter's `docs/rules`.
_AMBIGUOUS_WORDS = frozenset({"memory", "memories", "rules"})
_WORD = re.compile(r"[^\W\d_]+")

_TEST_DATA = re.compile(
    r"(?i)(?:^|/)(?:(?:[^/]*[-_.])?(?:fixtures?|snapshots|test[-_]?(?:data|projects?|repos?))_*|(?:[._]*|issue_|pull_request_)templates?)/"
)
# Most of these folders hold whole sample projects, but a rule file may point to a real note in one.
_SAMPLES = re.compile(r"(?i)(?:^|/)(?:_*tests?_*|examples?|samples?)/[^/]+/")
_NOT_NOTES = re.compile(
    r"(?i)(?:^|/)(?:third[-_]?party|vendored|\.cortex|\.changeset|i18n|locales?|translations)/"
    r"|(?:^|/)\.[^/]+/(?:skills|commands|agents|prompts|workflows|chatmodes)/"
    r"|(?:^|/)(?:change-?log|(?:release|patch)[-_ ]?notes)(?:[^/]*/|s?[-_.v\d]*\.\w+$)|template\.\w+$"
    r"|(?:^|/)(?:changes|history|news|code_of_conduct|licen[cs]e|notice|third[-_]party[^/]*)\.\w+$"
    rf"|(?:^|/){FOLDER_NAMES}/(?:readme|_?index)\.\w+$"
)
_LANGUAGE = re.compile(
    r"(?i)(?:^|(?<=[/._-]))(?:ar|bn|cs|da|de|el|es|fa|fi|fr|he|hi|hu|id|it|ja|ko|nl|no|pl|pt|ro|ru|sv|th|tr|uk|vi|zh)"
    r"(?:[-_][a-z]{2,4})?(?=/|\.\w+$)"
)
# A path in prose, one that touches Chinese or Japanese text, and one with spaces in a code span or a link.
_MENTIONS = (re.compile(r"[\w./%&+-]+"), re.compile(r"[\w./%&+-]+", re.ASCII), re.compile(r"[`(<]([^`()<>#\n]+)"))


class RepositoryPaths:
    """The paths of all the files of a repository."""

    def __init__(self, names: Collection[str]) -> None:
        self._all = set(names)
        self._skills = {posixpath.dirname(name) for name in names if name.endswith("/SKILL.md")}
        # By folder, how many more Markdown files than others are below it.
        self._balance = Counter[str]()
        for name in names:
            for folder in list_folders(name):
                self._balance[folder] += 1 if is_markdown(name) else -1

    def is_own(self, name: str) -> bool:
        """Check that a file is no changelog, translation, template, test data, vendored code or skill."""
        if _TEST_DATA.search(name) or _NOT_NOTES.search(name) or not GENERATED_FOLDERS.isdisjoint(name.split("/")):
            return False
        return self._skills.isdisjoint(list_folders(name)) and not self._is_translation(name)

    def list_markdown(self) -> list[str]:
        return sorted(name for name in self._all if is_markdown(name) and self.is_own(name))

    def select_notes(self, rules: Mapping[str, str]) -> list[str]:
        """Return the files that `rules`, which are texts by name, mention, and those with a note-like path."""
        mentioned = {path for name, text in rules.items() if self.is_own(name) for path in _list_mentions(name, text)}
        return [name for name in self.list_markdown() if name.casefold() in mentioned or self._is_named_as_note(name)]

    def count_by_folder(self, names: Collection[str]) -> Counter[str]:
        """Count files by the widest folder of documents that holds no other Markdown. Any other file stands alone."""
        others = set(self.list_markdown()).difference(names)
        mixed = {folder for name in others for folder in list_folders(name)}
        counts = Counter[str]()
        for name in sorted(names):
            whole = (folder for folder in list_folders(name) if folder not in mixed and self._balance[folder] > 0)
            counts[next(whole, name)] += 1
        return counts

    def _is_named_as_note(self, name: str) -> bool:
        # A folder such as `src/notes` holds the code of a feature.
        return any(path == name or self._balance[path] > 0 for path in _list_note_like(name))

    def _is_translation(self, name: str) -> bool:
        """Check for a language code in the path, and for the original. Notes may be written in any language."""
        for code in _LANGUAGE.finditer(name):
            before = name[: code.start()]
            after = name[code.end() :]
            if not self._all.isdisjoint((f"{before}en{after}", f"{before[:-1]}{after}".lstrip("/"))):
                return True
        return False


def is_test_data(name: str) -> bool:
    """Check whether a file belongs to a fixture, a template or a sample project."""
    return bool(_TEST_DATA.search(name) or _SAMPLES.search(name))


def may_be_note(name: str) -> bool:
    """Check whether a path is note-like, without knowing the repository's other files."""
    return is_markdown(name) and any(_list_note_like(name)) and RepositoryPaths([name]).is_own(name)


def _list_note_like(name: str) -> Iterator[str]:
    """Yield the file and those of its folders whose name begins or ends with a note-like word."""
    if is_test_data(name):
        return
    parts = posixpath.splitext(name)[0].lower().split("/")
    for depth, path in enumerate([*list_folders(name), name]):
        words = _WORD.findall(parts[depth])
        is_outside_manual = depth == 0 or parts[depth - 1].startswith(".")
        is_ambiguous = not _AMBIGUOUS_WORDS.isdisjoint(words[-1:])
        if not _NOTE_WORDS.isdisjoint(words[:1] + words[-1:]) or (is_ambiguous and is_outside_manual):
            yield path


def list_folders(name: str) -> list[str]:
    """List the folders that hold a file, outermost first."""
    return [name[:place] for place, character in enumerate(name) if character == "/"]


def _list_mentions(rule: str, text: str) -> Iterable[str]:
    """Return the paths that a rule file may mean, without case. They start at its folder or one of those above."""
    written = {unquote(each).rstrip(". ").casefold() for pattern in _MENTIONS for each in pattern.findall(text)}
    folders = ["", *list_folders(rule.casefold())]
    return {posixpath.normpath(f"./{folder}/{path}") for path in filter(is_markdown, written) for folder in folders}
