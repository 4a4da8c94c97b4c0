"""The operation with which a subscriber reads a project."""

from typing import Annotated

from msgspec import Meta

from cortex.base.subscribed_projects import is_subscribed_project
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.memory.projects import projects
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Request, operation
from cortex.settings.project_detection import USER
from cortex.sync.ops.subscriptions.commands import SubscriberSeen, commit_as_server
from cortex.sync.subscriptions import feed, readers
from cortex.sync.subscriptions.feed import Feed
from cortex.sync.subscriptions.publishing import PublishedProject
from cortex.trust.ops.ledger.growth import ensure_own_log

FEED_PATH = "/v1/feed"


class ReadFeed(Request[Feed], frozen=True, kw_only=True):
    """Read a project as a subscriber."""

    project: Annotated[fields.Project, Meta(description="The project to copy.")]
    logs: Annotated[
        dict[feed.Origin, feed.Size],
        Meta(description="The size of each log's last verified checkpoint, by origin.", max_length=feed.LOGS_MAX),
    ] = {}
    buckets: Annotated[
        dict[feed.Digest, feed.Digest], Meta(description="The digests of the copy's buckets.", max_length=feed.BUCKETS)
    ] = {}
    facts_wanted: Annotated[
        list[feed.RemoteId],
        Meta(description="The ids of the facts to send, instead of comparing buckets.", max_length=feed.PAGE_FACTS_MAX),
    ] = []

    def check(self) -> None:
        check_publishable(self.project)


def check_publishable(project: str) -> None:
    if project.lower() == USER or is_user_project(project):
        raise Invalid(f"cannot subscribe to {project!r}: it holds personal facts", "name a team's project")
    if is_subscribed_project(project.lower()):
        raise Invalid(f"cannot subscribe to {project!r}: it is a copy itself", "subscribe at its own source server")


@operation(
    "project.feed",
    effect="read",
    runs_on="project",
    method="read_feed",
    http=(f"POST {FEED_PATH}",),
    example={"project": "acme/handbook"},
    access=Access(confined=True, allows_tokens=False),
)
async def read_feed(ctx: Context, request: ReadFeed) -> Feed:
    """Read a project's current, admitted facts with their proofs, as `project subscribe` does.

    The server records that the API key's holder keeps a copy.
    """
    project = fields.project_name(ctx, request.project)
    check_publishable(project)  # an alias may have led to another name
    key_name = ctx.caller.grant.key_name
    now = ctx.now()

    def is_new_reader(tx: Tx) -> bool:
        # A preview sends neither a checkpoint nor ids.
        is_copying = bool(request.logs or request.facts_wanted) and projects.has_facts(tx, project)
        return key_name is not None and is_copying and readers.is_due(tx, project, key_name, now)

    def read(tx: Tx) -> Feed:
        publication = PublishedProject(tx, ctx.node_key, project, request.logs, now)
        if request.facts_wanted:
            return publication.fetch(request.facts_wanted)
        return publication.compare(request.buckets)

    await ensure_own_log(ctx)
    if await ctx.database.read(is_new_reader):
        await commit_as_server(ctx, SubscriberSeen(actor=readers.name_actor(str(key_name)), at=now, project=project))
    return await ctx.database.read(read)
