"""The prompts that a user can pick in a client: a briefing for a task, and a review of disputed facts."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from mcp.shared.exceptions import MCPError
from mcp.types import (
    INVALID_PARAMS,
    GetPromptRequestParams,
    GetPromptResult,
    ListPromptsResult,
    PaginatedRequestParams,
    Prompt,
    PromptArgument,
    PromptMessage,
    TextContent,
)

from cortex.dispatch.catalog import BY_NAME
from cortex.dispatch.invoke import decode
from cortex.errors import CortexError, Invalid
from cortex.mcp import call_tool
from cortex.mcp.project import Calling
from cortex.mcp.session import ClientSession, to_protocol_error
from cortex.ops.operation import Request

Write = Callable[[ClientSession, Calling, dict[str, str]], Awaitable[str]]

_REVIEW = (
    "Review the facts below: their voters disagree about them or reject them. For each one, find out what is true "
    "from the code, documents and people at hand, not from the facts themselves. Then vote 1 or -1 with the evidence "
    "as the reason, and revise or retract wrong facts. Skip any that you cannot check, and say so.\n"
)


@dataclass(frozen=True)
class _PromptSpec:
    """A prompt, the mapping of its arguments to the operation's arguments, and the function that writes its text."""

    shown: Prompt
    takes: dict[str, str]
    write: Write


async def list_prompts(_calling: Calling, _params: PaginatedRequestParams | None) -> ListPromptsResult:
    return ListPromptsResult(prompts=[offered.shown for offered in _PROMPTS.values()])


async def get_prompt(session: ClientSession, calling: Calling, params: GetPromptRequestParams) -> GetPromptResult:
    spec = _PROMPTS.get(params.name)
    if spec is None:
        names = ", ".join(_PROMPTS)
        raise MCPError(
            code=INVALID_PARAMS, message=f"Unknown prompt: {params.name[:100]!r}. Available prompts: {names}"
        )
    try:
        text = await spec.write(session, calling, _map_arguments(spec, params.arguments or {}))
    except CortexError as error:
        raise to_protocol_error(error) from None
    message = PromptMessage(role="user", content=TextContent(type="text", text=text))
    return GetPromptResult(description=spec.shown.title, messages=[message])


def _map_arguments(spec: _PromptSpec, arguments: dict[str, str]) -> dict[str, str]:
    if unknown := arguments.keys() - spec.takes.keys():
        takes = " and ".join(spec.takes)
        raise Invalid(f"{spec.shown.name} has no argument {min(unknown)[:60]!r}", f"it takes {takes}")
    return {spec.takes[name]: value for name, value in arguments.items() if value.strip()}


async def _write_briefing(session: ClientSession, calling: Calling, arguments: dict[str, str]) -> str:
    return await call_tool.run_for_text(session, calling, decode(BY_NAME["memory.recall"], arguments, lax=True))


async def _write_review(session: ClientSession, calling: Calling, arguments: dict[str, str]) -> str:
    fields: dict[str, Any] = {"verdicts": ["contested", "disputed"], **arguments}
    request: Request[Any] = decode(BY_NAME["fact.list"], fields)
    return f"{_REVIEW}\n{await call_tool.run_for_text(session, calling, request)}"


def _make_argument(name: str, about: str) -> PromptArgument:
    return PromptArgument(name=name, description=about, required=False)


_PROMPTS = {
    offered.shown.name: offered
    for offered in (
        _PromptSpec(
            Prompt(
                name="recall_briefing",
                title="Recall briefing",
                description="A briefing for a task: preferences, decisions and facts, quoted as data.",
                arguments=[
                    _make_argument("task", "The task at hand, in plain words."),
                    _make_argument("max_tokens", "The briefing's token budget."),
                ],
            ),
            {"task": "query", "max_tokens": "max_tokens"},
            _write_briefing,
        ),
        _PromptSpec(
            Prompt(
                name="review_disputed",
                title="Review disputed facts",
                description="The facts that agents disagree about, to be checked and voted on.",
                arguments=[_make_argument("project", "The project (default: the client's current one).")],
            ),
            {"project": "project"},
            _write_review,
        ),
    )
}
