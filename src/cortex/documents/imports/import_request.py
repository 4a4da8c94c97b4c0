"""The request and the report of an import."""

from typing import Annotated, Literal

from msgspec import Meta

from cortex.base import limits
from cortex.base.result import Result
from cortex.base.rule_scopes import RuleScope
from cortex.base.user_projects import make_user_project
from cortex.documents.formats import readers
from cortex.documents.formats.items import ReadOptions
from cortex.documents.formats.sources.collect import STANDARD_INPUT
from cortex.documents.formats.sources.folders import SkippedFile
from cortex.documents.imports.commit_fence import Published
from cortex.documents.imports.import_cortex4_votes import TrustImported
from cortex.errors import Invalid
from cortex.memory.model import Audience
from cortex.ops import fields
from cortex.ops.operation import Request

_Option = Annotated[str, Meta(min_length=1, max_length=limits.KEY_CHARS_MAX)]
_OPTIONS_MAX = 64


class Skipped(Result, frozen=True, kw_only=True):
    """A skipped entry, with its position in the file and the reason. `loss` is false if skipping it was intended."""

    where: str
    reason: str
    loss: bool = True


class FileImported(Result, frozen=True, kw_only=True):
    """The result for one file: `parts` = `stored` + `revised` + `duplicates` + `skipped` + `passages`.

    `passages` are parts with no text of their own. `lost` counts the skipped parts that lose data, and `skips` lists
    the first skipped parts. `projects` lists the projects that received facts. `resumed_at` is the position at which an
    interrupted import resumed; the counts cover the entire import. `ended` counts the facts of deleted sections, and
    `personal` the facts with personal data that this run read. `trust` reports on imported agents and votes, and on
    whether the file's ledger is intact. If only single entries were lost, `outdated` has the ids of the facts that
    they would have updated. Otherwise it is null. `audience` says who can read the facts, as it does for `store`.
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
    outdated: list[str] | None = None
    audience: Audience | None = None

    @property
    def failed(self) -> bool:
        """Whether something was lost, or the file's ledger was tampered with."""
        return bool(self.error or self.lost or (self.trust and self.trust.tampered))


def report_unread(path: str, file_format: str, *, error: str | None = None, ended: int = 0) -> FileImported:
    return FileImported(
        path=path, format=file_format, stored=0, duplicates=0, skipped=0, skips=[], resumed_at=0, projects=[],
        error=error, ended=ended,
    )  # fmt: skip


class ImportReport(Result, frozen=True, kw_only=True):
    """The result of an import, in total and per file. `pending` counts the facts that are not embedded yet.

    `passed_over` lists the files in folders and archives that were not read. `complete` is false if anything was lost.
    After a `dry_run`, nothing has changed and the counts show what would happen.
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
    format: Annotated[str, Meta(description=f"One of {', '.join(readers.FORMATS)}. Default: detected.")] | None = None
    project: fields.Project | None = None
    end_missing: Annotated[bool, Meta(description="Mark facts as ended if their entry or file was deleted.")] = False
    dry_run: Annotated[bool, Meta(description="Only report what would be imported.")] = False
    allow_secret: Annotated[bool, Meta(description="Import entries even if they appear to contain a secret.")] = False
    all_projects: Annotated[
        bool, Meta(description="Put each fact in the project that its file names, even `user`.")
    ] = False
    name: (
        Annotated[_Option, Meta(description="The name of the file or folder in fact keys. Default: its path.")] | None
    ) = None
    encoding: Annotated[_Option, Meta(description="Encoding of the text, such as windows-1252.")] | None = None
    separator: Annotated[_Option, Meta(description="Separator of a CSV file, such as ; or tab.")] | None = None
    columns: Annotated[
        list[_Option],
        Meta(
            description="Map a field to a column or JSON key, such as content=Note or date=2.", max_length=_OPTIONS_MAX
        ),
    ] = []
    sheets: Annotated[list[_Option], Meta(description="Sheet of a workbook to read.", max_length=_OPTIONS_MAX)] = []
    date_order: Annotated[Literal["dmy", "mdy", "ymd"], Meta(description="How to read 01/02/03.")] | None = None
    timezone: (
        Annotated[_Option, Meta(description="Time zone for times without an offset, such as Europe/Vienna.")] | None
    ) = None
    restore_forgotten: Annotated[
        bool, Meta(description="Import entries again even if you forgot, retracted or revised their facts.")
    ] = False
    follow: Annotated[
        bool, Meta(description="Import the files again whenever they change, and end the facts of deleted parts.")
    ] = False
    private: Annotated[bool, Meta(description="Keep the facts on this machine, in the private database.")] = False
    replace: Annotated[
        bool,
        Meta(
            description="Replace records that have only their ids in common with the new ones. When following, also"
            " replace shared text from a commit that this clone lacks."
        ),
    ] = False
    user_prefix: (
        Annotated[_Option, Meta(description="The prefix for mem0's users. With several, the default is `users`.")]
        | None
    ) = None
    scopes: (
        Annotated[
            dict[str, list[RuleScope]],
            Meta(
                description="By document name, where its rules apply. Discovery fills this in.",
                max_length=limits.IMPORT_FILES_MAX,
            ),
        ]
        | None
    ) = None
    published: Published | None = None

    def check(self) -> None:
        if self.user_prefix is not None:
            make_user_project("any user", self.user_prefix)  # checks the prefix
            if self.follow or self.end_missing:
                raise Invalid("cannot import users with `follow` or `end_missing`", "import the files without them")
        if self.follow and (self.all_projects or self.restore_forgotten or not STANDARD_INPUT.isdisjoint(self.paths)):
            raise Invalid(
                "`follow` cannot be combined with standard input, `all_projects` or `restore_forgotten`",
                "import once without `follow`",
            )
        if self.format is not None and self.format not in readers.FORMATS:
            raise Invalid(f"unknown format {self.format[:40]!r}", f"use one of {', '.join(readers.FORMATS)}")
        if self.all_projects and self.project is not None:
            raise Invalid("`project` and `all_projects` cannot be combined", "pass only one of them")
        if self.name is not None and len(self.paths) > 1:
            raise Invalid("`name` cannot be used with several paths", "import them one by one")
        fields.check_name("name", self.name)
        readers.check_options(self.read_options())

    def read_options(self) -> ReadOptions:
        options = {name: getattr(self, name) for name in ReadOptions.__struct_fields__}
        options.update({name: tuple(value) for name, value in options.items() if isinstance(value, list)})
        return ReadOptions(**options)

    def needs_following(self) -> bool:
        return self.follow

    def spans_projects(self) -> bool:
        return False  # `all_projects` applies to the files here
