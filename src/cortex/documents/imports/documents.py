"""Operations that list imported documents and end their facts."""

from collections.abc import Awaitable, Callable
from typing import Annotated, ClassVar

from msgspec import Meta

from cortex.base import ids, limits, times
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.documents.entries import document_facts
from cortex.documents.imports import document_endings
from cortex.documents.imports.commit_fence import Published, fence_writes
from cortex.documents.stored import team
from cortex.errors import Invalid, NotFound
from cortex.ledger.chain import LogAppender
from cortex.memory.gate.time_view import compute_effective_now
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Access, Cli, Order, Private, Request, Steps, operation


class ImportedDocument(Result, frozen=True, kw_only=True):
    """An imported document: its name in fact keys, its number of current facts, and the time of its last change."""

    name: str
    facts: int
    changed_at: str
    followed: Annotated[bool, Meta(description="True if its file is imported again whenever it changes.")] = False
    private: Annotated[bool, Meta(description="True if its facts stay on this machine.")] = False


class FollowedPath(Result, frozen=True, kw_only=True):
    """A path that this machine follows, for the listed project or for `user`.

    `kind` is `file`, `folder`, `rules` (found by discovery), `team` (shared through git) or `notes` (kept by clients).
    `paused` says why changes do not count at present. `problems` says, by path, why files could not be imported.
    If `is_adopted`, this clone follows the path because the project does. `held` says why it leaves changed files to
    another clone.
    """

    path: str
    kind: str
    project: str
    paused: str | None = None
    problems: dict[str, str] = {}
    is_adopted: bool = False
    held: str | None = None


class FollowedEntry(Result, frozen=True, kw_only=True):
    """A project's decision to follow a path, or to stop. The id is a hash of its name. The latest decision counts."""

    id: Annotated[str, Meta(pattern=r"\A[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\Z", extra={"form": "a UUID"})]
    is_followed: bool
    micros: Annotated[int, Meta(description="Its Unix time in microseconds. 0 means now.", ge=0)] = 0


class FollowedChanged(Command[None], frozen=True, kw_only=True, tag="followed_changed"):
    """The command that records decisions, except those that a later one has overruled."""

    order: ClassVar[Order] = "gossip"

    project: str
    entries: tuple[FollowedEntry, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        known = team.read_followed(tx, self.project)
        for entry in self.entries:
            last, _ = known.get(entry.id, (0, False))
            now = max(times.to_micros(self.at), last + 1)
            micros = min(entry.micros or now, now)
            if micros > last:
                team.write_followed(log, self.project, entry.id, micros, is_followed=entry.is_followed)


class ImportedDocuments(Result, frozen=True, kw_only=True):
    """A project's documents, sorted by name. If `ended` is true, the counts are of the facts that were just ended."""

    project: str
    documents: list[ImportedDocument]
    ended: bool = False
    next: Annotated[str | None, Meta(description="The cursor of the next page.")] = None
    erased: Annotated[bool, Meta(description="True if the counted facts were erased.")] = False
    followed: list[FollowedPath] = []
    unfollowed: Annotated[list[str], Meta(description="The names and paths that are no longer followed.")] = []
    notes: list[str] = []
    unknown: Annotated[list[str], Meta(description="The names that match no document and no folder of them.")] = []

    @property
    def exit_code(self) -> int:
        return 1 if self.unknown else 0


class ListDocuments(Request[ImportedDocuments], frozen=True, kw_only=True):
    """List imported documents."""

    project: fields.Project | None = None
    limit: fields.Limit = limits.PAGE_MAX
    cursor: fields.Cursor | None = None


@operation(
    "transfer.documents",
    effect="read",
    runs_on="project",
    method="documents",
    cli=(Cli("document list"),),
    http=("GET /v1/documents",),
    access=Access(confined=True),
    steps=Steps(follows_renames=True, following="list_documents"),
    private=Private(route="list_documents"),
)
async def list_documents(ctx: Context, request: ListDocuments) -> ImportedDocuments:
    """List the documents imported into a project, and the paths that are followed."""
    project = fields.project_name(ctx, request.project)

    def read(tx: Tx) -> ImportedDocuments:
        counts = document_facts.count_documents(tx, project, compute_effective_now(tx, ctx.now()))
        names = [name for name in counts if name > (request.cursor or "")]
        page = names[: request.limit]
        documents = [
            ImportedDocument(
                name=name, facts=counts[name][0], changed_at=counts[name][1], private=ctx.settings.is_private_file
            )
            for name in page
        ]
        return ImportedDocuments(project=project, documents=documents, next=page[-1] if page != names else None)

    return await ctx.database.read(read)


async def list_all(
    ask: Callable[[ListDocuments], Awaitable[ImportedDocuments]], project: str | None
) -> list[ImportedDocument]:
    pages = [await ask(ListDocuments(project=project))]
    while pages[-1].next is not None:
        pages.append(await ask(ListDocuments(project=project, cursor=pages[-1].next)))
    return [document for page in pages for document in page.documents]


class EndDocuments(Request[ImportedDocuments], frozen=True, kw_only=True):
    """End the facts of imported documents."""

    names: Annotated[
        list[fields.Key],
        Meta(
            description="Documents as `cortex document list` names them, their folders, or followed paths.",
            min_length=1,
            max_length=limits.IMPORT_FILES_MAX,
        ),
    ]
    project: fields.Project | None = None
    dry_run: Annotated[bool, Meta(description="Only count the facts that would end.")] = False
    missing: Annotated[
        bool, Meta(description="Treat the files as deleted, so that their facts return if they are imported again.")
    ] = False
    keep_facts: Annotated[bool, Meta(description="Only stop following the files.")] = False
    private: (
        Annotated[bool, Meta(description="End the private or the shared document. Default: the private one, if any.")]
        | None
    ) = None
    forget_shared: Annotated[
        bool, Meta(description="Only erase the shared copies of private documents, with all their versions.")
    ] = False
    published: Published | None = None

    def check(self) -> None:
        if self.forget_shared and (self.keep_facts or self.missing or self.private):
            raise Invalid("`forget_shared` cannot be combined with other ways of ending", "pass only one of them")
        if self.keep_facts and self.missing:
            raise Invalid("`keep_facts` and `missing` cannot be combined", "pass only one of them")

    def needs_following(self) -> bool:
        return not self.missing


def make_unfollowed_error(name: str) -> NotFound:
    return NotFound(f"{name!r} is not followed in this project", "`cortex document list` shows what is followed")


@operation(
    "transfer.end_documents",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="end_documents",
    positional=(),
    cli=(Cli("document end NAMES..."),),
    http=("POST /v1/documents/end",),
    access=Access(confined=True, publishes=True),
    steps=Steps(following="end_documents"),
    private=Private(route="end_documents"),
)
async def end_documents(ctx: Context, request: EndDocuments) -> ImportedDocuments:
    """Mark the facts from imported documents as no longer true, and stop following them.

    Reports the number of facts for each document. Their history is kept, so `as_of` still finds them.
    """
    project = fields.project_name(ctx, request.project)
    assert not request.forget_shared, "`documents/following` handles this option"
    if request.private and not ctx.settings.is_private_file:  # The owner's request was routed there.
        raise Invalid("an API key cannot end a private document", "end it with Cortex on your own machine")
    if request.keep_facts:  # `documents/following` handles the request if anything is followed
        raise make_unfollowed_error(request.names[0])
    now = ctx.now()
    is_stop = not (request.missing or request.dry_run)
    if is_stop and await ctx.database.read(lambda tx: bool(team.stamp_followed(tx, project))):
        stops = tuple(FollowedEntry(id=ids.uuid8(name), is_followed=False) for name in dict.fromkeys(request.names))
        await ctx.journal.commit(FollowedChanged(actor=ctx.caller.actor, at=now, project=project, entries=stops))
    ctx = fence_writes(ctx, project, request.published)
    ended = [
        ImportedDocument(
            name=name,
            facts=await document_endings.end_document(
                ctx, name, project, dry_run=request.dry_run, missing=request.missing
            ),
            changed_at=now,
            private=ctx.settings.is_private_file,
        )
        for name in dict.fromkeys(request.names)
    ]
    return ImportedDocuments(project=project, documents=ended, ended=not request.dry_run)
