"""The requests and responses of team memory, and the state that a fact records about its file."""

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from cortex.base import limits
from cortex.base.result import Result
from cortex.documents.stored.team import FILE_FIELDS, META_KEY
from cortex.documents.team.files import TEAM_FILES_MAX, FileId, FilePath, TeamFile
from cortex.memory.model import Fact
from cortex.ops import fields
from cortex.ops.operation import Request

TEAM_SHARE_MAX = 200
TEAM_RENAMES_MAX = 20
TEAM_REPOSITORIES_MAX = 50

Repository = Annotated[
    str, Meta(description="The repository, as owner/name.", min_length=1, max_length=limits.NAME_CHARS_MAX)
]
Commit = Annotated[
    str,
    Meta(
        description="The first 40 digits of a commit id.",
        pattern=r"\A[0-9a-f]{40}\Z",
        extra={"form": "40 hexadecimal digits"},
    ),
]


class TeamFileState(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The file that a fact follows, as it was last read. `sums` has a checksum for each of the FILE_FIELDS."""

    repository: str
    file: str
    path: str
    sums: Annotated[list[str], Meta(min_length=len(FILE_FIELDS), max_length=len(FILE_FIELDS))]
    deleted: bool = False
    # Who committed the text. It is empty if the clone could not tell, and None if the text was first stored here.
    author: str | None = None
    # The checksum of the fact's text, if an earlier release left retracted sentences out of it.
    trimmed: str = ""


class TextOrigin(Struct, frozen=True, kw_only=True):
    """When a file's text was committed, and by whom. Without an author, it was committed then or earlier."""

    micros: Annotated[int, Meta(description="The Unix time in microseconds.", ge=0)]
    author: Annotated[str, Meta(description="The author's name in git.", max_length=limits.AGENT_CHARS_MAX)] = ""
    former_ids: Annotated[
        list[FileId], Meta(description="The ids that the file's earlier paths imply.", max_length=TEAM_RENAMES_MAX)
    ] = []


class TeamVersion(Result, frozen=True, kw_only=True):
    """The commit that a repository's files were last read from. `seconds` is its Unix time, and never decreases."""

    repository: str
    commit: str
    seconds: int
    number: int


class TeamLink(Result, frozen=True, kw_only=True):
    """A revision of a fact that was written to a file."""

    fact: fields.FactId
    file: FileId
    revision: Annotated[int, Meta(ge=1)]


class TeamMemory(Result, frozen=True, kw_only=True):
    """A project's team memory. `awaited` has the ids of the shared files that were not read from git yet."""

    versions: list[TeamVersion]
    links: list[TeamLink]
    awaited: list[str]


class ReadTeamMemory(Request[TeamMemory], frozen=True, kw_only=True):
    """Read the state of a project's team memory."""

    repository: Repository | None = None
    project: fields.Project | None = None


class LinkTeamFiles(Request[TeamMemory], frozen=True, kw_only=True):
    """Link facts to team files."""

    links: Annotated[list[TeamLink], Meta(description="The facts and their files.", max_length=TEAM_SHARE_MAX)]
    project: fields.Project | None = None


class TeamUpdate(Result, frozen=True, kw_only=True):
    """The changes that team files caused, the problems by path, and the paths whose text was forgotten."""

    stored: int = 0
    revised: int = 0
    ended: int = 0
    problems: dict[str, str] = {}
    forgotten: list[str] = []
    outdated: Annotated[list[str], Meta(description="Unusable files whose facts keep an earlier text.")] = []
    notes: list[str] = []


class UpdateTeamMemory(Request[TeamUpdate], frozen=True, kw_only=True):
    """Update a project's facts from all team files of a commit."""

    repository: Repository
    commit: Commit
    seconds: Annotated[int, Meta(description="The commit's Unix time.", ge=0)]
    files: Annotated[list[TeamFile], Meta(description="The files.", max_length=TEAM_FILES_MAX)]
    if_commit: Annotated[Commit, Meta(description="Fail unless this is the commit that was last read.")] | None = None
    unread: Annotated[
        list[FilePath], Meta(description="Unreadable files, whose facts stay as they are.", max_length=TEAM_FILES_MAX)
    ] = []
    deleted: Annotated[
        list[FileId], Meta(description="Awaited files that were added and deleted again.", max_length=TEAM_FILES_MAX)
    ] = []
    former_names: Annotated[
        list[Repository], Meta(description="Other names of the repository.", max_length=TEAM_REPOSITORIES_MAX)
    ] = []
    origins: Annotated[
        dict[str, TextOrigin], Meta(description="The dates and authors, by path.", max_length=TEAM_FILES_MAX)
    ] = {}
    project: fields.Project | None = None


def read_state(history: list[Fact]) -> tuple[TeamFileState | None, int]:
    """Return a fact's latest state and the revision that recorded it. A user's revision may have dropped the `meta`."""
    latest: tuple[TeamFileState | None, int] = None, 0
    for fact in history:
        try:
            state = msgspec.convert((fact.meta or {}).get(META_KEY), TeamFileState)
        except msgspec.ValidationError:
            continue
        latest = latest if state == latest[0] else (state, fact.revision)
    return latest
