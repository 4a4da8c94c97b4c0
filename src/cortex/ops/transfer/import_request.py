"""What an import is asked to do, and its report."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from cortex import importers
from cortex.base import limits
from cortex.errors import Invalid
from cortex.importers.items import ReadOptions
from cortex.importers.sources.folders import SkippedFile
from cortex.ops import fields
from cortex.ops.operation import Request
from cortex.ops.transfer.import_cortex4_votes import TrustImported

_Option = Annotated[str, Meta(min_length=1, max_length=limits.KEY_CHARS_MAX)]
_OPTIONS_MAX = 64


class Skipped(Struct, frozen=True, kw_only=True):
    """An entry that was left out, where it stands in the file, and why. It is no `loss` if leaving it out is right."""

    where: str
    reason: str
    loss: bool = True


class FileImported(Struct, frozen=True, kw_only=True):
    """What came of one file: `parts` = `stored` + `revised` + `duplicates` + `skipped` + `passages`.

    `passages` hold no text of their own. `lost` counts the skipped parts that are a loss; `skips` shows the first of
    either kind. `projects` is where the facts went. `resumed_at` is where an interrupted import went on; the counts are
    those of the whole of it. `ended` counts the facts of sections that are gone, `personal` those with personal data
    that came this time. `trust` is what came of agents and votes, and whether the file's ledger still fits together.
    """

    path: str
    format: str
    stored: int
    duplicates: int
    skipped: int
    skips: list[Skipped]
    resumed_at: int
    projects: list[str]
    error: str | None
    ended: int = 0
    personal: int = 0
    trust: TrustImported | None = None
    parts: int = 0
    revised: int = 0
    passages: int = 0
    lost: int = 0
    notices: list[str] = []

    @property
    def failed(self) -> bool:
        """Whether something was lost, or the file's ledger was tampered with."""
        return bool(self.error or self.lost or (self.trust and self.trust.tampered))


def report_unread(path: str, form: str, *, error: str | None = None, ended: int = 0) -> FileImported:
    """The report on a file that was refused, or is gone."""
    return FileImported(
        path=path, format=form, stored=0, duplicates=0, skipped=0, skips=[], resumed_at=0, projects=[], error=error,
        ended=ended,
    )  # fmt: skip


class ImportReport(Struct, frozen=True, kw_only=True):
    """What came of an import, in all and for each file. `pending` counts facts that are not embedded yet.

    `passed_over` is what was not read of folders and archives. `complete` is false if anything was lost. After a
    `dry_run` the counts say what would come of it: nothing was changed.
    """

    project: str
    stored: int
    duplicates: int
    skipped: int
    files: list[FileImported]
    pending: int
    ended: int = 0
    personal: int = 0
    dry_run: bool = False
    parts: int = 0
    revised: int = 0
    passages: int = 0
    lost: int = 0
    passed_over: list[SkippedFile] = []
    complete: bool = True

    @property
    def exit_code(self) -> int:
        """1 when a part was lost, a file could not be read, or its ledger was tampered with."""
        return 0 if self.complete else 1


class ImportFiles(Request[ImportReport], frozen=True, kw_only=True):
    """Import files."""

    paths: Annotated[
        list[fields.FilePath],
        Meta(
            description="Files, folders or zip archives to import; `-` is standard input.",
            min_length=1,
            max_length=limits.IMPORT_FILES_MAX,
        ),
    ]
    format: (
        Annotated[str, Meta(description=f"One of {', '.join(importers.FORMATS)}; found out unless given.")] | None
    ) = None
    project: fields.Project | None = None
    end_missing: Annotated[
        bool, Meta(description="End the facts of Markdown sections and files that are gone since the last import.")
    ] = False
    dry_run: Annotated[bool, Meta(description="Only say what would come of it.")] = False
    allow_secret: Annotated[bool, Meta(description="Import entries though they hold what looks like a secret.")] = False
    all_projects: Annotated[bool, Meta(description="Put each fact into the project that it names, also `user`.")] = (
        False
    )
    name: Annotated[_Option, Meta(description="What keys call the one file or folder; default: its path.")] | None = (
        None
    )
    encoding: Annotated[_Option, Meta(description="Encoding of the text, such as windows-1252.")] | None = None
    separator: Annotated[_Option, Meta(description="Separator of a CSV file, such as ; or tab.")] | None = None
    columns: Annotated[
        list[_Option],
        Meta(description="FIELD=COLUMN, such as content=Note or date=2; also for keys.", max_length=_OPTIONS_MAX),
    ] = []
    sheets: Annotated[list[_Option], Meta(description="Sheet of a workbook to read.", max_length=_OPTIONS_MAX)] = []
    date_order: Annotated[Literal["dmy", "mdy", "ymd"], Meta(description="How to read 01/02/03.")] | None = None
    timezone: Annotated[_Option, Meta(description="Zone of times without an offset, such as Europe/Vienna.")] | None = (
        None
    )
    restore_forgotten: Annotated[
        bool, Meta(description="Also store parts whose facts were forgotten, retracted or revised here.")
    ] = False

    def check(self) -> None:
        """Raise Invalid for an unknown format, and for options that exclude each other."""
        if self.format is not None and self.format not in importers.FORMATS:
            raise Invalid(f"there is no format {self.format[:40]!r}", f"there are {', '.join(importers.FORMATS)}")
        if self.all_projects and self.project is not None:
            raise Invalid("both a project and all projects are given", "give one of them")
        if self.name is not None and len(self.paths) > 1:
            raise Invalid("a name is for one file or folder", "import them one by one")
        fields.check_name("name", self.name)
        importers.check_options(self.read_options())

    def read_options(self) -> ReadOptions:
        """The fields that concern readers."""
        given = {name: getattr(self, name) for name in ReadOptions.__struct_fields__}
        given.update({name: tuple(value) for name, value in given.items() if isinstance(value, list)})
        return ReadOptions(**given)
