"""Confines a caller whose default project belongs to an application's user to that project."""

from dataclasses import replace

from cortex.base.user_projects import is_user_project
from cortex.ops.context import Context, PrivateHandle

_NO_PRIVATE_DATABASE = PrivateHandle()


def confine(ctx: Context) -> Context:
    """Return the context without other projects, the private database and the working folder, if it is a user's.

    Raises Forbidden if the caller's API key has no access to that user.
    """
    if not is_user_project(ctx.caller.project):
        return ctx
    caller = replace(ctx.caller, grant=ctx.caller.grant.confine_to(ctx.caller.project), folder=None)
    return replace(ctx, caller=caller, private=_NO_PRIVATE_DATABASE)
