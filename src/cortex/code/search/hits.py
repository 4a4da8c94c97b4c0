"""Filters and result construction, shared by all search modes."""

import posixpath
from fnmatch import fnmatchcase

from msgspec.structs import asdict

from cortex.base.quoting import abridge, flatten
from cortex.code.answers.inquiry import Inquiry
from cortex.code.search.jobs import CodeHit, FilteredSearch, find_languages
from cortex.code.units import UnitId
from cortex.code.workspaces.access import OpenedTree
from cortex.errors import NotFound

_LINE_CHARS_MAX = 200


class SearchFilter:
    """The filters of a search. An empty filter allows everything. Raises NotFound if the path is not in the tree."""

    def __init__(self, inquiry: Inquiry, search: FilteredSearch) -> None:
        self.languages = find_languages(search.language) if search.language else set()
        self.kinds = set((search.kind or "").lower().replace(",", " ").split())
        self._view = view = inquiry.view
        self._path = OpenedTree(inquiry.workspace, view, inquiry.folder).locate(search.path) if search.path else ""
        self._globs: set[str] = set()
        if search.path and not view.has_file(self._path) and not view.has_folder(self._path):
            if not any(sign in search.path for sign in "*?["):
                raise NotFound(f"no such file or folder: {search.path}", "pass a path in the tree, or a glob")
            self._globs = {self._path, self._path.replace("**/", "")}
            if "/" not in search.path:
                self._globs.add(posixpath.join(inquiry.folder, "*", search.path))

    def allows_file(self, path: str) -> bool:
        if self.languages and self._view.language(path) not in self.languages:
            return False
        if self._globs:
            return any(fnmatchcase(path, glob) for glob in self._globs)
        return not self._path or f"{path}/".startswith(f"{self._path}/")


def make_hit(inquiry: Inquiry, unit_id: UnitId, score: float) -> CodeHit:
    unit = inquiry.get_unit(unit_id)
    return CodeHit(
        **asdict(inquiry.locate(unit_id)),
        language=inquiry.view.language(unit_id.path) or "",
        score=round(score, 4),
        signature=abridge(flatten(unit.signature), _LINE_CHARS_MAX),
        summary=abridge(flatten(unit.docstring.partition("\n\n")[0]), _LINE_CHARS_MAX),
    )
