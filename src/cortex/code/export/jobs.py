"""The jobs that read a whole tree page by page. Each page is short, so that questions are answered in between."""

from msgspec import Struct

from cortex.code.jobs import TreeJob
from cortex.code.units import Unit
from cortex.code.versions.model import FileVersion


class UnitAddress(Struct, frozen=True):
    """Names a unit across edits of its file. `occurrence` counts the units of one name, such as overloads."""

    path: str
    qualified_name: str
    occurrence: int

    @property
    def position(self) -> str:
        """Sorts the units of a tree, file by file."""
        return f"{self.path}\0{self.qualified_name}\0{self.occurrence}"


class ExportedUnit(Struct, frozen=True):
    """A unit with its vector, of one signed byte per dimension."""

    address: UnitAddress
    unit: Unit
    is_test: bool
    vector: bytes | None


class ExportedSource(Struct, frozen=True):
    """A path of the tree. A deleted file has versions but no blob."""

    path: str
    blob: str | None
    language: str | None
    versions: list[FileVersion]
    units: list[ExportedUnit]


class UnitDependency(Struct, frozen=True):
    """`source` uses `target`. It is `transitive` if impact follows it, as a sure edge, beyond the first step."""

    source: UnitAddress
    target: UnitAddress
    kind: str
    certainty: str
    lines: list[int]
    transitive: bool


class ExportStamps(Struct, frozen=True):
    """Values that change whenever the pages of files, or of dependencies, would."""

    files: str
    dependencies: str
    model: str | None


class SourcePage(Struct, frozen=True):
    """Files in the order of their paths. The next page starts after `last`, which is None on the final one."""

    stamp: str
    last: str | None
    model: str | None
    files: list[ExportedSource]


class DependencyPage(Struct, frozen=True):
    """Dependencies in the order of their targets' positions; otherwise like `SourcePage`."""

    stamp: str
    last: str | None
    dependencies: list[UnitDependency]


class ReadExportStamps(TreeJob[ExportStamps], frozen=True, kw_only=True):
    """Tell whether a copy of the tree is still current."""


class ExportSources(TreeJob[SourcePage], frozen=True, kw_only=True):
    """Read the files after a path, with their versions and units."""

    after: str = ""


class ExportDependencies(TreeJob[DependencyPage], frozen=True, kw_only=True):
    """Read what depends on the units after a position."""

    after: str = ""
