"""Filters and result construction, shared by all search modes."""

from msgspec.structs import asdict

from cortex.base.quoting import abridge, flatten
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.path_filter import PathFilter
from cortex.code.search.jobs import CodeHit, FilteredSearch, find_languages
from cortex.code.units import UnitId

_LINE_CHARS_MAX = 200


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


def make_hit(inquiry: Inquiry, unit_id: UnitId, score: float) -> CodeHit:
    unit = inquiry.get_unit(unit_id)
    return CodeHit(
        **asdict(inquiry.locate(unit_id)),
        language=inquiry.view.language(unit_id.path) or "",
        score=round(score, 4),
        signature=abridge(flatten(unit.signature), _LINE_CHARS_MAX),
        summary=abridge(flatten(unit.docstring.partition("\n\n")[0]), _LINE_CHARS_MAX),
    )
