"""Entry points: the places at which a framework runs code, and past which a search for tests cannot go."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from cortex.code.answers.phrases import join_some
from cortex.code.units import Unit

UNCALLED = "no known caller"
COMPUTED_URL = "computed URL"

_NAMED_ENTRIES_MAX = 2
_DECORATOR_KINDS = {
    "signal handler": re.compile(r"receiver|connect(_via)?|listens_for|hookimpl"),
    "middleware": re.compile(r"middleware"),
    "request hook": re.compile(
        r"(before|after|teardown)_\w+|\w*(_processor|_preprocessor|url_defaults|_loader|selector)|on_event|verify_\w+"
    ),
    "error handler": re.compile(r"\w*(error_?|exception_|unauthorized_)handler"),
    "template tag": re.compile(r"filter|(\w+_)?tag|\w*template_(filter|global|test)"),
    "task": re.compile(r"(\w+_)?(task|job)|actor|Scheduled"),
    "command": re.compile(r"command|group|callback"),
    "route": re.compile(r"(?i)(\w+_)?route|websocket|(http)?(get|post|put|patch|delete)|\w+Mapping"),
}
# Code of these kinds runs without being named, so any test may reach it.
AMBIENT_KINDS = frozenset({"signal handler", "middleware", "request hook", "error handler", "setting"})


class OpenEntry(NamedTuple):
    """A place at which the search for tests ended. If it `is_ambient`, any test may reach it."""

    kind: str
    address: str
    is_ambient: bool = False
    # The number of steps from the changed code.
    depth: int = 0
    # True if only a match by name connects it to the changed code.
    is_guess: bool = False


def classify_entry(path: str, unit: Unit) -> str:
    """Return the kind of entry point that a symbol is declared as, or ""."""
    for decorator in unit.decorators:
        name = decorator.partition("(")[0].rpartition(".")[2].strip("@#[]")
        for kind, pattern in _DECORATOR_KINDS.items():
            if pattern.fullmatch(name):
                return kind
    if unit.name == "urlpatterns":
        return "route"
    if unit.kind == "class" and unit.name.endswith("Middleware"):
        return "middleware"
    return "command" if unit.name == "Command" and "management/commands/" in path else ""


def describe_entries(outcome: str, entries: Iterable[OpenEntry]) -> str:
    ordered = sorted(entries, key=lambda entry: (not entry.is_ambient, entry.kind == COMPUTED_URL, entry.depth))
    places = join_some(list(dict.fromkeys(f"{entry.address} ({entry.kind})" for entry in ordered)), _NAMED_ENTRIES_MAX)
    return f"{outcome}, because the search could not follow {places}."
