"""Semantic fact selection for a prompt with an HTTP embedder. It runs in the hook's own process, without NumPy."""

import math
import time

from cortex.base import limits, outgoing
from cortex.base.providers.retries import NO_RETRIES, ProviderError
from cortex.base.system.invocation import require_own_process
from cortex.errors import CortexError, Unavailable
from cortex.hooks import events, hanging_servers
from cortex.hooks.recall_from_file import HookFiles
from cortex.memory.embed import choose
from cortex.memory.embed.batches import BatchEmbedder
from cortex.memory.embed.http import EndpointEmbedder
from cortex.memory.index import small_search
from cortex.memory.prompts import meaning_match, terms
from cortex.memory.prompts.hook_query import HookFacts, HookQuery, PromptEmbedding
from cortex.settings import Settings

# A hook compares a prompt with this many of the project's newest vectors.
HOOK_VECTORS_MAX = 10_000
# The wait for the embedder ends with this part of the hook's time. The rest is for the selection and the reply.
_WAITING_SHARE = 0.6
# A failure after a shorter wait does not count as a hang.
_HANG_SECONDS = 0.5


def select_facts(files: HookFiles, query: HookQuery) -> HookFacts | None:
    """Return None if the embedder has no stored vectors or was hanging. Raises a CortexError if it fails."""
    require_own_process()  # the resident process must not use the network
    settings = files.settings
    url = settings.embedder_url
    name = choose.get_embedder_name(settings)
    with files.read_sources(query) as opened:
        has_vectors = opened and any(small_search.has_vectors(source.tx, name) for source in opened[0])
    if not (has_vectors and hanging_servers.claim_attempt(settings, url)):
        return None
    prompt = query.prompt or ""
    subject = terms.extract_request(outgoing.screen(prompt, "search"))
    if not subject:
        return None
    sent_at = time.monotonic()
    try:
        embedding = embed_prompt(settings, subject, events.RUN.get().started)
    except CortexError as error:
        if time.monotonic() - sent_at >= _HANG_SECONDS or (isinstance(error, ProviderError) and error.pause_seconds):
            hanging_servers.record_hang(settings, url)
        raise
    hanging_servers.clear_hang(settings, url)
    return files.select_facts(query, searches=meaning_match.borrow_searches(embedding, HOOK_VECTORS_MAX))


def embed_prompt(settings: Settings, subject: str, started: float) -> PromptEmbedding:
    """Embed a prompt, and the fixed texts that show the model's scale. The hook began at `started`."""
    if (reason := choose.explain_unavailable(settings)) is not None:
        raise Unavailable(reason)
    endpoint = EndpointEmbedder(
        str(settings.embedder_url), str(settings.embedder_model), settings.embedder_key, retries=NO_RETRIES
    )
    deadline = started + _WAITING_SHARE * limits.HOOK_SECONDS
    prefix = choose.get_prefixes(settings).query
    batches = BatchEmbedder(lambda texts: endpoint.embed(texts, max(0.001, deadline - time.monotonic())), prefix)
    outcomes = batches.embed_each([subject, meaning_match.NEUTRAL_PROMPT, meaning_match.UNRELATED_PROMPT])
    prompt, neutral, unrelated = (_normalize(outcome) for _, outcome in outcomes)
    unrelated_cosine = math.sumprod(neutral, unrelated)
    return PromptEmbedding(
        embedder=choose.get_embedder_name(settings) or "",
        prompt=prompt,
        neutral=neutral,
        score_min=meaning_match.estimate_score_min(subject, unrelated_cosine),
        unrelated_cosine=unrelated_cosine,
    )


def _normalize(outcome: list[float] | CortexError) -> list[float]:
    if isinstance(outcome, CortexError):
        raise outcome
    length = math.hypot(*outcome)
    if not 0 < length < math.inf:
        raise Unavailable("the embedder returned an invalid vector", "check embedder.url and embedder.model")
    return [number / length for number in outcome]
