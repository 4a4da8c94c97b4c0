"""Conversion of query filters for the vector index. It is separate so that storing a fact need not import search."""

from cortex.memory.gate.filters import Filters
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index.vector_query import VectorFilter
from cortex.memory.search.application_scope import selects_user_data


def build_vector_filter(filters: Filters, view: TimeView, numbers: tuple[int, ...] | None) -> VectorFilter:
    visible, bindings = filters.to_visible_sql(view)
    has_own_statistics = filters.reach.limited or selects_user_data(filters)
    return VectorFilter(
        sql=visible,
        bindings=bindings,
        projects=numbers,
        believed=view.known_at is None and view.before is None,
        apart=filters.reach.patterns is not None or (numbers is not None and has_own_statistics),
    )
