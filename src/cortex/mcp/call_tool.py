"""Execution of one tool call. It returns text, plus structured content for programs, each within the token budget."""

import asyncio
import logging
from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import Any

import msgspec
from cachetools import TTLCache
from msgspec import Struct, structs

from cortex.base import limits, times, token_count
from cortex.base.quoting import abridge
from cortex.dispatch.catalog import BY_REQUEST
from cortex.dispatch.invoke import PartialRead
from cortex.errors import CortexError, Forbidden, Internal
from cortex.mcp import arguments, lists, tools
from cortex.mcp.arguments import MCP_ASKED_TOKENS_MIN
from cortex.mcp.calling import Calling, ProtocolError, RootsNeeded, ask_for_roots, format_error
from cortex.mcp.output import json_schema, text, token_budget
from cortex.mcp.session import ClientSession
from cortex.memory.model import Fact, StoredFact
from cortex.memory.ops.facts.write import StoredFacts, StoreFact, StoreFacts
from cortex.memory.ops.search.search import SearchResult
from cortex.memory.recall.briefings import Briefing, limit_briefing
from cortex.ops.operation import Operation, Request, encode_custom
from cortex.settings.project_detection import USER

MCP_NOTE_TOKENS = 80
# Reserved for a client's additions to a result: Gemini CLI adds two tags, and Codex adds the call's duration.
MCP_HOST_TOKENS = 24
MCP_RECENT_MAX = 256

# Structured content holds both a briefing's escaped text and its facts, so the text gets only this share of the budget.
_BRIEFING_SHARE = (3, 4)
_PAGE_ATTEMPTS_MAX = 4

logger = logging.getLogger("cortex.mcp.calls")

# Rendered results, since a busy server sends the same ones many times. Use it on one event loop at a time.
_recent: TTLCache[bytes, dict[str, Any]] = TTLCache(MCP_RECENT_MAX, ttl=1)

_PROJECT_ADVICE = "If its name was a guess, leave `project` out to use the current one."


class _ResultFormat(Struct, frozen=True):
    """A result's token budget, whether it has structured content, and the tokens that its text must leave unused."""

    tokens: int
    structured: bool
    reserved: int = 0
    # The tree in which the result's anchors are resolved and checked.
    tree: str | None = None
    recall_limit: int | None = None


async def call(session: ClientSession, offered: Mapping[str, Operation], calling: Calling) -> dict[str, Any]:
    """Run a valid `tools/call` request. An unknown tool is a protocol error, and other failures are error results."""
    asked_name: str = calling.params["name"]
    tool_name = tools.normalize_tool_name(asked_name)
    operation = offered.get(tool_name)
    if operation is None:
        names = ", ".join(lists.format_tool_name(name, session.settings) for name in offered)
        advice = tools.explain_missing_set(tool_name, session.settings)
        raise ProtocolError(f"Unknown tool: {asked_name[:100]!r}. {advice}Available tools: {names}")
    name = lists.format_tool_name(operation.tool_name, session.settings)
    try:
        if session.overload is not None:
            session.overload.refuse_if_overloaded(may_write=operation.effect == "write")
        values = dict(calling.params.get("arguments") or {})
        form = _choose_format(session, calling, arguments.take_max_tokens(operation, values))
        tree = arguments.take_tree(operation, values)
        form = structs.replace(form, tree=tree, recall_limit=arguments.take_recall_limit(operation, values))
        notices = arguments.take_unused(operation, values) + arguments.widen_empty_project(operation, values)
        request = arguments.decode_arguments(operation, values, name)
        session.ask_for_corrections()
        result = await _answer(session, calling, operation, request, form, notices)
        return await session.add_corrections(calling, request, result)
    except CortexError as error:
        return _build_error_result(token_budget.redact_error(error, session.settings))
    except RootsNeeded:
        return ask_for_roots()
    except Exception:  # log the details, and tell the client only that the call failed
        logger.exception("the tool %s failed", operation.tool_name)
        return _build_error_result(
            Internal(f"{operation.tool_name} failed", "the server's log on standard error has the details")
        )


async def run_for_text(session: ClientSession, calling: Calling, request: Request[Any]) -> str:
    form = _ResultFormat(session.settings.mcp_result_tokens, structured=False)
    result = await _answer(session, calling, BY_REQUEST[type(request)], request, form)
    return str(result["content"][0]["text"])


async def _answer(
    session: ClientSession,
    calling: Calling,
    tool: Operation,
    request: Request[Any],
    form: _ResultFormat,
    notices: Sequence[str] = (),
) -> dict[str, Any]:
    """Run a request and build its result. Notices on its arguments and project follow the text, within the budget."""
    guesses: list[str] = []
    if any(request.list_projects()):
        from cortex.mcp.guessed_projects import resolve_guesses  # imported late: most calls name no project

        request, guesses = await resolve_guesses(session, calling, request, is_read=tool.effect == "read")
    on_arguments = abridge(" ".join([*notices, *guesses]), form.tokens)
    try:
        response = await _run(session, calling, _cap_briefing_budget(request, session, form), form)
    except Forbidden as error:  # the API key may have no access to the server's project
        error.hint = await _suggest_projects(session, calling, request, None) or error.hint
        raise
    notice = session.resolver.tracker.take_notice()
    if notice is None and (notice := await _suggest_projects(session, calling, request, response)):
        notice = abridge(notice, form.tokens)  # one character per token leaves most of the budget to the result
    if notice is None and not form.structured and not guesses:
        notice = describe_named_project(request, response)
    if notice := " ".join(filter(None, (on_arguments, notice))):
        form = structs.replace(form, reserved=form.reserved + token_count.count(f"\n{notice}"))
        if isinstance(response, Briefing):
            response = await _run(session, calling, _cap_briefing_budget(request, session, form), form)
    if form.structured and isinstance(response, StoredFacts) and tool.response is not StoredFacts:
        result = await _build_batch_result(session, calling, request, response, form)
    else:
        result = await _build_result(session, calling, request, response, form)
    if on_arguments and "notes" in (data := result.get("structuredContent", {})):
        result = result | {"structuredContent": data | {"notes": [*data["notes"], on_arguments]}}
    if notice:
        result = result | {"content": [{"type": "text", "text": f"{result['content'][0]['text']}\n{notice}"}]}
    await session.record_reply(calling, tool, request, response, result)
    return result


async def _suggest_projects(
    session: ClientSession, calling: Calling, request: Request[Any], response: Struct | None
) -> str | None:
    if not session.resolver.uses_server_default or session.resolver.lacks_roots(calling):
        return None
    from cortex.mcp.other_projects import suggest_projects  # imported late: a local client always has a project

    return await suggest_projects(session, calling, request, response)


def _choose_format(session: ClientSession, calling: Calling, max_tokens: int | None) -> _ResultFormat:
    tokens_max = session.settings.mcp_result_tokens
    structured = session.gets_structured(calling)
    return _ResultFormat(
        min(max_tokens or tokens_max, tokens_max), structured, reserved=0 if structured else MCP_HOST_TOKENS
    )


async def _run(session: ClientSession, calling: Calling, request: Request[Any], form: _ResultFormat) -> Struct:
    with PartialRead(BY_REQUEST[type(request)]) as reading:
        try:
            response = await session.run(calling, request, form.tree)
        except CortexError as error:
            if not error.is_outage or not isinstance(request, StoreFact | StoreFacts):
                raise
            from cortex.mcp.offline_stores import store_privately  # a server is rarely away

            response = await store_privately(partial(session.run, calling, tree=form.tree), request, error)
        if form.recall_limit:
            response = limit_briefing(response, form.recall_limit, has_query=bool(getattr(request, "query", None)))
        return token_budget.redact_response(reading.mark(request, response))


async def _build_batch_result(
    session: ClientSession, calling: Calling, request: Request[Any], stored: StoredFacts, form: _ResultFormat
) -> dict[str, Any]:
    """Build the result of a batch `cortex_store`. The output schema describes one fact, so it shows the first."""
    half = structs.replace(form, tokens=form.tokens // 2)
    first = await _build_result(session, calling, request, stored.facts[0], half)
    batch = await _build_result(session, calling, request, stored, half)
    return batch | {"structuredContent": first["structuredContent"] | batch["structuredContent"]}


def _build_error_result(error: CortexError) -> dict[str, Any]:
    return {"content": [{"type": "text", "text": format_error(error)}], "isError": True, "resultType": "complete"}


def _cap_briefing_budget(request: Request[Any], session: ClientSession, form: _ResultFormat) -> Request[Any]:
    if "max_tokens" not in request.__struct_fields__:
        return request
    share, total = _BRIEFING_SHARE if form.structured else (1, 1)
    requested = getattr(request, "max_tokens") or session.settings.recall_tokens  # noqa: B009 - not every request has it
    tokens_max = max(limits.RECALL_TOKENS_MIN, min(requested, form.tokens * share // total) - form.reserved)
    return structs.replace(request, max_tokens=tokens_max) if requested > tokens_max else request


def _cache_result(key: bytes, result: dict[str, Any]) -> None:
    """Cache a result. Callers must not modify it."""
    if len(key) <= limits.ANSWER_BYTES_MAX:
        _recent[key] = result
        # An idle cache would keep expired results in memory, although their facts may be forgotten meanwhile.
        asyncio.get_running_loop().call_later(2 * _recent.ttl, _recent.expire)


async def _build_result(
    session: ClientSession, calling: Calling, request: Request[Any], response: Struct, form: _ResultFormat
) -> dict[str, Any]:
    at = times.now()
    tokens_max = form.tokens - form.reserved
    now = times.parse(at)
    second = at[: len("2026-03-01T09:00:00")]  # results show ages in seconds
    key = msgspec.json.encode(
        (second, type(response).__name__, tokens_max, form.structured, response), enc_hook=encode_custom
    )
    if (cached := _recent.get(key)) is not None:
        return cached
    rendered = text.render(response, now)
    does_text_fit = token_budget.is_within_budget(rendered, tokens_max)
    if does_text_fit and _fits_as_json(response, form):
        result = _pack_result(response, rendered, form)
        _cache_result(key, result)
        return result
    output = BY_REQUEST[type(request)].output
    if output and output.shortens_text_separately and form.structured:
        # JSON takes several times the tokens of the text, so a shared cut would leave most of the text's budget unused.
        if not does_text_fit:
            plain = await _build_result(session, calling, request, response, structs.replace(form, structured=False))
            rendered = plain["content"][0]["text"]
        fits = partial(_fits_as_json, form=form)
        data = token_budget.fit(output.shorten(response, fits), fits, tokens_max).response
        result = _pack_result(data, rendered, form)
        _cache_result(key, result)
        return result
    if output:
        response = output.shorten(response, lambda part: _fits(part, now, form))
    fitted = _fit(response, now, form)
    if fitted.is_complete:
        result = _pack_result(fitted.response, text.render(fitted.response, now), form)
        _cache_result(key, result)
        return result
    for _ in range(_PAGE_ATTEMPTS_MAX):
        page_size = _choose_page_size(BY_REQUEST[type(request)], request, fitted)
        if page_size is None:
            break
        # A page's cursor points past its last item, so fetch the page again with a smaller limit.
        request = structs.replace(request, limit=page_size)
        fitted = _fit(await _run(session, calling, request, form), now, form)
    rendered = text.render(fitted.response, now)
    if not fitted.is_complete and not isinstance(fitted.response, Briefing):
        rendered = _append_note(rendered, _describe_truncation(session, fitted, response, form.tokens), tokens_max)
    return _pack_result(fitted.response, rendered, form)


def _pack_result(response: Struct, rendered: str, form: _ResultFormat) -> dict[str, Any]:
    return {
        "content": [{"type": "text", "text": rendered}],
        **({"structuredContent": json_schema.to_plain(response)} if form.structured else {}),
        "isError": False,
        "resultType": "complete",  # required by the newest protocol version, and left out for older ones
    }


def _fit(response: Struct, now: datetime, form: _ResultFormat) -> token_budget.TruncatedResponse:
    def fits(part: Struct) -> bool:
        return _fits(part, now, form, 0 if part is response else MCP_NOTE_TOKENS)

    return token_budget.fit(response, fits, form.tokens - form.reserved)


def _fits(response: Struct, now: datetime, form: _ResultFormat, note_tokens: int = 0) -> bool:
    tokens_max = form.tokens - form.reserved - note_tokens
    return _fits_as_json(response, form) and token_budget.is_within_budget(text.render(response, now), tokens_max)


def _fits_as_json(response: Struct, form: _ResultFormat) -> bool:
    if not form.structured:
        return True
    encoded = msgspec.json.encode(json_schema.to_plain(response)).decode()
    return token_budget.is_within_budget(encoded, form.tokens - form.reserved)


def _choose_page_size(
    operation: Operation, request: Request[Any], fitted: token_budget.TruncatedResponse
) -> int | None:
    """Return the number of items that fit on a truncated page, or None if the page was not truncated."""
    paged = operation.effect == "read" and "limit" in request.__struct_fields__
    if not paged or not fitted.shortened or "next" not in fitted.response.__struct_fields__:
        return None
    return max(1, fitted.shortened[0][1])


def _describe_truncation(
    session: ClientSession, fitted: token_budget.TruncatedResponse, response: Struct, tokens_max: int
) -> str:
    show = lists.format_tool_name("cortex_show", session.settings)
    sentences = [
        f"{shown} of {total} {name} shown; request fewer, or narrow the query."
        for name, shown, total in fitted.shortened
    ]
    if isinstance(response, Fact) and fitted.abridged:
        sentences.append(
            f"The text is abridged: it has {len(response.content)} characters. On the command line, `cortex show "
            f"{response.id}` prints all of it."
        )
    elif fitted.abridged:
        sentences.append(f"Long texts are abridged, ending in …; `{show}` with an id shows one fact.")
    return f"(Cut to {tokens_max} tokens. {' '.join(sentences)})"


def _append_note(rendered: str, note: str, tokens_max: int) -> str:
    """Append the note, dropping whole lines to fit `tokens_max`. A partial line would leave its quotes open."""
    lines = rendered.split("\n")
    while lines and not token_budget.is_within_budget("\n".join([*lines, note]), tokens_max):
        lines.pop()
    return "\n".join([*lines, note])


def describe_named_project(request: Struct, response: Struct) -> str | None:
    """Return the notice if the request's project is new or returned no facts, and the budget has room for it."""
    budget = getattr(request, "max_tokens", None) or MCP_ASKED_TOKENS_MIN
    if getattr(request, "project", None) in (None, USER) or budget < MCP_ASKED_TOKENS_MIN:
        return None
    match response:
        case StoredFact(new_project=True):
            return f"That project is new. {_PROJECT_ADVICE}"
        case SearchResult():
            projects = {hit.fact.project for hit in response.hits}
        case Briefing():
            projects = {fact.project for fact in response.facts}
        case _:
            return None
    return f"Nothing came from the project you named. {_PROJECT_ADVICE}" if projects <= {USER} else None
