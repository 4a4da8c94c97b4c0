"""Facts for a hook, asked of a node.

By one small request: the client that the rest of Cortex uses takes longer to import than a node takes to answer.
"""

import msgspec
from msgspec import structs

from cortex.base import limits
from cortex.base.system import http_post
from cortex.client.certificates import ssl_context
from cortex.client.headers import headers
from cortex.errors import Invalid, NotFound, Unavailable
from cortex.integrations.hooks.recall_from_file import HookQuery
from cortex.memory.prompts.selection import HookFacts
from cortex.memory.recall.briefings import Briefing, restore_fact
from cortex.server.node_file import NodeAddress
from cortex.settings import Settings

# After this the hook reads the file itself.
LOCAL_NODE_SECONDS = 1.0
# Facts about code and the review queue only add to what a hook says, and must leave time for the rest.
ANCHORED_SECONDS = 0.4


def select_facts(settings: Settings, query: HookQuery, local: NodeAddress | None) -> HookFacts:
    """Ask the `local` node, or else the one that the settings name. Raises a CortexError where it gives no answer."""
    try:
        return msgspec.json.decode(_post(settings, local, query.project, "hook-facts", query), type=HookFacts)
    except Invalid:
        if not query.loosely:
            raise
        return select_facts(settings, structs.replace(query, loosely=False), local)  # an earlier version
    except NotFound:
        if query.prompt is not None:
            raise
    # A node of an earlier version still has the briefing.
    answer = _post(settings, local, query.project, "recall", {"max_tokens": query.max_tokens})
    recalled = msgspec.json.decode(answer, type=Briefing).facts
    return HookFacts(
        facts=[restore_fact(fact) for fact in recalled],
        unvouched=[fact.id for fact in recalled if not fact.vouched],
    )


class _ReviewQuery(msgspec.Struct):
    limit: int = 1


class _ReviewCount(msgspec.Struct):
    waiting: int


def count_review(settings: Settings, project: str) -> int:
    """Fetch the number of items in the review queue from the configured node."""
    return msgspec.json.decode(_post(settings, None, project, "review", _ReviewQuery()), type=_ReviewCount).waiting


def _choose_seconds(local: NodeAddress | None, body: object) -> float:
    if isinstance(body, _ReviewQuery) or (isinstance(body, HookQuery) and body.anchored):
        return ANCHORED_SECONDS
    return limits.HOOK_SECONDS if local is None else LOCAL_NODE_SECONDS


def _post(settings: Settings, local: NodeAddress | None, project: str, route: str, body: object) -> bytes:
    url = settings.url if local is None else local.url
    assert url is not None, "there is a node to ask"
    # No agent is named: all get the same answer, and the key may be that of another agent.
    sent = headers(structs.replace(settings, agent=None), project)
    answer = http_post.post(
        f"{url.rstrip('/')}/v1/{route}",
        msgspec.json.encode(body),
        kind=http_post.JSON,
        most=limits.CLIENT_ANSWER_BYTES_MAX,
        seconds=_choose_seconds(local, body),
        headers=sent if local is None else sent | {"authorization": f"Bearer {local.secret}"},
        trust=None if settings.url_ca is None else ssl_context(settings.url_ca),
    )
    host = http_post.host_of(url)
    if isinstance(answer, http_post.HttpFailure):
        raise Unavailable(f"{host} is {answer.kind} {answer.why}".rstrip(), "see `url`")
    if answer.status == 404:
        raise NotFound(f"{host} has no /v1/{route}: it may run an earlier version", "upgrade and restart the node")
    if answer.status in {400, 422}:
        raise Invalid(f"{host} refused the hook's request: {answer.said()}", "upgrade and restart the node")
    if answer.status != 200:
        raise Unavailable(f"{host} answers {answer.status}: {answer.said()}", "see `url`")
    return answer.body
