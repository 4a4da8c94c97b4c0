"""Narrows a caller's permissions: to one user of an application, to none of them, or to a contributor's."""

from dataclasses import replace
from functools import partial

from cortex.admin.customers import has_customers, hide_customers
from cortex.base.user_projects import is_user_project
from cortex.ops.context import Context, PrivateHandle
from cortex.ops.fields import FilteredRequest
from cortex.ops.operation import Operation
from cortex.trust.admission.policy import has_reviewed

_NO_PRIVATE_DATABASE = PrivateHandle()


def confine(ctx: Context, project: str | None = None) -> Context:
    """Return the context without other projects, the private database and the working folder, if it is a user's.

    `project` replaces the default project. Raises Forbidden if the caller's API key has no access to that user.
    """
    project = project or ctx.caller.project
    if not is_user_project(project):
        return ctx
    if _is_confined(ctx, project):
        return ctx
    caller = replace(ctx.caller, project=project, grant=ctx.caller.grant.confine_to(project), folder=None)
    return replace(ctx, caller=caller, private=_NO_PRIVATE_DATABASE)


def hide_app_users(ctx: Context) -> Context:
    """Return the context without the projects of an application's users, unless it is a user's."""
    if is_user_project(ctx.caller.project):
        return ctx
    return replace(ctx, caller=replace(ctx.caller, grant=ctx.caller.grant.hide_app_users()))


async def hide_customers_from_agent(ctx: Context, request: object) -> Context:
    """Leave an application's customers out of an agent's search, briefing or list of all projects."""
    caller = ctx.caller
    if not (caller.face == "mcp" or caller.for_model or caller.shell_agent):
        return ctx
    if not (isinstance(request, FilteredRequest) and request.all_projects and request.project_prefix is None):
        return ctx
    if not await ctx.database.read(has_customers):  # a limited caller's reads cost more
        return ctx
    grant = await ctx.database.read(partial(hide_customers, grant=caller.grant))
    return replace(ctx, caller=replace(caller, grant=grant))


def act_as_agent(ctx: Context, shell_agent: str | None) -> Context:
    """Return the owner's context for a command that runs in this agent's shell, or in a person's for None."""
    caller = replace(ctx.caller, shell_agent=shell_agent)
    # Without reviewed projects, an agent may tidy its user's own memory as that user.
    if shell_agent and ctx.database is not None and ctx.database.read_blocking(has_reviewed):
        caller = replace(caller, actor=ctx.settings.agent or shell_agent, for_model=True)
    return replace(ctx, caller=caller)


def lower_agent(ctx: Context, operation: Operation) -> Context:
    """Return the context in which a maintainer's agent writes as a contributor. It keeps the MCP tools for files."""
    caller = ctx.caller
    if not (caller.for_model or caller.face == "mcp") or caller.grant.key is None or not caller.grant.allows("admin"):
        return ctx
    if operation.effect == "read" or (operation.runs_on == "machine" and operation.mcp is not None):
        return ctx
    return replace(ctx, caller=replace(caller, grant=replace(caller.grant, scope="write", is_lowered=True)))


def _is_confined(ctx: Context, project: str) -> bool:
    caller = ctx.caller
    is_narrowed = caller.grant.is_user_view and caller.project == project and caller.grant.reach.patterns == (project,)
    return is_narrowed and caller.folder is None and ctx.private is _NO_PRIVATE_DATABASE
