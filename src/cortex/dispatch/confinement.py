"""Confines a caller to the project of one user of an application, or keeps it out of all such projects."""

from dataclasses import replace

from cortex.base.user_projects import is_user_project
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.context import Context, PrivateHandle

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
    grant = ctx.caller.grant
    reach = ProjectAccess(grant.reach.patterns, grant.reach.prefix, grant.reach.hidden, hides_app_users=True)
    return replace(ctx, caller=replace(ctx.caller, grant=replace(grant, reach=reach)))


def _is_confined(ctx: Context, project: str) -> bool:
    caller = ctx.caller
    is_narrowed = caller.grant.is_user_view and caller.project == project and caller.grant.reach.patterns == (project,)
    return is_narrowed and caller.folder is None and ctx.private is _NO_PRIVATE_DATABASE
