"""Semantic fact selection for a prompt. It runs only in the resident process, which has the embedding model."""

import asyncio
from contextlib import closing
from dataclasses import replace
from typing import Any

import msgspec
from msgspec import structs

from cortex.app import App
from cortex.client.opening import open_routed_app
from cortex.db import migrate
from cortex.dispatch.invoke import invoke
from cortex.hooks.events import RUN
from cortex.hooks.recall_from_file import HOOK_BUSY_MS, HookFiles
from cortex.memory.background import backlog
from cortex.memory.ops.search.hook_facts import select_hook_facts
from cortex.memory.ops.search.hook_request import SelectHookFacts
from cortex.memory.prompts import terms
from cortex.memory.prompts.hook_query import HookFacts, HookQuery
from cortex.memory.prompts.meaning_match import NEUTRAL_PROMPT
from cortex.sessions.kept.turn_vectors import QueryVector

# The time limits for embedding the facts stored since the last search. A large backlog gets less time, because it would
# not finish anyway.
EMBED_FEW_MS = 500
EMBED_BACKLOG_MS = 50

# Each model's vector for the neutral prompt. Every hook reopens the memory, with an empty query cache.
_neutral_vectors: dict[str, Any] = {}


def select_facts(files: HookFiles, query: HookQuery) -> HookFacts | None:
    """Select facts from the shared and private databases, as a server does. Fail quickly if either is locked.

    Return None if one has an older schema, because opening it for writing would migrate it.
    """
    for read in (files.read_shared, files.read_private):
        with read() as tx:
            if tx is not None and migrate.read_version(tx) != len(migrate.load_migrations()):
                return None
    hook_settings = structs.replace(files.settings, busy_timeout_ms=HOOK_BUSY_MS, project=query.project)
    with closing(open_routed_app(hook_settings, face="cli", create=False)) as app:
        request = msgspec.convert(msgspec.to_builtins(structs.replace(query, folder="")), SelectHookFacts)
        return asyncio.run(_select(app, request, query.folder))


async def _select(app: App, request: SelectHookFacts, folder: str) -> HookFacts:
    ctx = app.context
    for opened in [ctx, await ctx.private.open()] if ctx.private.exists() else [ctx]:
        is_done = opened.database.try_read_now(backlog.is_empty)
        if is_done and not await opened.semantic_index.linker.has_work(large=False):
            continue  # The steps below would take five thread switches to find that out.
        are_few = await opened.database.read(backlog.has_few_pending)
        await opened.semantic_index.try_embed_pending(for_ms=EMBED_FEW_MS if are_few else EMBED_BACKLOG_MS)
    # With `alone` set, the search would wait a full second for the embedding backlog.
    caller = replace(ctx.caller, alone=False, subfolder=folder)
    embedder = ctx.semantic_index.embedder
    model = embedder.name or ""
    if model in _neutral_vectors:
        embedder.cache_query(NEUTRAL_PROMPT, _neutral_vectors[model])
    found = await invoke(replace(ctx, caller=caller), select_hook_facts, request)
    assert isinstance(found, HookFacts)
    if (neutral := embedder.get_cached_query(NEUTRAL_PROMPT)) is not None:
        _neutral_vectors[model] = neutral
    if (vector := embedder.get_cached_query(terms.extract_request(request.prompt or ""))) is not None:
        RUN.get().prompt_vector = QueryVector(model, vector)
    return found
