"""The databases that are read together: the shared one and, for its owner, the private one.

A reader builds its filters once. `build_sources` is the only code that adapts them to a database.
"""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from msgspec import structs

from cortex.base.subscribed_projects import PREFIX as SUBSCRIBED
from cortex.db.connect import Tx
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.states import BY_PERSON
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import Fact
from cortex.memory.projects import projects
from cortex.memory.state_records import KEEPS_USER
from cortex.settings import Settings, holds_projects
from cortex.settings.project_detection import USER

# Row ids are unique only within a database. A pooled row id also holds the position of its source, above these bits.
_ROW_BITS = 48


class FactSource(NamedTuple):
    """One database, and the filters for the facts that the reader may see in it."""

    tx: Tx
    filters: Filters


def build_sources(shared: Tx | None, private: Tx | None, filters: Filters) -> list[FactSource]:
    """Return a source for each database that exists, the shared one first."""
    sources = []
    if shared is not None:
        # The tag marks notes that the reader's client loads itself. A shared note may come from another machine.
        visible = structs.replace(filters, without_tag=None)
        if private is not None and has_private_user_project(private):
            visible = hide_user(shared, visible)
        sources.append(FactSource(shared, visible.adapt_to(shared)))
    if private is not None:
        # Only shared facts are included, every private fact is the reader's, and none is a connected project's copy.
        withheld = filters.reader.withheld - BY_PERSON
        filters = filters.without_included().change_reader(person=None, withheld=withheld, reach=filters.reach.hide(()))
        sources.append(FactSource(private, filters.adapt_to(private)))
    return sources


def list_included(tx: Tx, name: str) -> tuple[str, ...]:
    """Return the projects that a project includes, whoever may read them."""
    if not projects.has_includes(tx):
        return ()
    from cortex.memory.gate import includes  # most databases have none

    return includes.read_included(tx, name, includes.list_rules(tx))


def keep_readable(included: tuple[str, ...], reach: ProjectAccess, settings: Settings) -> tuple[str, ...]:
    """Return the included projects that a reader gets. The local copy of a connected project is outdated."""
    return included and tuple(name for name in included if reach.includes(name) and holds_projects(settings, name))


def narrow_sources(sources: Sequence[FactSource], **changes: Any) -> list[FactSource]:
    """Change the same fields in the filters of every source."""
    return [FactSource(tx, structs.replace(filters, **changes)) for tx, filters in sources]


def change_readers(sources: Sequence[FactSource], **changes: Any) -> list[FactSource]:
    """Change the same fields in the reader of every source."""
    return [FactSource(tx, filters.change_reader(**changes)) for tx, filters in sources]


def keep_vouched(sources: Sequence[FactSource]) -> list[FactSource]:
    """Withhold the unvouched facts, for a place that cannot set them apart."""
    return [FactSource(tx, filters.withhold("unvouched")) for tx, filters in sources]


def split_included(sources: Sequence[FactSource]) -> tuple[list[FactSource], list[FactSource]]:
    """Return the sources of the project's own facts, and those of the included facts."""
    tx, filters = sources[0]
    if not filters.included:
        return list(sources), []
    own = FactSource(tx, filters.without_included())
    # The client reads the project's AGENTS.md itself, but not the handbook's.
    return [own, *sources[1:]], narrow_sources(sources[:1], projects=filters.included, without_documents=())


def withhold_reasons(sources: Sequence[FactSource], facts: list[Fact]) -> list[Fact]:
    """Remove the text of objections from the facts of reviewed projects, if the sources are for a briefing."""
    databases = [tx for tx, filters in sources if filters.reader.is_reviewed_briefing]
    if not databases:
        return facts
    from cortex.trust.admission import disputes  # most databases have no reviewed project

    return disputes.withhold_reasons(databases, facts)


def compute_now(sources: Sequence[FactSource], wall: str) -> str:
    """Return the time that a read of these sources treats as now."""
    return max((compute_effective_now(source.tx, wall) for source in sources), default=wall)


def pool_row(source: int, row: int) -> int:
    """Return an id for a row that is unique among all sources. The rows of the first source keep their ids."""
    return source << _ROW_BITS | row


def locate_row(pooled: int) -> tuple[int, int]:
    """Return the position of a pooled row's source, and the row's id there."""
    return divmod(pooled, 1 << _ROW_BITS)


def list_own_rows(source: int, pooled: Iterable[int]) -> list[int]:
    """Return the ids in one source of the pooled rows that belong to it."""
    return [row for place, row in map(locate_row, pooled) if place == source]


def has_private_user_project(tx: Tx) -> bool:
    """Check whether this private database holds the project `user`. If so, shared `user` facts are other people's."""
    return KEEPS_USER.exists(tx)


def list_subscribed(tx: Tx) -> tuple[str, ...]:
    return tuple(str(name) for (name,) in tx.execute(f"SELECT name FROM project WHERE name GLOB '{SUBSCRIBED}*'"))


def hide_copies(tx: Tx, filters: Filters) -> Filters:
    """Leave out the subscribed projects, which nobody here can change or import."""
    return filters.change_reader(reach=filters.reach.hide(filters.reach.hidden + list_subscribed(tx)))


def hide_user(shared: Tx, filters: Filters) -> Filters:
    names = filters.projects
    if names is None:
        if not filters.reach.includes(USER) or projects.find_number(shared, USER) is None:
            return filters
        within, bindings = filters.reach.to_sql("name")
        names = tuple(str(name) for (name,) in shared.execute(f"SELECT name FROM project WHERE {within}", bindings))
    return structs.replace(filters, projects=tuple(name for name in names if name != USER))
