"""Filters and result construction, shared by all search modes."""

from collections import Counter
from collections.abc import Iterable

from msgspec.structs import asdict

from cortex.base.plurals import format_count
from cortex.base.quoting import abridge, flatten
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.page_builder import PathFilter
from cortex.code.answers.phrases import join_some
from cortex.code.answers.text_search import is_data_file
from cortex.code.answers.unindexed import warn_of_nested_repositories
from cortex.code.index import blob_rows
from cortex.code.search.jobs import CodeHit, FilteredSearch, find_languages
from cortex.code.trees.model import SkippedPath
from cortex.code.units import UnitId

_LINE_CHARS_MAX = 200
_REASONS = {
    "too_large": "over code.file_kb",
    "lfs_pointer": "LFS pointer",
    "invalid_name": "invalid name",
}


class SearchFilter:
    """The filters of a search. An empty filter allows everything. Raises NotFound if the path is not in the tree."""

    def __init__(self, inquiry: Inquiry, search: FilteredSearch) -> None:
        self.languages = find_languages(search.language) if search.language else set()
        self.kinds = set((search.kind or "").lower().replace(",", " ").split())
        self.selects_files = bool(search.language or search.path)
        self._view = inquiry.view
        self._paths = PathFilter(inquiry, search.path)

    def allows_file(self, path: str) -> bool:
        if self.languages and self._view.language(path) not in self.languages:
            return False
        return self._paths.allows(path)


def note_unsearched(inquiry: Inquiry, wanted: SearchFilter, skipped: Iterable[SkippedPath]) -> None:
    """Name the skipped paths, except data files. Folders come first and ignore the filters: they may hold any file."""
    inquiry.notes += warn_of_nested_repositories(inquiry.view)
    files = inquiry.view.files
    relevant = [entry for entry in skipped if entry.reason != "repository"]
    relevant = [entry for entry in relevant if entry.path not in files or wanted.allows_file(entry.path)]
    relevant = [entry for entry in relevant if entry.path not in files or not is_data_file(entry.path)]
    relevant.sort(key=lambda entry: (entry.path in files, entry.path))
    if names := [f"{entry.path} ({_REASONS.get(entry.reason, entry.reason)})" for entry in relevant]:
        inquiry.notes.append(f"Not searched: {join_some(names)}.")


def note_guessed_encodings(inquiry: Inquiry, wanted: SearchFilter) -> None:
    """Count the files with the tree's most common guess, and name the others, which are more likely to be misread."""
    guesses = blob_rows.list_guessed_encodings(inquiry.view.db)
    if not guesses:
        return
    guessed = {path: guesses[entry.blob] for path, entry in inquiry.view.files.items() if entry.blob in guesses}
    selected = sorted(filter(wanted.allows_file, guessed))
    if not selected:
        return
    usual = Counter(sorted(guessed.values())).most_common(1)[0][0]
    exceptions = [f"{path} ({guessed[path]})" for path in selected if guessed[path] != usual]
    parts = [join_some(exceptions)] if exceptions else []
    if count := len(selected) - len(exceptions):
        parts.insert(0, f"{format_count(count, 'file')} ({usual})")
    inquiry.notes.append(f"The encoding was guessed, so text may be missed in: {', '.join(parts)}.")


def make_hit(inquiry: Inquiry, unit_id: UnitId, score: float) -> CodeHit:
    unit = inquiry.get_unit(unit_id)
    return CodeHit(
        **asdict(inquiry.locate(unit_id)),
        language=inquiry.view.language(unit_id.path) or "",
        score=round(score, 4),
        signature=abridge(flatten(unit.signature), _LINE_CHARS_MAX),
        summary=abridge(flatten(unit.docstring.partition("\n\n")[0]), _LINE_CHARS_MAX),
    )
