"""Objects that the tree gives to other code, which can call their methods although they have no base class."""

import re
from collections.abc import Iterator

from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.type_family import list_descendants
from cortex.code.units import UnitId

# The name by which a method refers to its object, in each language in which an object needs no declared interface.
_SELF = {
    **dict.fromkeys(("python", "ruby"), "self"),
    **dict.fromkeys(("javascript", "typescript", "tsx"), "this"),
    "php": "$this",
}
# These three match the code before an expression.
_ARGUMENT_OR_ITEM = re.compile(r"""(?:[(\[,]|=>|["']\s*:|[{(,]\s*\w+ ?[:=])\s*\Z""")
_ASSIGNMENT = re.compile(r"(?m)^[ \t]*(?:(?:const|let|var) )?(?P<target>[^\s:=]+)(?:: [^=\n]+)? ?= ?\Z")
_RETURN = re.compile(r"\b(?:return|yield) \Z")
_NO_MEMBER_FOLLOWS = r"(?!(?:\.new)?(?:\([^()]*\))?(?:\.(?!new\b)|->))"
_OWN_VARIABLE = re.compile(r"(?:self\.|this\.|\$this->|[$@])?\w+")
_FIRST_PARAMETER = re.compile(r"def \w+\((\s*)self\b")
# Built-in functions that call no ordinary method of their arguments.
_INERT_CALL = re.compile(
    r"\b(?:print|len|str|repr|id|hash|type|super|isinstance|[gs]etattr|hasattr|iter|list|format|append|add|remove|push"
    r"|bind|call|apply|log|debug|info|__\w+__)$"
)


def find_passed_instance(inquiry: Inquiry, owners: list[UnitId]) -> str | None:
    """Return a `path:line` at which an instance of the types or their subtypes may reach code outside the tree."""
    own_name = _SELF.get(inquiry.view.language(owners[0].path) or "")
    if own_name is None:
        return None
    key = find_passed_instance, *owners
    place: str | None = (
        inquiry.view.memo[key] if key in inquiry.view.memo else _search_family(inquiry, owners, own_name)
    )
    if not inquiry.partial:
        inquiry.view.memo[key] = place
    return place


def _search_family(inquiry: Inquiry, owners: list[UnitId], own_name: str) -> str | None:
    for owner in list_descendants(inquiry, owners):
        definition = inquiry.get_unit(owner)
        lines = _find_outside_calls(inquiry, owner.path, own_name)
        if line := next((one for one in lines if definition.line <= one <= definition.end_line), None):
            return f"{owner.path}:{line}"
        for edge in inquiry.ask(inquiry.resolver.callers, owner):
            if line := _follow_instance(inquiry, owner, edge.source.path, edge.line):
                return f"{edge.source.path}:{line}"
    return None


def _follow_instance(inquiry: Inquiry, owner: UnitId, path: str, line: int) -> int | None:
    """Return the line that passes on the instance which `line` creates."""
    # The previous line may open the list of arguments.
    text = "\n".join(inquiry.read_lines(path)[max(line - 2, 0) : line])
    name = re.escape(inquiry.get_unit(owner).name)
    creation = re.compile(rf"(?:new )?(?:\w*[.\\]|\w+::)*\b{name}\b{_NO_MEMBER_FOLLOWS}")
    for match in creation.finditer(text, text.rfind("\n") + 1):
        before = text[: match.start()]
        if _ARGUMENT_OR_ITEM.search(before) or (_RETURN.search(before) and not _has_called_method(inquiry, owner)):
            return line
        if assignment := _ASSIGNMENT.search(before):
            if not _OWN_VARIABLE.fullmatch(assignment["target"]):
                return line
            return next(_find_outside_calls(inquiry, path, assignment["target"]), None)
    return None


def _has_called_method(inquiry: Inquiry, owner: UnitId) -> bool:
    """Check whether code outside a class calls one of its public methods."""
    members = inquiry.list_members(owner)
    methods = (one for one in members if inquiry.get_unit(one).kind == "method" and inquiry.get_unit(one).exported)
    edges = (edge for one in methods for edge in inquiry.ask(inquiry.resolver.callers, one))
    return any(edge.kind == "call" and edge.source not in members for edge in edges)


def _find_outside_calls(inquiry: Inquiry, path: str, variable: str) -> Iterator[int]:
    """Yield the lines that pass a variable to a function outside the tree, or that list it on a line of its own."""
    value = re.compile(rf"(?:[(\[,:=]|=>|^)\s*{re.escape(variable)}\s*[,)\]}}]")
    text = _FIRST_PARAMETER.sub(r"\1", "\n".join(inquiry.read_lines(path)))
    for number, line in enumerate(text.split("\n"), 1):
        if variable in line and value.search(line):
            calls = [edge for edge in inquiry.ask(inquiry.resolver.calls_in, path) if edge.line == number]
            if not calls or any(edge.target is None and not _INERT_CALL.search(edge.name) for edge in calls):
                yield number
