"""Refusal of the calls that depend on what a session remembers, if a server with several workers keeps none."""

from typing import Any

from msgspec import structs

from cortex.base.request_base import has_project
from cortex.errors import Invalid
from cortex.ops.context import Caller
from cortex.ops.operation import Operation, Request

_NO_ROOTS = "a server with several workers cannot ask this client for its roots"
_URL_ADVICE = "add `?project=NAME` to the server's URL"


def check(operation: Operation, request: Request[Any], caller: Caller, *, misses_roots: bool) -> None:
    """Raise Invalid if the request might reach another project or workspace than with a session."""
    patterns = caller.grant.reach.patterns
    if patterns is not None and len(patterns) == 1 and "*" not in patterns[0]:
        misses_roots = False  # the API key allows only one project
    fields = structs.asdict(request)
    is_code = operation.order == "home"
    if is_code and fields.get("workspace", "") is None and fields.get("tree") is None:
        # In a session, the default is the workspace that the client created last.
        if misses_roots or operation.effect != "read":
            raise Invalid(
                "the call names no workspace, and a server with several workers remembers none", "pass `workspace`"
            )
    elif misses_roots and is_code and operation.effect != "read" and "workspace" not in fields:
        raise Invalid(f"the project is unknown: {_NO_ROOTS}", _URL_ADVICE)
    if misses_roots and _uses_default_project(request):
        raise Invalid(f"the call names no project, and {_NO_ROOTS}", f"pass `project`, or {_URL_ADVICE}")


def _uses_default_project(request: Request[Any]) -> bool:
    if names := request.list_projects():
        return not all(names)
    return has_project(request) and not (request.list_fact_ids() or request.spans_projects())
