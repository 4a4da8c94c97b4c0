"""Showing a fact with the private evidence about it: its quote, the user's repeats and a model's assessment."""

from contextlib import suppress
from dataclasses import replace
from typing import cast

from msgspec import structs

from cortex.errors import CortexError, NotFound, Unauthenticated, Unavailable
from cortex.memory.facts.lookup import require_one_match
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.labels import list_labels, set_labels
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.ops.facts.read import FactView, ShowFact
from cortex.memory.ops.private import replacing
from cortex.memory.ops.private.files import BothFiles
from cortex.memory.ops.search import learned
from cortex.memory.ops.sources import Sources
from cortex.memory.state_records import ASSESSMENTS
from cortex.sessions.learned.evidence import find_quote
from cortex.sessions.learned.opening import open_records


async def show(both: BothFiles, request: ShowFact) -> FactView:
    if request.by_prefix:
        request = structs.replace(request, id=await _resolve_prefix(both, request), by_prefix=False)
    fact = cast("FactView", await replacing.show(both, request))
    sources = Sources((both.shared_ctx, both.ctx) if both.shared_ctx else (replace(both.ctx, server=both.shared),))
    if not await learned.has_learned(sources):
        return fact
    named = {}
    if await both.ctx.database.read(lambda tx: ASSESSMENTS.read(tx, fact.id) is not None):
        with suppress(Unauthenticated, Unavailable):  # Private facts stay usable while the server is down.
            named = await learned.fetch_named(sources)

    def add_evidence(files: list[FactSource], now: str) -> FactView:
        records = open_records(files, TimeView(now), named)
        if records is None:
            return fact
        return structs.replace(
            set_labels(fact, list_labels(records.add_caveat(fact))),
            quote=find_quote(files[-1].tx, fact),
            user_repeats=len(records.repeats.get(fact.id, ())),
        )

    return await sources.read(Filters(reader=both.ctx.describe_reader("asked"), projects=None), add_evidence)


async def _resolve_prefix(both: BothFiles, request: ShowFact) -> str:
    matches = set()
    for run in (both.private, both.shared):
        try:
            with suppress(NotFound):
                matches.add((await run(request)).id)
        except CortexError as error:
            if not (matches and error.is_outage):
                raise
    return require_one_match(request.id, sorted(matches))
