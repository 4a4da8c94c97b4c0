"""The choice between this machine and one of its servers, by the projects and facts that a request names."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from msgspec import Struct

from cortex.base.request_base import Request
from cortex.db.connect import Tx, query_value
from cortex.errors import Invalid, NotFound
from cortex.memory.facts import lookup
from cortex.memory.facts.lookup import PROJECT_OF_FACT
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.ops.context import Context
from cortex.settings.connections import Connection
from cortex.settings.project_detection import USER


class LocatedFact(NamedTuple):
    """A fact that is or was in one of this machine's databases."""

    id: str
    project: str
    is_private: bool = False


class RequestDestination(NamedTuple):
    """A project of a request, and its server. Without a `connection`, the request runs on this machine."""

    project: str
    connection: Connection | None

    def describe(self) -> str:
        return f"{self.project!r} is on {self.connection.url if self.connection else 'this machine'}"


def find_destination(connections: Sequence[Connection], project: str) -> RequestDestination:
    return RequestDestination(project, next((each for each in connections if each.binds(project)), None))


async def locate_facts(ctx: Context, private: Context | None, names: Sequence[str]) -> dict[str, LocatedFact]:
    """Look up ids on this machine. A fact that exists wins over an erased one, whose project is still recorded."""
    located: dict[str, LocatedFact] = {}
    for forgotten in (False, True):
        for source in filter(None, (private, ctx)):
            if missing := [name for name in names if name not in located]:
                is_private = source is private and not forgotten  # an erased one may have been shared
                read = partial(_read_projects, names=missing, forgotten=forgotten, is_private=is_private)
                located |= await source.database.read(read)
    return located


def _read_projects(tx: Tx, names: Sequence[str], *, forgotten: bool, is_private: bool) -> dict[str, LocatedFact]:
    located = {}
    for name in names:
        with suppress(NotFound):
            fact_id = lookup.resolve(tx, name, EVERYWHERE, forgotten=forgotten, rewound=True)
            located[name] = LocatedFact(fact_id, str(query_value(tx, PROJECT_OF_FACT, (fact_id,))), is_private)
    return located


def choose_destination(
    connections: Sequence[Connection], request: Request[Struct], located: dict[str, LocatedFact], current: str
) -> RequestDestination:
    """Return the only destination of a request from the project `current`. Raises Invalid if it needs several."""
    projects = [project or current for project in request.list_projects()]
    if projects == [USER] and request.list_fact_ids():
        projects = []  # `user` is private, so the facts that are to be replaced or moved decide.
    is_unknown = any(name not in located for name in request.list_fact_ids())
    if is_unknown and not any(find_destination(connections, project).connection for project in projects):
        projects.append(current)  # Only this project's server is asked for the id.
    projects += [fact.project for fact in located.values() if not fact.is_private]
    # Every destination includes the private database, so its facts decide only if nothing else does.
    projects = projects or [fact.project for fact in located.values()] or [current]
    first, *others = (find_destination(connections, project) for project in dict.fromkeys(projects))
    if other := next((each for each in others if each.connection != first.connection), None):
        raise Invalid(
            f"cannot change two memories in one request: {first.describe()}, but {other.describe()}",
            "make a request for each; to move a fact, store its text in the new project and forget the old fact",
        )
    return first
