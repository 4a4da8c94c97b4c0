"""The pipeline's step that gives the episodes in the owner's responses their prompts, from the kept turns."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from msgspec import Struct, structs

from cortex.base.request_base import Request
from cortex.errors import CortexError
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.ops.calls import OperationCall
from cortex.sessions.kept import episode_prompts, session_turns

# The fields of responses and hits that hold facts.
_HOLDERS = ("hits", "fact", "facts", "revisions")


async def add_prompts[R: Struct](call: OperationCall, request: Request[R]) -> R:
    response = await call.proceed(request)
    if not _has_episode(response):
        return response
    with suppress(CortexError):  # The route has reported a damaged private database.
        private = await call.backend.open_private()
        filters = Filters(reader=private.describe_reader("asked"), projects=None)
        view = TimeView(private.now())
        joined: R = await private.database.read(
            lambda tx: _map_facts(response, partial(episode_prompts.join_prompts, FactSource(tx, filters), view))
        )
        return joined
    return response


def _has_episode(value: object) -> bool:
    if isinstance(value, Fact):
        return session_turns.TURNS_KEY in (value.meta or ())
    parts = value if isinstance(value, list) else [getattr(value, name) for name in _HOLDERS if hasattr(value, name)]
    return any(map(_has_episode, parts))


def _map_facts(value: Any, change: Callable[[Fact], Fact]) -> Any:
    if isinstance(value, list):
        return [_map_facts(part, change) for part in value]
    parts = {name: _map_facts(getattr(value, name), change) for name in _HOLDERS if hasattr(value, name)}
    return structs.replace(change(value) if isinstance(value, Fact) else value, **parts)
