"""Directs a request for an alias (`memory/projects/project_aliases.py`) to the renamed project."""

from collections.abc import Mapping
from dataclasses import replace

from msgspec import Struct

from cortex.base.request_base import Request, replace_projects
from cortex.errors import Conflict, Forbidden
from cortex.ops.context import Caller
from cortex.ops.operation import Operation


def redirect_request[R: Struct](
    caller: Caller, operation: Operation, request: Request[R], present: Mapping[str, str]
) -> tuple[Caller, Request[R]]:
    """Replace the aliases in `present` by the names that they lead to, if the caller may access those."""
    reach = caller.grant.reach
    visible = {old: new for old, new in present.items() if reach.includes(new)}
    for name in request.list_targets(caller.project):
        if name in visible and (operation.steps.removes or request.get_new_project_name()):
            raise Conflict(
                f"nothing was changed: the project {name!r} was renamed to {visible[name]!r}",
                "if you mean that project, specify its new name; if you connected only the old one, connect it first",
            )
        if name in present and operation.serving.growing:
            refuse_recreating(caller, name, present[name])
    if caller.project in visible:
        caller = replace(caller, project=visible[caller.project], alias=caller.project)
    return caller, replace_projects(request, visible)


def refuse_recreating(caller: Caller, alias: str, present: str) -> None:
    """Raise Forbidden if the caller's store would create a project, which would end the alias for everyone."""
    reach = caller.grant.reach
    if reach.includes(alias) and not reach.includes(present):
        raise Forbidden(
            f"the project {alias!r} was renamed, and {caller.grant.credential} has no access to its new name",
            caller.grant.advise_asking("for the new name"),
        )
