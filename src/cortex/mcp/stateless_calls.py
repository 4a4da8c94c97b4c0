"""Rules for calls to a server with several workers, which stores no session state and cannot ask for roots."""

from dataclasses import replace
from typing import Any

from msgspec import structs

from cortex.base.request_base import has_project
from cortex.errors import Invalid
from cortex.ops.context import Caller
from cortex.ops.operation import Operation, Request
from cortex.settings.project_detection import check_name

_NO_ROOTS = "a server with several workers cannot ask this client for its roots"
_URL_ADVICE = "add `?project=NAME` to the server's URL"
# The fields that are resolved in the code of the caller's project. A fact's text can mention symbols.
_CODE_FIELDS = ("at", "content", "since")


def place_caller(operation: Operation, request: Request[Any], caller: Caller, *, lacks_roots: bool) -> Caller:
    """Return the caller for one request. Without roots, its project is the one that the request names.

    Raises Invalid if the request might use another project or workspace than it would in a session.
    """
    is_project_unknown = lacks_roots and not _has_one_project(caller)
    fields = structs.asdict(request)
    is_code = operation.order == "home"
    is_write = operation.effect != "read"
    uses_default_workspace = is_code and fields.get("workspace", "") is None and fields.get("tree") is None
    # In a session, the default is the workspace that the client created last.
    if uses_default_workspace and (is_project_unknown or is_write):
        raise Invalid(
            "the call names no workspace, and a server with several workers has no default", "pass `workspace`"
        )
    if not is_project_unknown:
        return caller
    names = set(request.list_projects())
    if len(names) > 1 and all(names):
        raise Invalid(f"the call names several projects, and {_NO_ROOTS}", "send one call for each project")
    if len(names) == 1 and (name := next(iter(names))):
        return replace(caller, project=check_name(name))
    if is_code and not has_project(request):
        if not is_write or "workspace" in fields:
            return caller
    elif (request.list_fact_ids() or request.spans_projects()) and not any(map(fields.get, _CODE_FIELDS)):
        return caller
    advice = f"pass `project`, or {_URL_ADVICE}" if names or has_project(request) else _URL_ADVICE
    raise Invalid(f"the call names no project, and {_NO_ROOTS}", advice)


def refuse_default_project(caller: Caller) -> None:
    """Raise Invalid for a caller without roots, unless its API key decides the project."""
    if not _has_one_project(caller):
        raise Invalid(f"the project is unknown: {_NO_ROOTS}", _URL_ADVICE)


def _has_one_project(caller: Caller) -> bool:
    patterns = caller.grant.projects
    return patterns is not None and len(patterns) == 1 and "*" not in patterns[0]
