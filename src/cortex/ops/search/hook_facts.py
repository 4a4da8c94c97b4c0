"""The operation through which hooks get facts from a server."""

from typing import Annotated

from msgspec import Meta, structs

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.memory.activity.record import ActivityRecord
from cortex.memory.prompts import meaning_match, selection, terms
from cortex.memory.prompts.selection import HookFacts
from cortex.memory.prompts.turn_match import PromptVectors
from cortex.memory.time_view import TimeView, compute_effective_now
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, operation
from cortex.ops.search.search_plan import prepare_searches
from cortex.ops.sources import Sources
from cortex.retrieval.embed import model_files
from cortex.retrieval.index.vector_query import VectorSearch
from cortex.settings.known_folders import FORMER_NAMES_MAX

DOCUMENTS_MAX = 100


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

    def check(self) -> None:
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
    example={"prompt": "move the invoice run to Monday"},
)
async def select_hook_facts(ctx: Context, request: SelectHookFacts) -> HookFacts:
    """Show the facts that a hook may add to a prompt.

    Unlike a search, it returns nothing for most prompts.
    """
    # The dashboard only previews a briefing.
    if (api_key := ctx.caller.grant.key) is not None and ctx.caller.face != "dashboard":
        # Only the hook knows which of these facts the agent sees. It records that on its own machine.
        for name in (ctx.caller.actor, api_key):
            ActivityRecord.locate(ctx.settings).mark("remote", name)
    filters = fields.filters(ctx, fields.search_projects(ctx, request.project, every=False), [], [])
    filters = structs.replace(filters, without_documents=tuple(request.without_documents))
    prompt = None if request.prompt is None else terms.shorten_prompt(request.prompt)
    searches, notes = None, []
    try:
        searches = await _embed_prompt(ctx, prompt) if prompt else None
    except CortexError as error:
        notes = [f"selected by full-text match only: {error}"]

    def read(tx: Tx) -> HookFacts:
        now = compute_effective_now(tx, ctx.now())
        if request.anchored:
            return selection.select_anchored(tx, filters, now)
        if prompt is None:
            return selection.select_for_start(tx, filters, now, request.max_tokens, request.former_projects)
        near = []
        vectors = None
        if searches is not None and ctx.semantic_index.find_foreign_embedder(tx) is None:
            score_min = meaning_match.ENGLISH_SCORE_MIN if _has_english_model(ctx) else meaning_match.SCORE_MIN
            prompt_filters = selection.narrow_for_prompt(filters)
            # The English model rates all texts in other languages as similar.
            is_foreign = _has_english_model(ctx) and not terms.is_english(terms.extract_request(prompt))
            vectors = PromptVectors(searches[:1], is_foreign)
            if not is_foreign:
                near = meaning_match.match_meaning(tx, *searches, prompt_filters, TimeView(as_of=now), score_min)
        return structs.replace(
            selection.select_for_prompt(tx, filters, now, prompt, near, vectors, loosely=request.loosely), notes=notes
        )

    return await ctx.database.read(read)


def _has_english_model(ctx: Context) -> bool:
    return ctx.semantic_index.embedder.name == model_files.ENGLISH.version


async def _embed_prompt(ctx: Context, prompt: str) -> tuple[VectorSearch, VectorSearch] | None:
    """Return semantic searches for the prompt and for a neutral baseline. None without an embedder or a subject."""
    index, request = ctx.semantic_index, terms.extract_request(prompt)
    if index.embedder.unwanted or not request:
        return None
    near = await prepare_searches(Sources((ctx,)), request, alike=False)
    index.on_pending_work()  # Another process may have stored facts without embedding them.
    return near[0], await index.prepare_search(meaning_match.NEUTRAL_PROMPT, alike=False)
