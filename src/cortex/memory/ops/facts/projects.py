"""Operations on projects: list and rename."""

import asyncio
from functools import partial
from typing import Annotated

from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.base.result import Incomplete, Result
from cortex.base.subscribed_projects import refuse_subscribed
from cortex.db.connect import Tx
from cortex.errors import Conflict, Invalid
from cortex.memory.facts.application_data import PROGRESS_TYPE
from cortex.memory.gate import gated
from cortex.memory.gate.filters import build_system_filters
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.model import CurrentFacts
from cortex.memory.ops.facts.commands import ProjectRenamed
from cortex.memory.projects.project_aliases import read_renames
from cortex.memory.projects.projects import IN_USE, ProjectRename, find_number, has_facts, has_includes
from cortex.memory.state_records import IncludeRule
from cortex.ops import code_files, fields, refuse_secrets, spelling
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Remote, Request, Steps, Terminal, Tool, operation
from cortex.sessions.kept import recent_sessions
from cortex.sessions.kept.turns import IS_NO_TURN
from cortex.settings import project_detection
from cortex.trust.access.api_key_records import list_gaining_write
from cortex.trust.admission import policy


class ProjectSummary(Result, frozen=True, kw_only=True):
    """A project, its number of unretracted facts, and the time of its last change."""

    name: str
    facts: int
    changed_at: str | None
    current_facts: CurrentFacts
    reviewed: bool = False
    includes: Annotated[list[str], Meta(description="The projects that it includes and the caller may read.")] = []


class RenamedProject(ProjectSummary, frozen=True, kw_only=True):
    """A project after a rename. `admitted` is always 0, because a rename admits no facts."""

    admitted: int = 0


def add_summaries[S: ProjectSummary](shared: S, private: ProjectSummary) -> S:
    """Add up a project's figures from both databases."""
    current = shared.current_facts + private.current_facts
    changed_at = max(filter(None, (shared.changed_at, private.changed_at)), default=None)
    return structs.replace(shared, facts=shared.facts + private.facts, changed_at=changed_at, current_facts=current)


class Projects(Result, frozen=True, kw_only=True, omit_defaults=True):
    """The projects, sorted by name. `current` is the default project, or null if the caller must specify one."""

    projects: list[ProjectSummary]
    current: str | None
    renames: list[ProjectRename] = []
    rules: Annotated[
        list[policy.AdmissionRule],
        Meta(description="For admins: the rules of `project set`. The last match applies."),
    ] = []
    include_rules: Annotated[list[IncludeRule], Meta(description="For admins: the rules of `project include`.")] = []
    notes: list[str] = []
    incomplete: Incomplete = False


class ListProjects(Request[Projects], frozen=True, kw_only=True):
    """List projects."""

    renamed: Annotated[bool, Meta(description="List the renames instead of the projects.")] = False
    project_prefix: fields.ProjectPrefix | None = None

    def check(self) -> None:
        fields.check_prefix(self.project_prefix)

    def spans_projects(self) -> bool:
        return True


@operation(
    "project.list",
    effect="read",
    runs_on="project",
    method="projects",
    returns="projects",
    cli=(Cli("projects"),),
    mcp=Tool("all", title="List projects", hidden=("renamed",)),
    http=("GET /v1/projects",),
    access=Access(confined=True),
    steps=Steps(follows_renames=True),
    private=Private(route="projects"),
    remote=Remote(outage_flag="incomplete"),
    terminal=Terminal(uses_project=True, empty=lambda project: Projects(projects=[], current=project)),
)
async def list_projects(ctx: Context, request: ListProjects) -> Projects:
    """List the projects and their number of current facts."""
    reach = fields.narrow_reach(ctx.reach, request)
    if request.renamed:
        has_key = ctx.caller.grant.key is not None
        renames = await ctx.database.read(partial(read_renames, settings=ctx.settings, has_key=has_key))
        known = [one for one in renames if ctx.reach.includes(one.old) or one.old == ctx.caller.alias]
        visible = [one for one in known if reach.includes(one.new)]
        return Projects(projects=[], current=None, renames=visible)
    within, patterns = reach.to_sql("p.name")

    def read(tx: Tx) -> Projects:
        visible, bindings = TimeView(compute_effective_now(tx, ctx.now())).to_sql()
        rows = tx.execute(
            f"SELECT p.name, count(r.id) FILTER (WHERE {visible}), count(r.id), max(r.recorded_at),"
            f" {policy.build_is_reviewed_sql('p.name')}"
            " FROM project AS p LEFT JOIN revision AS r"
            f" ON r.project_id = p.id AND r.retired_at IS NULL AND r.type <> '{PROGRESS_TYPE}' AND {IS_NO_TURN}"
            f" WHERE {within} AND {IN_USE} GROUP BY p.name ORDER BY p.name",
            patterns | bindings,
        )
        rules = [rule for rule in policy.list_rules(tx) if ctx.caller.grant.administers(rule.pattern)]
        listed = Projects(
            projects=[
                ProjectSummary(name=name, facts=total, changed_at=at, current_facts=count, reviewed=bool(is_reviewed))
                for name, count, total, at, is_reviewed in rows
            ],
            rules=[rule for rule in rules if reach.includes(rule.pattern)],
            current=ctx.caller.project if ctx.reach.includes(ctx.caller.project) else None,
        )
        return _add_includes(tx, ctx, listed) if has_includes(tx) else listed

    return await ctx.database.read(read)


def _add_includes(tx: Tx, ctx: Context, listed: Projects) -> Projects:
    from cortex.memory.gate import includes  # most databases have none

    rules = [rule for rule in includes.list_rules(tx) if ctx.reach.includes(rule.project)]
    summaries = [
        structs.replace(summary, includes=list(includes.read_included(tx, summary.name, rules)))
        for summary in listed.projects
    ]
    if not ctx.caller.grant.allows("admin"):
        return structs.replace(listed, projects=summaries)
    administers = ctx.caller.grant.administers
    names = [summary.name for summary in summaries]
    notes = includes.describe_suspended(rules, names, partial(policy.is_reviewed, tx))
    included = sorted({name for summary in summaries for name in summary.includes})
    notes += [f"{name} is included, but no longer exists" for name in included if not has_facts(tx, name)]
    return structs.replace(
        listed,
        projects=summaries,
        include_rules=[rule for rule in rules if ctx.reach.includes(rule.pattern) and administers(rule.pattern)],
        notes=notes,
    )


class RenameProject(Request[RenamedProject], frozen=True, kw_only=True):
    """Rename a project."""

    old: Annotated[str, Meta(description="The project's current name.", min_length=1, max_length=limits.NAME_CHARS_MAX)]
    new: Annotated[str, Meta(description="The project's new name.", min_length=1, max_length=limits.NAME_CHARS_MAX)]
    join: Annotated[
        bool, Meta(description="If a project with the new name exists, merge the two. This cannot be undone.")
    ] = False

    def list_projects(self) -> list[str | None]:
        return [self.old]

    def get_new_project_name(self) -> str:
        return self.new


@operation(
    "project.rename",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="rename_project",
    cli=(Cli("project rename OLD NEW", completes="project"),),
    mcp=Tool("all", title="Rename a project", hidden=("join",)),
    http=("POST /v1/projects/{old}/rename",),
    access=Access(scope="admin", confined=True),
    steps=Steps(following="rename_project"),
    private=Private(route="rename_project"),
)
async def rename(ctx: Context, request: RenameProject) -> RenamedProject:
    """Rename a project.

    The project keeps its facts and their history. If it is the current folder's project, the command line saves the
    new name in .cortex.toml.
    """
    old = project_detection.check_name(request.old)
    new = project_detection.check_name(request.new)
    if project_detection.USER in (old, new):
        raise Invalid(
            f"the project name {project_detection.USER!r} is reserved for personal facts", "choose another name"
        )
    if (existing := await spelling.spell_project(ctx, new)) != old:
        new = existing
    for name in (old, new):
        ctx.caller.grant.check_project(name)
        refuse_subscribed(name, "rename a project from or to")
        ctx.caller.grant.refuse_read_only(name)
    refuse_secrets.check_identifier("new name", new, "choose another name")
    await _keep_read_only(ctx, old, new)
    move_workspaces = await asyncio.to_thread(code_files.load_workspace_mover, ctx.settings)  # may refuse
    is_deleted = await ctx.database.read(lambda tx: find_number(tx, new) is not None and not has_facts(tx, new))
    join = request.join or is_deleted
    from cortex.trust.ops.admission import project_policy  # listing projects does not need it

    await project_policy.prepare_rename(ctx, old, new, join=join)
    facts = await ctx.journal.commit(ProjectRenamed(actor=ctx.caller.actor, at=ctx.now(), old=old, new=new, join=join))
    if move_workspaces:
        await asyncio.to_thread(move_workspaces, ctx.settings.code_folder, old, new)
    await asyncio.to_thread(recent_sessions.rename_project, ctx.settings, old, new)
    filters = build_system_filters((new,))
    current = await ctx.database.read(lambda tx: gated.count(tx, filters, as_of=compute_effective_now(tx, ctx.now())))
    is_reviewed = await ctx.database.read(partial(policy.is_reviewed, project=new))
    return RenamedProject(name=new, facts=facts, changed_at=ctx.now(), current_facts=current, reviewed=is_reviewed)


async def _keep_read_only(ctx: Context, old: str, new: str) -> None:
    ctx.caller.grant.refuse_read_only(old)
    if keys := await ctx.database.read(partial(list_gaining_write, old=old, new=new)):
        named = ", ".join(keys) if ctx.caller.grant.has_all_projects else format_count(len(keys), "API key")
        raise Conflict(
            f"cannot rename {old!r}: it is read-only for {named}, and would be writable as {new!r}",
            "first add the new name with `cortex key update NAME --read-projects`, or remove the old one",
        )
