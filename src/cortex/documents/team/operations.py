"""The operations of team memory. They use no git, so they also run on a team server."""

from typing import ClassVar

from cortex.base import times
from cortex.db.connect import Tx
from cortex.documents.entries import versions
from cortex.documents.imports.import_changes import ImportedChange
from cortex.documents.stored import team
from cortex.documents.team import matching
from cortex.documents.team.model import (
    LinkTeamFiles,
    ReadTeamMemory,
    TeamLink,
    TeamMemory,
    TeamUpdate,
    TeamVersion,
    UpdateTeamMemory,
)
from cortex.documents.team.planning import TeamPlan
from cortex.errors import Forbidden, NotFound, RevisionConflict
from cortex.ledger.chain import LogAppender
from cortex.memory.changes import facts
from cortex.memory.facts import lookup
from cortex.memory.gate.filters import build_system_filters
from cortex.memory.gate.labels import has_state
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import Fact, is_resolved_false
from cortex.memory.ops.facts import replacing
from cortex.memory.ops.facts.write_guard import may_publish, note_first_shares, require_publisher
from cortex.memory.ops.private.files import BothFiles
from cortex.memory.state_records import ASSESSMENTS
from cortex.memory.versions import replacements
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Access, Order, Private, Serving, Steps, operation
from cortex.sessions.kept import captured
from cortex.settings.project_detection import USER
from cortex.trust.admission import proposals


class TeamFilesLinked(Command[None], frozen=True, kw_only=True, tag="team_files_linked"):
    """The command that links facts to the files that they were written to."""

    order: ClassVar[Order] = "gossip"

    project: str
    links: tuple[TeamLink, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for link in self.links:
            team.write_link(tx, log, link.fact, self.project, link.file, link.revision)


class TeamFilesRead(Command[None], frozen=True, kw_only=True, tag="team_files_read"):
    """The command that applies all changes of a commit at once, unless another clone was read since `before`."""

    order: ClassVar[Order] = "gossip"

    project: str
    before: TeamVersion | None
    after: TeamVersion
    changes: tuple[ImportedChange, ...]
    twins: tuple[str, ...]
    continued: tuple[tuple[str, str], ...] = ()

    def apply(self, tx: Tx, log: LogAppender) -> None:
        is_stale = any(one.if_revision is None and captured.is_used(tx, one.new.id) for one in self.changes)
        if is_stale or _read_version(tx, self.project, self.after.repository) != self.before:
            raise _make_race_error()
        for change in self.changes:
            if change.if_revision is None:
                facts.insert(tx, log, change.new)
            else:
                facts.revise(tx, log, change.new, change.if_revision)
        for earlier_id, later_id in self.continued:
            versions.continue_statement(tx, log, earlier_id, later_id, self.project)
        for fact_id in self.twins:
            team.write_link(tx, log, fact_id, self.project, team.NO_FILE, 1)
        _replace_proposals(tx, log, self.project, [*(change.new.id for change in self.changes), *self.twins])
        encoded = self.after.seconds.to_bytes(8) + self.after.number.to_bytes(4) + bytes.fromhex(self.after.commit)
        team.write_version(log, self.project, self.after.repository, encoded)


def _replace_proposals(tx: Tx, log: LogAppender, project: str, fact_ids: list[str]) -> None:
    """Replace each waiting proposal by the published fact that has its text, unless it would also end another fact."""
    if not (fact_ids and (waiting := proposals.list_waiting(tx, build_system_filters((project,)), log.ts))):
        return

    def read_in_force(ids: list[str]) -> list[Fact]:
        current = (lookup.get_current(tx, fact_id) for fact_id in ids)
        unended = (fact for fact in current if not (fact.retired_at or matching.has_ended(fact, log.ts)))
        return [fact for fact in unended if not (is_resolved_false(fact) or replacements.read_link(fact))]

    published = {team.normalize_text(fact.content): fact for fact in read_in_force(fact_ids)}
    for proposal in read_in_force(waiting):
        fact = published.get(team.normalize_text(proposal.content))
        if fact and all(old.id == fact.id for old in proposals.list_displaced(tx, proposal, log.ts)):
            # After a retraction, its author's sessions would be told that the text is wrong.
            replacing.end_replaced(tx, log, fact, [proposal.id], since=log.ts, now=log.ts, reach=EVERYWHERE)


@operation(
    "team.read",
    effect="read",
    runs_on="project",
    method="team_memory",
    http=("GET /v1/team",),
    access=Access(confined=True),
    steps=Steps(following="none"),
)
async def read_team_memory(ctx: Context, request: ReadTeamMemory) -> TeamMemory:
    """Show which facts were shared through git, and which commits were read."""
    project = fields.project_name(ctx, request.project)

    def read(tx: Tx) -> TeamMemory:
        linked = matching.read_linked_facts(tx, project, compute_effective_now(tx, ctx.now()))
        names = {one.state.repository for one in linked if one.state} | set(filter(None, [request.repository]))
        return TeamMemory(
            versions=[version for name in sorted(names) if (version := _read_version(tx, project, name))],
            links=[
                TeamLink(fact=fact_id, file=file_id, revision=max(revision, 1))
                for fact_id, (file_id, revision) in team.read_links(tx, project).items()
                if file_id != team.NO_FILE
            ],
            awaited=[one.shared_as for one in linked if one.shared_as and one.standing == "awaited"],
        )

    return await ctx.database.read(read)


@operation(
    "team.link",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="link_team_files",
    http=("POST /v1/team/links",),
    access=Access(confined=True, publishes=True),
    private=Private(route="team_links"),
)
async def link_team_files(ctx: Context, request: LinkTeamFiles) -> TeamMemory:
    """Record that facts were written to team files, so that they follow those files. `cortex share` calls this."""
    project = _name_project(ctx, request.project)

    def resolve(tx: Tx, link: TeamLink) -> TeamLink:
        fact = lookup.get_current(tx, lookup.resolve(tx, link.fact, ctx.reach))
        if fact.project != project:
            raise NotFound(f"no fact {link.fact} in the project {project!r}", "pass the fact's own project")
        return TeamLink(fact=fact.id, file=link.file, revision=link.revision)

    def read(tx: Tx) -> tuple[TeamLink, ...]:
        links = tuple(resolve(tx, link) for link in request.links)
        return tuple(link for link in links if not has_state(lookup.get_current(tx, link.fact), "proposed"))

    # A link lets a file end its fact. Without one, the publisher matches the merged file by its text.
    if (links := await ctx.database.read(read)) and await may_publish(ctx, project):
        await ctx.journal.commit(TeamFilesLinked(actor=ctx.caller.actor, at=ctx.now(), project=project, links=links))
    return await ctx.call(ReadTeamMemory(project=project))


@operation(
    "team.update",
    effect="write",
    runs_on="project",
    order="gossip",
    method="update_team_memory",
    http=("POST /v1/team/update",),
    access=Access(confined=True, publishes=True),
    # It lists the files of forgotten facts, whose names contain their first words.
    serving=Serving(growing=True, secret=True),
    steps=Steps(waits_for="hub"),
)
async def update_team_memory(ctx: Context, request: UpdateTeamMemory) -> TeamUpdate:
    """Store, revise and end facts to match the team files of a commit. Cortex calls this for a followed clone."""
    project = _name_project(ctx, request.project)
    await require_publisher(ctx, project)
    before, plan = await ctx.database.read(
        lambda tx: (_read_version(tx, project, request.repository), TeamPlan(tx, ctx, request, project))
    )
    if (before and before.commit) != request.if_commit:
        raise _make_race_error()
    notes = await note_first_shares(ctx, [project]) if plan.changes else []
    if plan.changes or plan.twins or request.commit != request.if_commit:
        # A commit with a date in the future must not lock out later ones.
        seconds = min(request.seconds, times.to_micros(plan.now) // 1_000_000)
        after = TeamVersion(
            repository=request.repository,
            commit=request.commit,
            seconds=max(seconds, before.seconds if before else 0),
            number=before.number + 1 if before else 1,
        )
        command = TeamFilesRead(
            actor=ctx.caller.actor, at=plan.now, project=project, before=before, after=after,
            changes=tuple(plan.changes), twins=tuple(plan.twins), continued=tuple(plan.continued),
        )  # fmt: skip
        await ctx.journal.commit(command)
    stored = sum(change.if_revision is None for change in plan.changes)
    return TeamUpdate(
        stored=stored,
        revised=plan.revised,
        ended=plan.ended,
        problems=plan.problems,
        forgotten=plan.forgotten,
        outdated=plan.outdated,
        notes=[*notes, *plan.notes],
    )


def _name_project(ctx: Context, project: str | None) -> str:
    if (name := fields.project_name(ctx, project)) == USER:
        raise Forbidden("the project `user` cannot have a team memory", "use a repository's own project")
    return name


def _read_version(tx: Tx, project: str, repository: str) -> TeamVersion | None:
    if (data := team.read_version(tx, project, repository)) is None:
        return None
    seconds = int.from_bytes(data[:8])
    number = int.from_bytes(data[8:12])
    return TeamVersion(repository=repository, commit=data[12:].hex(), seconds=seconds, number=number)


def _make_race_error() -> RevisionConflict:
    return RevisionConflict("the team memory was updated from another clone in the meantime", "try again")


OPERATIONS = (read_team_memory, link_team_files, update_team_memory)


async def route_links(both: BothFiles, request: LinkTeamFiles) -> TeamMemory:
    """Drop the assessments of facts that go into the team's files. A server's facts do not show that they did."""
    linked = await both.shared(request)

    def drop_assessments(tx: Tx) -> None:
        for link in request.links:
            ASSESSMENTS.delete(tx, link.fact)

    if both.is_remote:
        await both.ctx.database.write(drop_assessments)
    return linked
