"""The filters of a read as the vector index takes them. A store needs this without the rest of the search."""

from cortex.memory import lookup
from cortex.memory.time_view import TimeView
from cortex.retrieval.index.vector_query import VectorFilter


def vector_filter(filters: lookup.Filters, view: TimeView, numbers: tuple[int, ...] | None) -> VectorFilter:
    """Build the filter for the facts in `view`. `numbers` are those of the projects; None stands for all."""
    chosen, given = filters.condition()
    visible, bindings = view.condition()
    return VectorFilter(
        sql=f"{chosen} AND {visible}",
        bindings={**given, **bindings},
        projects=numbers,
        believed=view.known_at is None and view.before is None,
        apart=filters.reach.limited,
    )
