"""The operation through which hooks get facts from a server."""

from typing import Annotated

import msgspec
from msgspec import Meta, structs

from cortex.base import limits
from cortex.errors import CortexError, Invalid
from cortex.memory.activity.record import ActivityRecord
from cortex.memory.learned.opening import NAMED_FACTS_MAX
from cortex.memory.learned.reading import CurrentFacts
from cortex.memory.lookup import Filters
from cortex.memory.model import Fact
from cortex.memory.prompts import meaning_match, selection, terms
from cortex.memory.prompts.hook_query import NO_FACTS, HookFacts, HookQuery, PromptEmbedding
from cortex.memory.prompts.meaning_match import PromptSearches
from cortex.memory.sources import FactSource
from cortex.memory.time_view import TimeView
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, operation
from cortex.ops.search import learned
from cortex.ops.search.search_plan import prepare_searches
from cortex.ops.sources import Sources, open_sources
from cortex.retrieval.embed import model_files
from cortex.settings.known_folders import FORMER_NAMES_MAX

DOCUMENTS_MAX = 100
# Stored vectors have 8 bits per number, so more digits would only lengthen the response.
_VECTOR_DIGITS = 4


class SelectHookFacts(Request[HookFacts], frozen=True, kw_only=True):
    """Select facts for a hook."""

    prompt: Annotated[str, Meta(description="The user's prompt. Omit it at the start of a session.")] | None = None
    project: fields.Project | None = None
    without_documents: Annotated[
        list[str], Meta(description="Imported files that the client reads itself.", max_length=DOCUMENTS_MAX)
    ] = []
    former_projects: Annotated[
        list[str], Meta(description="Earlier project names of the folder.", max_length=FORMER_NAMES_MAX)
    ] = []
    max_tokens: Annotated[
        int,
        Meta(
            description="The token budget when there is no prompt.",
            ge=limits.RECALL_TOKENS_MIN,
            le=limits.HOOK_RECALL_TOKENS,
        ),
    ] = limits.HOOK_RECALL_TOKENS
    anchored: Annotated[
        bool, Meta(description="Return the facts anchored to code instead, without checking their anchors.")
    ] = False
    loosely: Annotated[bool, Meta(description="Include facts that share only one rare word with the prompt.")] = False
    without_tag: Annotated[str, Meta(description="Leave out the private facts with this tag.")] | None = None
    raw_scores: Annotated[
        bool, Meta(description="Add near misses and raw scores, for a client with private facts.")
    ] = False
    named: Annotated[
        list[fields.FactId], Meta(description="Also return these facts, by full id.", max_length=NAMED_FACTS_MAX)
    ] = []

    def check(self) -> None:
        fields.check_name("without_tag", self.without_tag)
        fields.check_bytes("the prompt", self.prompt or "", limits.QUERY_BYTES_MAX)
        fields.check_bytes("former_projects", "".join(self.former_projects), limits.QUERY_BYTES_MAX)
        fields.check_bytes("without_documents", "".join(self.without_documents), limits.QUERY_BYTES_MAX)


@operation(
    "memory.hook_facts",
    effect="read",
    order="local",
    method="hook_facts",
    positional=("prompt",),
    cli=(Cli("hook-facts"),),
    http=("POST /v1/hook-facts",),
    confined=True,
    reads_sources=True,
    example={"prompt": "move the invoice run to Monday"},
)
async def select_hook_facts(ctx: Context, request: SelectHookFacts) -> HookFacts:
    """Show the facts that a hook may add to a prompt.

    Unlike a search, it returns nothing for most prompts.
    """
    # The dashboard only previews a briefing, and a client passes an empty prompt to get only the named facts.
    if (api_key := ctx.caller.grant.key) is not None and ctx.caller.face != "dashboard" and request.prompt != "":
        # Only the hook knows which of these facts the agent sees. It records that on its own machine.
        for name in (ctx.caller.actor, api_key):
            ActivityRecord.locate(ctx.settings).mark("remote", name)
    names = fields.search_projects(ctx, request.project, every=False)
    assert names, "a session has a project"
    prompt = None if request.prompt is None else terms.shorten_prompt(request.prompt)
    query = msgspec.convert(structs.asdict(request) | {"project": names[0], "prompt": prompt}, HookQuery)
    sources = await open_sources(ctx)
    remote = await _ask_server(ctx, request, sources)
    subject = terms.extract_request(prompt or "")
    searches = None
    notes = []
    try:
        searches = await _embed_prompt(ctx, sources, subject)
    except CortexError as error:
        notes = [f"selected by full-text match only: {error}"]
    if len(sources.contexts) > 1:
        await sources.link_new_facts(embeds=False)

    def read(files: list[FactSource], now: str) -> HookFacts:
        is_usable = searches is not None and not any(ctx.semantic_index.find_foreign_embedder(tx) for tx, _ in files)
        return selection.select_facts(files, query, now, remote, searches if is_usable else None)

    selected = await sources.read(query.narrow(fields.filters(ctx, names, [], [])), read)
    if request.named:
        selected = structs.replace(selected, named=await _read_named(ctx, sources, request.named, remote))
    scores = selected.scores
    if scores is not None and searches is not None and not searches.is_foreign:
        scores = structs.replace(scores, embedding=await _export_embedding(ctx, subject, searches.score_min))
    return structs.replace(selected, scores=scores, notes=list(dict.fromkeys([*selected.notes, *notes])))


async def _read_named(ctx: Context, sources: Sources, fact_ids: list[str], remote: HookFacts) -> dict[str, Fact]:
    def read(files: list[FactSource], now: str) -> dict[str, Fact]:
        current = CurrentFacts(files, TimeView(now), remote.named)
        current.load(fact_ids)
        return {fact_id: fact for fact_id in fact_ids if (fact := current.follow(fact_id))}

    return await sources.read(Filters(projects=None, reach=ctx.reach).without_false(), read)


async def _ask_server(ctx: Context, request: SelectHookFacts, sources: Sources) -> HookFacts:
    if ctx.server is None:
        return NO_FACTS
    plain = structs.replace(request, without_tag=None, raw_scores=False)
    try:
        remote: HookFacts = await ctx.server(structs.replace(plain, raw_scores=request.prompt is not None))
    except Invalid:  # an older server rejects `raw_scores`
        remote = await ctx.server(plain)
    remote = structs.replace(remote, named=remote.named | await learned.fetch_named(sources))
    return remote.hide_project(await sources.find_hidden_project())


async def _embed_prompt(ctx: Context, sources: Sources, subject: str) -> PromptSearches | None:
    """Return semantic searches for the prompt and for a neutral baseline. None without an embedder or a subject."""
    if ctx.semantic_index.embedder.unwanted or not subject:
        return None
    near = await prepare_searches(sources, subject, alike=False)
    neutral = []
    for each in sources.contexts:
        each.semantic_index.on_pending_work()  # Another process may have stored facts without embedding them.
        neutral.append(await each.semantic_index.prepare_search(meaning_match.NEUTRAL_PROMPT, alike=False))
    has_english_model = ctx.semantic_index.embedder.name == model_files.ENGLISH.version
    return PromptSearches(
        prompt=list(near.values()),
        neutral=neutral,
        score_min=meaning_match.ENGLISH_SCORE_MIN if has_english_model else meaning_match.SCORE_MIN,
        # The English model rates all texts in other languages as similar.
        is_foreign=has_english_model and not terms.is_english(subject),
    )


async def _export_embedding(ctx: Context, subject: str, score_min: float) -> PromptEmbedding:
    embedder = ctx.semantic_index.embedder

    async def embed(text: str) -> list[float]:
        return [round(number, _VECTOR_DIGITS) for number in (await embedder.embed_query(text)).tolist()]

    return PromptEmbedding(
        embedder=embedder.name or "",
        prompt=await embed(subject),
        neutral=await embed(meaning_match.NEUTRAL_PROMPT),
        score_min=score_min,
    )
