"""The query that search and recall have in common. Its filters are built once, for all sources."""

from typing import Annotated, Any

from msgspec import Meta, Struct, structs

from cortex.base import limits
from cortex.base.rule_scopes import Viewpoint, extract_words
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.time_view import TimeView
from cortex.memory.ops.sources import Sources, find_included, open_sources
from cortex.memory.search import search, session_questions
from cortex.memory.search.application_scope import selects_items
from cortex.memory.search.time_phrases import TimePhrase, find_time_phrase
from cortex.ops import fields, spelling
from cortex.ops.context import Context
from cortex.sessions.kept import captured

SearchWords = Annotated[str, Meta(description="What to look for, in plain words.", min_length=1)]


Mode = Annotated[
    search.Mode,
    Meta(description="hybrid: full-text and semantic; text or semantic: only that; deep: hybrid, reranked, slower."),
]


class _QueryWords[R: Struct](fields.FilteredRequest[R], frozen=True):
    query: SearchWords


class FactQuery[R: Struct](_QueryWords[R], frozen=True, kw_only=True):
    """The words, filters and times of a read."""

    query_field = "query"

    thread: Annotated[fields.Thread, Meta(description="Only the turns of this thread.")] | None = None
    as_of: fields.AsOf | None = None
    known_at: fields.KnownAt | None = None
    since: fields.Since | None = None
    until: fields.Until | None = None
    mode: Mode = "hybrid"

    def check(self) -> None:
        """Raise TooLarge for an overlong query, and Invalid for an empty time range."""
        fields.check_bytes("the query", self.query, limits.QUERY_BYTES_MAX)
        super().check()
        fields.check_range(self.since, self.until)


class OpenQuery(Struct, frozen=True):
    """A query, the sources that the caller may read, and the filters and time phrase that apply to all of them."""

    request: FactQuery[Any]
    sources: Sources
    filters: Filters
    phrase: TimePhrase | None

    def make_view(self, now: str) -> TimeView:
        return fields.view(self.request.as_of, self.request.known_at, now)


def get_query_fields(request: Struct) -> dict[str, Any]:
    """Return the fields of a request that a FactQuery has too."""
    return {name: getattr(request, name) for name in FactQuery.__struct_fields__ if hasattr(request, name)}


async def open_query(ctx: Context, request: FactQuery[Any], *, for_briefing: bool = False) -> OpenQuery:
    sources = await open_sources(ctx)
    respelled = request
    if request.types and sources.private is not None:
        # The private database's spellings stay out of the request, which may go to a server.
        respelled = await spelling.respell_filters(sources.private, request)
    names = fields.search_projects(ctx, request.project, every=request.all_projects)
    if names and ctx.server is not None:  # The server respells the project only for its own facts.
        names = (await spelling.spell_project(ctx, names[0]), *names[1:])
    filters = respelled.build_filters(ctx, "told" if for_briefing else "asked", names, thread=request.thread)
    filters = filters.read_at(request.known_at)
    if names and not selects_items(filters):
        filters = filters.include(await find_included(ctx, names[0]))
    if request.since or request.until:
        filters = filters.with_dates(request.since, request.until)
    if not for_briefing:
        filters = session_questions.exclude_sessions(filters)
    elif ctx.caller.face == "mcp" and (own_tag := captured.find_own_tag(ctx.caller.actor)) not in request.tags:
        filters = structs.replace(filters, without_tag=own_tag)  # The caller's client loads these notes itself.
    if for_briefing:
        folder = ctx.caller.find_subfolder() if request.project in {None, ctx.caller.project} else ""
        filters = filters.change_reader(viewpoint=Viewpoint(folder, extract_words(request.query)))
    now = ctx.now()
    # "Yesterday" is relative to the request's `as_of` or `known_at`.
    phrase = find_time_phrase(request.query, request.as_of or min(request.known_at or now, now))
    return OpenQuery(request, sources, filters, phrase)
