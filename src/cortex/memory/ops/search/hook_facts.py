"""The operation through which hooks get facts from a server."""

from functools import partial

import msgspec
from msgspec import structs

from cortex.base import outgoing
from cortex.documents.stored.team import stamp_followed
from cortex.errors import CortexError, Forbidden
from cortex.memory.embed import model_files
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.sources import FactSource, withhold_reasons
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.ops.search import learned
from cortex.memory.ops.search.hook_request import SelectHookFacts
from cortex.memory.ops.search.search_plan import prepare_searches
from cortex.memory.ops.sources import Sources, find_included, open_sources
from cortex.memory.projects.project_aliases import read_aliases
from cortex.memory.prompts import meaning_match, selection, terms
from cortex.memory.prompts.hook_query import NO_FACTS, Correction, HookFacts, HookQuery, PromptEmbedding
from cortex.memory.prompts.meaning_match import PromptSearches
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Steps, operation
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.learned.reading import CurrentFacts
from cortex.settings.embedder_consent import lacks_hook_consent

# Stored vectors have 8 bits per number, so more digits would only lengthen the response.
_VECTOR_DIGITS = 4


@operation(
    "memory.hook_facts",
    effect="read",
    runs_on="project",
    method="hook_facts",
    positional=("prompt",),
    cli=(Cli("hook-facts"),),
    http=("POST /v1/hook-facts",),
    access=Access(confined=True),
    steps=Steps(repository="hook_facts"),
    private=Private(reads_sources=True),
    example={"prompt": "move the invoice run to Monday"},
)
async def select_hook_facts(ctx: Context, request: SelectHookFacts) -> HookFacts:
    """Show the facts that a hook may add to a prompt.

    Unlike a search, it returns nothing for most prompts.
    """
    # The dashboard only previews a briefing, and a client passes an empty prompt to ask only about ids.
    if (api_key := ctx.caller.grant.key) is not None and ctx.caller.face != "dashboard" and request.prompt != "":
        # Only the hook knows which of these facts the agent sees. It records that on its own machine.
        for name in (ctx.caller.actor, api_key):
            ActivityRecord.locate(ctx.settings).set_flag("remote", name)
    names = fields.search_projects(ctx, request.project, every=False)
    assert names, "a session has a project"
    prompt = None if request.prompt is None else terms.drop_own_address(terms.shorten_prompt(request.prompt), names[0])
    query = msgspec.convert(structs.asdict(request) | {"project": names[0], "prompt": prompt}, HookQuery)
    query = structs.replace(query, folder=ctx.caller.find_subfolder())
    sources = await open_sources(ctx)
    briefed = Filters(reader=ctx.describe_reader("told", query.project), projects=None)
    remote, corrections = await _check_and_ask_server(ctx, request, sources, briefed)
    subject = _extract_subject(ctx, prompt or "")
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

    included = () if request.anchored else await find_included(ctx, names[0])
    filters = query.build_filters(briefed.reader, names).include(included)
    selected = await sources.read(filters, read)
    if request.named:
        selected = structs.replace(selected, named=await _read_named(sources, briefed, request.named, remote))
    corrections = await _withhold_outside_texts(ctx, corrections, (*names, *included))
    selected = structs.replace(selected, corrections=[each.label_included(included) for each in corrections])
    if api_key is not None:
        aliases = await ctx.database.read(partial(read_aliases, settings=ctx.settings, has_key=True))
        former = [old for old, new in aliases.items() if new == names[0] and ctx.reach.includes(old)]
        selected = structs.replace(selected, aliases=former)
        if prompt is None and not request.anchored:
            stamp = await ctx.database.read(partial(stamp_followed, project=names[0]))
            selected = structs.replace(selected, followed_stamp=stamp)
    if selected.waiting_proposals:
        may_review = await ctx.database.read(partial(ctx.caller.describe_writer().may_review, project=names[0]))
        selected = selected if may_review else structs.replace(selected, waiting_proposals=0)
    scores = selected.scores
    if scores is not None and searches is not None and not searches.is_foreign:
        scores = structs.replace(scores, embedding=await _export_embedding(ctx, subject, searches))
    return structs.replace(selected, scores=scores, notes=list(dict.fromkeys([*selected.notes, *notes])))


async def _withhold_outside_texts(
    ctx: Context, corrections: list[Correction], names: tuple[str, ...]
) -> list[Correction]:
    """Keep other projects' texts out of a reviewed project's prompts. Anyone may edit a fact that was moved there."""
    outside = {each.id for each in corrections if each.new is not None and each.new.project not in names}
    if not outside:
        return corrections
    from cortex.trust.admission import policy  # few facts are moved

    if not await ctx.database.read(partial(policy.is_reviewed, project=names[0])):
        return corrections
    return [Correction(id=each.id, reason=each.reason) if each.id in outside else each for each in corrections]


async def _read_named(sources: Sources, filters: Filters, fact_ids: list[str], remote: HookFacts) -> dict[str, Fact]:
    def read(files: list[FactSource], now: str) -> dict[str, Fact]:
        current = CurrentFacts(files, TimeView(now), remote.named)
        current.load(fact_ids)
        named = {fact_id: fact for fact_id in fact_ids if (fact := current.follow(fact_id))}
        return dict(zip(named, withhold_reasons(files, list(named.values())), strict=True))

    return await sources.read(filters, read)


async def _check_and_ask_server(
    ctx: Context, request: SelectHookFacts, sources: Sources, briefed: Filters
) -> tuple[HookFacts, list[Correction]]:
    """Return the server's response and all corrections. The server must not learn the ids of private facts."""
    if not request.received:
        return await _ask_server(ctx, request, sources), []
    from cortex.memory.prompts.corrections import add_remote, check_received  # other reads load this module too

    checked = await sources.read(briefed, partial(check_received, received=request.received), is_brief=True)
    asked = {now_id: request.received[fact_id] for fact_id, now_id in checked.elsewhere.items()}
    remote = await _ask_server(ctx, structs.replace(request, received=asked), sources)
    return remote, add_remote(checked, remote.corrections)


async def _ask_server(ctx: Context, request: SelectHookFacts, sources: Sources) -> HookFacts:
    if ctx.server is None:
        return NO_FACTS
    plain = structs.replace(request, without_tag=None, raw_scores=False)
    if request.prompt == "" and not (request.named or request.anchored):  # it asks only for corrections
        return await ctx.server(plain) if request.received else NO_FACTS
    remote: HookFacts = await ctx.server(structs.replace(plain, raw_scores=request.prompt is not None))
    remote = structs.replace(remote, named=remote.named | await learned.fetch_named(sources))
    return remote.hide_project(await sources.find_hidden_project())


def _extract_subject(ctx: Context, prompt: str) -> str:
    if ctx.semantic_index.embedder.is_http:
        prompt = outgoing.screen(prompt, "search")  # before the request is cut from it, which can split a secret
    return terms.extract_request(prompt)


async def _measure_unrelated_cosine(ctx: Context) -> float:
    embedder = ctx.semantic_index.embedder
    neutral = await embedder.embed_query(meaning_match.NEUTRAL_PROMPT)
    return float(neutral @ await embedder.embed_query(meaning_match.UNRELATED_PROMPT))


async def _embed_prompt(ctx: Context, sources: Sources, subject: str) -> PromptSearches | None:
    """Return semantic searches for the prompt and for a neutral baseline. None without an embedder or a subject."""
    if ctx.semantic_index.embedder.unwanted or not subject:
        return None
    # A client with an API key has entrusted its prompts to this server, whose operator chose the embedder.
    if ctx.caller.grant.key is None and ctx.semantic_index.embedder.is_http and lacks_hook_consent(ctx.settings):
        raise Forbidden("hooks have no consent to call the embedder", "see `cortex doctor`")
    near = await prepare_searches(sources, subject, alike=False)
    neutral = []
    for each in sources.contexts:
        each.semantic_index.on_pending_work()  # Another process may have stored facts without embedding them.
        neutral.append(await each.semantic_index.prepare_search(meaning_match.NEUTRAL_PROMPT, alike=False))
    has_english_model = ctx.semantic_index.embedder.name == model_files.ENGLISH.version
    score_min = meaning_match.ENGLISH_SCORE_MIN if has_english_model else meaning_match.SCORE_MIN
    unrelated_cosine = 0.0
    if ctx.semantic_index.embedder.is_http:
        unrelated_cosine = await _measure_unrelated_cosine(ctx)
        score_min = meaning_match.estimate_score_min(subject, unrelated_cosine)
    return PromptSearches(
        prompt=list(near.values()),
        neutral=neutral,
        score_min=score_min,
        # The English model rates all texts in other languages as similar.
        is_foreign=has_english_model and not terms.is_english(subject),
        unrelated_cosine=unrelated_cosine,
    )


async def _export_embedding(ctx: Context, subject: str, searches: PromptSearches) -> PromptEmbedding:
    embedder = ctx.semantic_index.embedder

    async def embed(text: str) -> list[float]:
        return [round(number, _VECTOR_DIGITS) for number in (await embedder.embed_query(text)).tolist()]

    return PromptEmbedding(
        embedder=embedder.name or "",
        prompt=await embed(subject),
        neutral=await embed(meaning_match.NEUTRAL_PROMPT),
        score_min=searches.score_min,
        unrelated_cosine=searches.unrelated_cosine,
    )
