"""An agent's store while the server is away. The agent will not try again, so its facts are kept on this machine."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from msgspec import Struct, structs

from cortex.errors import CortexError, Invalid, Unauthenticated
from cortex.memory.gate.audience import is_preference_type
from cortex.memory.model import UNCONFIRMED_KEY, StoredFact
from cortex.memory.ops.facts.write import NewFact, StoredFacts, StoreFact, StoreFacts
from cortex.memory.ops.private.unshared import describe_kept, mark_unshared
from cortex.ops.calls import add_notes
from cortex.ops.operation import Request
from cortex.settings.project_detection import USER

Run = Callable[[Request[Any]], Awaitable[Any]]


async def store_privately(run: Run, request: StoreFact | StoreFacts, outage: CortexError) -> Struct:
    """Repeat a store in the private database. The response says why, and that the review offers to share the facts."""
    if isinstance(request, StoreFacts):
        with suppress(Invalid):  # a private batch can replace only private facts
            return await _store(run, request, outage, defers_replacing=False)
    # Even if the server responds again by now, a private fact must not end a fact of the team.
    return await _store(run, request, outage, defers_replacing=True)


async def _store(run: Run, request: StoreFact | StoreFacts, outage: CortexError, *, defers_replacing: bool) -> Struct:
    def prepare[N: NewFact](fact: N) -> N:
        deferred = fact.replaces if defers_replacing else []
        kept = structs.replace(fact, replaces=[]) if deferred else fact
        is_personal = request.private or fact.project == USER or is_preference_type(fact.type)
        if not (is_personal or isinstance(outage, Unauthenticated)):
            kept = structs.replace(kept, meta={**(fact.meta or {}), UNCONFIRMED_KEY: True})
        is_for_team = not is_personal or (deferred and not request.private)
        return mark_unshared(kept, deferred) if is_for_team else kept

    def explain(fact: NewFact, stored: StoredFact) -> StoredFact:
        notes = [f"The server is away, and did not confirm it: {outage.message}."]
        if isinstance(outage, Unauthenticated):
            notes = [f"Tell the user that the server refused it: {outage.message}; {outage.hint}."]
        if defers_replacing and fact.replaces:
            notes.append(describe_kept(fact.replaces))
        return add_notes(stored, notes)

    if isinstance(request, StoreFact):
        return explain(request, await run(structs.replace(prepare(request), private=True)))
    batch: StoredFacts = await run(structs.replace(request, facts=list(map(prepare, request.facts)), private=True))
    return structs.replace(batch, facts=list(map(explain, request.facts, batch.facts, strict=False)))
