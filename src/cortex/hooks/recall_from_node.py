"""Fact selection for hooks from a server.

It sends one small request itself, because importing the usual REST client takes longer than a server takes to respond.
"""

import time
from functools import partial

import msgspec
from msgspec import structs

from cortex.base import limits, outgoing, urls
from cortex.base.system import http_post
from cortex.client import headers
from cortex.client.certificates import load_ssl_context
from cortex.errors import CortexError, Unavailable
from cortex.hooks import error_log, events, hanging_servers, server_history
from cortex.hooks.recall_from_file import HookFiles
from cortex.memory.prompts.hook_query import HookFacts, HookQuery
from cortex.ops.client import responses
from cortex.server.node_file import NodeAddress
from cortex.server.request_info import HEADS, HOOK
from cortex.sessions.activity.events import name_hook_session
from cortex.settings import Settings, holds_projects

# If the local server takes longer than this, the hook reads the database itself.
LOCAL_NODE_SECONDS = 1.0
# Facts about code and the review queue are optional, and must leave time for the rest of the reply.
ANCHORED_SECONDS = 0.4
# The wait for a server ends with this part of the hook's time. The rest is for the private facts and the reply.
_WAITING_SHARE = 0.75


def select_with_private(files: HookFiles, query: HookQuery) -> HookFacts:
    """Query the configured server, and rank its facts together with the private ones."""
    with files.read_private() as private:
        raw_scores = query.prompt is not None and private is not None
    is_sent = partial(holds_projects, files.settings) if files.settings.is_connection else None
    sent = structs.replace(query, without_tag=None, raw_scores=raw_scores, named=files.list_server_ids(query, is_sent))
    remote = select_shared_facts(files.settings, sent)
    return structs.replace(files.select_facts(query, remote), corrections=remote.corrections)


def ask_local_server(local: NodeAddress, files: HookFiles, query: HookQuery) -> HookFacts:
    """Query the server that has this machine's databases open. Raises a CortexError if the request fails."""
    response = _send(files.settings, local, query.project, "hook-facts", query, LOCAL_NODE_SECONDS)
    return _read_response(files.settings, local.url, response, HookFacts)


def select_shared_facts(settings: Settings, query: HookQuery) -> HookFacts:
    """Query the configured server. If that fails, return no facts, and record the outage for the hook's reply."""
    run = events.RUN.get()
    if settings.is_connection:
        query = _omit_other_projects(settings, query)
    if query.prompt:
        query = structs.replace(query, prompt=outgoing.screen(query.prompt, "search"))
    if run.outage is None:
        is_optional = _is_optional(settings, query)
        try:
            selected = select_facts(settings, query)
        except CortexError as error:
            if is_optional:
                raise
            error_log.write_line(settings.home, f"the shared facts were left out: {error.message}")
            run.outage = error
        else:
            run.followed_stamp = selected.followed_stamp
            return server_history.mark_facts(settings, selected) if settings.is_connection else selected
    notes = [] if query.anchored else [f"This briefing is incomplete, and has no shared facts: {run.outage.message}."]
    return HookFacts(facts=[], notes=notes)


def _omit_other_projects(settings: Settings, query: HookQuery) -> HookQuery:
    from cortex.settings.connections import refuse_unbound  # only a connected project needs it

    refuse_unbound(settings, [query.project])
    # The name of a document from outside the repository begins with its project or its owner, and a colon.
    documents = tuple(name for name in query.without_documents if ":" not in name)
    former = tuple(name for name in query.former_projects if holds_projects(settings, name))
    return structs.replace(query, without_documents=documents, former_projects=former)


def select_facts(settings: Settings, query: HookQuery) -> HookFacts:
    """Query the configured server. Raises a CortexError if the request fails."""
    return _post(settings, query.project, "hook-facts", query, HookFacts)


class _ReviewQuery(msgspec.Struct):
    limit: int = 1


class _ReviewCount(msgspec.Struct):
    pending: int


def count_review(settings: Settings, project: str) -> int:
    return _post(settings, project, "review", _ReviewQuery(), _ReviewCount).pending


def _is_optional(settings: Settings, body: object) -> bool:
    """Check whether a request only accompanies another one. After an edit, the anchored facts are the only request."""
    if isinstance(body, HookQuery):
        return body.anchored and settings.url in events.RUN.get().admitted
    return isinstance(body, _ReviewQuery)


def _post[T](settings: Settings, project: str, route: str, body: object, kind: type[T]) -> T:
    assert settings.url is not None, "a server URL is required"
    run = events.RUN.get()
    is_optional = _is_optional(settings, body)
    if settings.url not in run.admitted and not hanging_servers.claim_attempt(settings):
        return _read_response(settings, settings.url, http_post.HttpFailure("slow"), kind)
    run.admitted.add(settings.url)
    sent_at = time.monotonic()
    seconds = ANCHORED_SECONDS
    if not is_optional:
        seconds = max(seconds, run.started + _WAITING_SHARE * limits.HOOK_SECONDS - sent_at)
    response = _send_authorized(settings, project, route, body, seconds)
    has_failed = isinstance(response, http_post.HttpFailure) or response.status >= 500
    # A quick failure delays nobody, so the next hook asks again.
    if not has_failed or time.monotonic() - sent_at < ANCHORED_SECONDS:
        hanging_servers.clear_hang(settings)
    elif not is_optional:
        hanging_servers.record_hang(settings)
    if settings.is_connection and isinstance(response, http_post.HttpReply) and response.header:
        server_history.note_heads(settings, response.header)
    return _read_response(settings, settings.url, response, kind)


def _send_authorized(
    settings: Settings, project: str, route: str, body: object, seconds: float
) -> http_post.HttpReply | http_post.HttpFailure:
    """Send a request to the configured server. If it rejects a sign-in's token, refresh that and send once more."""
    headers.require_credentials(settings)
    sign_in = headers.find_sign_in(settings)
    if sign_in is None:
        return _send(settings, None, project, route, body, seconds)
    url = str(settings.url)
    deadline = time.monotonic() + seconds
    tokens = sign_in.prepare_tokens()
    response = _send(settings, NodeAddress(url, tokens.access_token), project, route, body, seconds)
    if isinstance(response, http_post.HttpFailure) or response.status != 401:
        return response
    hanging_servers.clear_hang(settings)
    try:
        tokens = sign_in.replace_tokens(tokens, deadline - time.monotonic())
    except Unavailable:
        # A slow refresh usually finishes before the next hook, so hooks pause only if the previous one failed too.
        if tokens.failure is not None and time.monotonic() >= deadline:
            hanging_servers.record_hang(settings)
        raise
    seconds = max(ANCHORED_SECONDS, deadline - time.monotonic())
    return _send(settings, NodeAddress(url, tokens.access_token), project, route, body, seconds)


def _send(
    settings: Settings, server: NodeAddress | None, project: str, route: str, body: object, seconds: float
) -> http_post.HttpReply | http_post.HttpFailure:
    url = str(settings.url) if server is None else server.url
    # Send no agent name. The response is the same for all agents, and the API key may belong to another agent.
    request_headers = headers.build_headers(structs.replace(settings, agent=None), project)
    if isinstance(body, HookQuery):
        request_headers |= headers.build_subfolder_header(body.folder)
        request_headers |= _describe_hook(project)
        body = structs.replace(body, folder="")
    return http_post.post(
        f"{url.rstrip('/')}/v1/{route}",
        msgspec.json.encode(body),
        kind=http_post.JSON,
        max_bytes=limits.CLIENT_ANSWER_BYTES_MAX,
        seconds=seconds,
        headers=request_headers if server is None else request_headers | headers.build_bearer_header(server.secret),
        trust=None if settings.url_ca is None else load_ssl_context(settings.url_ca),
        read_header=HEADS,
    )


def _describe_hook(project: str) -> dict[str, str]:
    """Name the client and its session, for the server's record of sent facts."""
    run = events.RUN.get(None)
    if run is None or (event := run.event) is None:
        return {}
    if not (event.keeps and event.session):
        return {HOOK: event.host}
    return {HOOK: f"{event.host} {name_hook_session(event.session, event.host, project)}"}


def _read_response[T](
    settings: Settings, url: str, response: http_post.HttpReply | http_post.HttpFailure, kind: type[T]
) -> T:
    host = str(urls.parse_host(url))
    hint = "check the network and that the server is running"
    if isinstance(response, http_post.HttpFailure):
        if response.kind == "slow":
            raise Unavailable(f"{host} did not respond in time", hint)
        raise Unavailable(f"the request to {host} failed ({response.kind}) {response.why}".rstrip(), hint)
    if response.status != 200 and responses.decode_problem(response.body) is None:
        raise responses.make_proxy_error(response.status, host)
    credential = "the API key" if headers.find_sign_in(settings) is None else "your sign-in"
    if response.status == 401:
        if settings.key is None:
            raise headers.make_missing_key_error(host)
        raise headers.make_rejection_error(settings, host, f"{credential} has expired or is not valid")
    if response.status == 403:
        raise headers.make_rejection_error(settings, host, f"{credential} may not read this project")
    if response.status >= 429:
        raise Unavailable(f"{host} responded with status {response.status}", hint)
    if response.status != 200:
        raise responses.decode_error(response.status, response.body, host)
    return responses.decode_result(response.status, response.body, kind, host)
