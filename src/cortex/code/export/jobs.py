"""Jobs that export a tree page by page. Pages are short, so that queries can run between them."""

from msgspec import Struct

from cortex.code.jobs import TreeJob
from cortex.code.units import Unit
from cortex.code.versions.model import FileVersion


class UnitAddress(Struct, frozen=True):
    """A symbol's identity, stable across edits. `occurrence` distinguishes symbols of one name, such as overloads."""

    path: str
    qualified_name: str
    occurrence: int

    @property
    def position(self) -> str:
        """A sort key that orders a tree's symbols by file."""
        return f"{self.path}\0{self.qualified_name}\0{self.occurrence}"


class ExportedUnit(Struct, frozen=True):
    """A symbol and its embedding vector, with one signed byte per dimension."""

    address: UnitAddress
    unit: Unit
    is_test: bool
    vector: bytes | None


class ExportedSource(Struct, frozen=True):
    """A file in the tree. A deleted file has versions but no blob."""

    path: str
    blob: str | None
    language: str | None
    versions: list[FileVersion]
    units: list[ExportedUnit]


class UnitDependency(Struct, frozen=True):
    """A use of `target` by `source`. If it is `transitive`, impact analysis also follows it beyond the first level."""

    source: UnitAddress
    target: UnitAddress
    kind: str
    certainty: str
    lines: list[int]
    transitive: bool


class ExportStamps(Struct, frozen=True):
    """Values that change whenever the exported files or dependencies change."""

    files: str
    dependencies: str
    model: str | None


class SourcePage(Struct, frozen=True):
    """A page of files, sorted by path. The next page starts after `last`, which is None on the final page."""

    stamp: str
    last: str | None
    model: str | None
    files: list[ExportedSource]


class DependencyPage(Struct, frozen=True):
    """A page of dependencies, sorted by target position. Paging works as in `SourcePage`."""

    stamp: str
    last: str | None
    dependencies: list[UnitDependency]


class ReadExportStamps(TreeJob[ExportStamps], frozen=True, kw_only=True):
    """Read the stamps that show whether a copy of the tree is up to date."""


class ExportSources(TreeJob[SourcePage], frozen=True, kw_only=True):
    """Read the files after the path `after`, with their versions and symbols."""

    after: str = ""


class ExportDependencies(TreeJob[DependencyPage], frozen=True, kw_only=True):
    """Read the uses of the symbols after the position `after`."""

    after: str = ""
