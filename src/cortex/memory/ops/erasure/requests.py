"""The requests that erase many facts by id, filter or project. They only preview unless confirmed."""

from typing import Annotated, Literal

from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.result import Result
from cortex.memory.model import CopyIds, ErasedIds, Fact, HiddenMessages, KeptIds, ServersLeft, SourceFiles, Unscrubbed
from cortex.memory.ops.facts.selection import Digest, FactSelector, Yes
from cortex.memory.ops.facts.write import ForgetFact
from cortex.ops import fields
from cortex.ops.operation import Request


class ForgottenFacts(Result, frozen=True, kw_only=True):
    """The number of facts that were erased, or that would be.

    `state` is `scrubbed` if no traces remain in the raw files, and `erased` if some may. A preview lists the ten
    `newest` facts. `digest` identifies the complete selection, and `erased` lists it.
    """

    state: Literal["preview", "erased", "scrubbed"]
    facts: int
    digest: str
    newest: list[Fact] = []
    note: str = ""
    confirmed: list[str] = []
    unconfirmed: list[str] = []
    reasons_left: Annotated[bool, Meta(description="A receipt file may still contain reasons of votes.")] = False
    erased: ErasedIds = []
    kept: KeptIds = []
    copies: CopyIds = []
    files: SourceFiles = []
    servers_left: ServersLeft = []
    unscrubbed: Unscrubbed = 0
    messages: HiddenMessages = []
    derived: Annotated[
        list[Fact], Meta(description="In a preview, the rules, lessons, episodes and other copies that are erased too.")
    ] = []
    masked: Annotated[list[Fact], Meta(description="In a preview, the turns and episodes that lose a sentence.")] = []
    withdraws: Annotated[bool, Meta(description="The selection also applies to agent sessions so far.")] = False
    file_versions: Annotated[list[str], Meta(description="Files whose recorded versions are selected too.")] = []
    file_versions_left: Annotated[
        list[str], Meta(description="Current files of forks and snapshots, and damaged workspaces, which are spared.")
    ] = []

    @property
    def exit_code(self) -> int:
        """1 if a server may still have an uploaded copy, a receipt file the reason of a vote, or a file the text."""
        return 1 if self.reasons_left or self.servers_left or self.file_versions_left else 0


class ForgetTagged(Request[ForgottenFacts], frozen=True, kw_only=True):
    """Permanently erase facts by tag."""

    tags: Annotated[
        list[fields.Tag],
        Meta(description="Facts that have all of these tags.", min_length=1, max_length=limits.TAGS_MAX),
    ]
    project: fields.Project | None = None
    all_projects: fields.AllProjects = False
    yes: Yes = False
    if_digest: Digest | None = None

    def to_selector(self) -> FactSelector:
        return FactSelector(**structs.asdict(self))


class ForgetFacts(FactSelector, Request[ForgottenFacts], frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Permanently erase many facts."""

    wait: fields.WaitForSweep = True

    def to_selector(self) -> FactSelector:
        return self


class DeleteProject(Request[ForgottenFacts], frozen=True, kw_only=True):
    """Permanently delete a project."""

    name: Annotated[str, Meta(description="The project.", min_length=1, max_length=limits.NAME_CHARS_MAX)]
    yes: Yes = False
    if_digest: Digest | None = None

    def to_selector(self) -> FactSelector:
        return FactSelector(whole_project=True, project=self.name, yes=self.yes, if_digest=self.if_digest)

    def list_projects(self) -> list[str | None]:
        return [self.name]


type BulkErasure = ForgetFacts | ForgetTagged | DeleteProject
type ErasureRequest = ForgetFact | BulkErasure
