"""One tool call: arguments in, text and for programs structured content out, each within the token budget."""

import logging
from collections.abc import Mapping
from datetime import datetime
from typing import Any

import msgspec
from mcp.shared.exceptions import MCPError
from mcp.types import INVALID_PARAMS, CallToolRequestParams
from msgspec import Struct, structs

from cortex.base import limits, times, token_count
from cortex.errors import CortexError, Internal
from cortex.mcp import arguments, lists, roots, tools
from cortex.mcp.jsonrpc import error_text
from cortex.mcp.output import json_schema, project_notice, redact, text, token_budget
from cortex.mcp.output.result_cache import ResultCache
from cortex.mcp.project import Calling
from cortex.mcp.session import ClientSession
from cortex.memory.model import Fact
from cortex.memory.recall.briefings import Briefing
from cortex.ops.catalog import BY_REQUEST
from cortex.ops.facts.write import StoredFacts
from cortex.ops.operation import Operation, Request

MCP_NOTE_TOKENS = 80
# Left free for what a host puts round a result: Gemini CLI adds two tags, Codex the time that the call took.
MCP_HOST_TOKENS = 24

# Structured content repeats a briefing's text, with quotation marks escaped, beside the fields of its facts.
_BRIEFING_SHARE = (3, 4)
_PAGE_ATTEMPTS_MAX = 4

logger = logging.getLogger("cortex.mcp.calls")

_recent = ResultCache()


class _Form(Struct, frozen=True):
    """The budget of a result, whether it has structured content, and how much of the budget its text leaves free."""

    tokens: int
    structured: bool
    reserved: int = 0


async def call(
    session: ClientSession, offered: Mapping[str, Operation], calling: Calling, params: CallToolRequestParams
) -> dict[str, Any]:
    """Run the tool that `params` name. Unknown names are protocol errors, all other failures are results."""
    called = tools.called_name(params.name)
    operation = offered.get(called) or tools.find_unlisted(called)
    if operation is None:
        names = ", ".join(lists.listed_name(name, session.settings) for name in offered)
        raise MCPError(code=INVALID_PARAMS, message=f"Unknown tool: {params.name[:100]!r}. There are: {names}")
    name = lists.listed_name(operation.tool_name, session.settings)
    try:
        given = dict(params.arguments or {})
        form = _form_of_call(session, calling, arguments.take_max_tokens(operation, given))
        return await _answer(session, calling, operation, arguments.decode_arguments(operation, given, name), form)
    except CortexError as error:
        return _failed(redact.error(error, session.settings))
    except (MCPError, roots.RootsNeeded):
        raise
    except Exception:  # whatever an operation raises is logged here, and the client told that it failed
        logger.exception("the tool %s failed", operation.tool_name)
        return _failed(Internal(f"{operation.tool_name} failed", "the server's log on standard error has the details"))


async def result_text(session: ClientSession, calling: Calling, request: Request[Any]) -> str:
    """The text of a request's result, for what shows no structured content."""
    form = _Form(session.settings.mcp_result_tokens, structured=False)
    result = await _answer(session, calling, BY_REQUEST[type(request)], request, form)
    return str(result["content"][0]["text"])


async def _answer(
    session: ClientSession, calling: Calling, tool: Operation, request: Request[Any], form: _Form
) -> dict[str, Any]:
    """Run a request and make its result. A notice about the project follows the text, within the budget."""
    response = await _run(session, calling, _bounded(request, session, form))
    notice = session.resolver.tracker.take_notice()
    if notice is None and not form.structured:
        notice = project_notice.describe_named_project(request, response)
    if notice is not None:
        form = structs.replace(form, reserved=form.reserved + token_count.count(f"\n{notice}"))
        if isinstance(response, Briefing):
            response = await _run(session, calling, _bounded(request, session, form))
    if form.structured and isinstance(response, StoredFacts) and tool.response is not StoredFacts:
        result = await _batch_result(session, calling, request, response, form)
    else:
        result = await _result(session, calling, request, response, form)
    if notice is not None:
        result = result | {"content": [{"type": "text", "text": f"{result['content'][0]['text']}\n{notice}"}]}
    session.record_reply(calling, tool.tool_name, response, result)
    return result


def _form_of_call(session: ClientSession, calling: Calling, max_tokens: int | None) -> _Form:
    most, structured = session.settings.mcp_result_tokens, session.gets_structured(calling)
    return _Form(min(max_tokens or most, most), structured, reserved=0 if structured else MCP_HOST_TOKENS)


async def _run(session: ClientSession, calling: Calling, request: Request[Any]) -> Struct:
    return redact.response(await session.run(calling, request))


async def _batch_result(
    session: ClientSession, calling: Calling, request: Request[Any], stored: StoredFacts, form: _Form
) -> dict[str, Any]:
    """The result of `cortex_store` with `batch`. Its output schema promises one fact, so the first stands on top."""
    half = structs.replace(form, tokens=form.tokens // 2)
    first = await _result(session, calling, request, stored.facts[0], half)
    whole = await _result(session, calling, request, stored, half)
    return whole | {"structuredContent": first["structuredContent"] | whole["structuredContent"]}


def _failed(error: CortexError) -> dict[str, Any]:
    return {"content": [{"type": "text", "text": error_text(error)}], "isError": True, "resultType": "complete"}


def _bounded(request: Request[Any], session: ClientSession, form: _Form) -> Request[Any]:
    """The request with a briefing's budget held within that of one result."""
    if "max_tokens" not in request.__struct_fields__:
        return request
    share, of = _BRIEFING_SHARE if form.structured else (1, 1)
    asked = getattr(request, "max_tokens") or session.settings.recall_tokens  # noqa: B009 - not every request has it
    most = max(limits.RECALL_TOKENS_MIN, min(asked, form.tokens * share // of) - form.reserved)
    return structs.replace(request, max_tokens=most) if asked > most else request


async def _result(
    session: ClientSession, calling: Calling, request: Request[Any], response: Struct, form: _Form
) -> dict[str, Any]:
    at, most = times.now(), form.tokens - form.reserved
    now, second = times.parse(at), at[: len("2026-03-01T09:00:00")]
    key = _recent.key(response, most, structured=form.structured)
    if (known := _recent.get(key, second)) is not None:
        return known
    if output := BY_REQUEST[type(request)].output:
        response = output.shorten(response, lambda part: _fits(part, now, form))
    fitted = _fit(response, now, form)
    if fitted.whole:
        result = _told(fitted.response, text.render(fitted.response, now), form)
        _recent.put(key, second, result)
        return result
    for _ in range(_PAGE_ATTEMPTS_MAX):
        kept = _kept_of_page(BY_REQUEST[type(request)], request, fitted)
        if kept is None:
            break
        # The cursor of a page stands behind its last item, so a shorter page has to be read as one.
        request = structs.replace(request, limit=kept)
        fitted = _fit(await _run(session, calling, request), now, form)
    shown = text.render(fitted.response, now)
    if not fitted.whole and not isinstance(fitted.response, Briefing):
        shown = _noted(shown, _note(session, fitted, response, form.tokens), most)
    return _told(fitted.response, shown, form)


def _told(response: Struct, shown: str, form: _Form) -> dict[str, Any]:
    return {
        "content": [{"type": "text", "text": shown}],
        **({"structuredContent": json_schema.plain(response)} if form.structured else {}),
        "isError": False,
        "resultType": "complete",  # asked for by the newest protocol; the SDK leaves it out of the others
    }


def _fit(response: Struct, now: datetime, form: _Form) -> token_budget.TruncatedResponse:
    def fits(part: Struct) -> bool:
        return _fits(part, now, form, 0 if part is response else MCP_NOTE_TOKENS)

    return token_budget.fit(response, fits, form.tokens - form.reserved)


def _fits(response: Struct, now: datetime, form: _Form, note_tokens: int = 0) -> bool:
    most = form.tokens - form.reserved
    if form.structured and not token_budget.within(msgspec.json.encode(json_schema.plain(response)).decode(), most):
        return False
    return token_budget.within(text.render(response, now), most - note_tokens)


def _kept_of_page(operation: Operation, request: Request[Any], fitted: token_budget.TruncatedResponse) -> int | None:
    """How many items a page that was cut should have; None where there is no page, or nothing was cut off it."""
    paged = operation.effect == "read" and "limit" in request.__struct_fields__
    if not paged or not fitted.shortened or "next" not in fitted.response.__struct_fields__:
        return None
    return max(1, fitted.shortened[0][1])


def _note(session: ClientSession, fitted: token_budget.TruncatedResponse, response: Struct, most: int) -> str:
    """What is missing and how to get it."""
    show = lists.listed_name("cortex_show", session.settings)
    said = [f"{kept} of {had} {name} shown; ask for fewer or narrower." for name, kept, had in fitted.shortened]
    if isinstance(response, Fact) and fitted.abridged:
        said.append(
            f"The text is abridged: it has {len(response.content)} characters. "
            f"On the command line `cortex show {response.id}` prints it whole."
        )
    elif fitted.abridged:
        said.append(f"Long texts are abridged, ending in …; `{show}` with an id shows one fact.")
    return f"(Cut to {most} tokens. {' '.join(said)})"


def _noted(shown: str, note: str, most: int) -> str:
    """The text with the note, by whole lines within `most` tokens: a line cut in two would leave its quotation open."""
    lines = shown.split("\n")
    while lines and not token_budget.within("\n".join([*lines, note]), most):
        lines.pop()
    return "\n".join([*lines, note])
