"""Claude Code as a model, through `claude --print`."""

from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base.providers.retries import Cause, identify_cause
from cortex.sessions.learning.models import failures
from cortex.sessions.learning.models.program import SYSTEM_PROMPT, ClientModel
from cortex.sessions.learning.models.providers import ClaudeProvider

# A version that lacks one of these options exits before it sends anything.
_OPTIONS = (
    "--print",
    # This turns off hooks, plugins and CLAUDE.md. `--bare` would also turn off a subscription's sign-in.
    "--safe-mode",
    "--tools=",
    "--permission-mode=dontAsk",
    "--strict-mcp-config",
    "--disable-slash-commands",
    "--no-session-persistence",
    "--setting-sources=user",
    "--output-format=stream-json",
    "--verbose",
    f"--system-prompt={SYSTEM_PROMPT}",
)
_VARIABLES = {
    "CLAUDE_CODE_DISABLE_ADVISOR_TOOL": "1",
    "CLAUDE_CODE_DISABLE_ATTACHMENTS": "1",
    "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
    "CLAUDE_CODE_MAX_RETRIES": "0",
}
_CAUSE_BY_ERROR: dict[str, Cause] = {
    "authentication_failed": "bad_key",
    "billing_error": "no_credit",
    "model_not_found": "unknown_model",
    "rate_limit": "rate_limit",
    "server_error": "outage",
}


class _Event(Struct):
    type: str
    tools: list[object] = []
    error: str | None = None
    result: str | None = None
    is_error: bool = False
    api_error_status: int | None = None
    stop_reason: str | None = None
    num_turns: int = 1


class ClaudeCodeModel(ClientModel):
    recipient = "claude-code"
    title = "Claude Code"
    command = "claude"
    sign_in_hint = "run `claude auth login`"
    provider_type = ClaudeProvider

    async def _request_reply(self, prompt: str, scratch: Path) -> str | None:
        variables = dict(_VARIABLES)
        if ClaudeProvider().has_declined_key:  # `--print` would use it anyway
            variables["ANTHROPIC_API_KEY"] = ""
        # The user's settings override the environment, and this file overrides them.
        settings = scratch / "settings.json"
        settings.write_bytes(msgspec.json.encode({"disableAllHooks": True, "env": variables}))
        output = await self._run(
            [*_OPTIONS, *self._model_options, f"--settings={settings}"], scratch, prompt, **variables
        )
        events = list(output.parse_events(_Event))
        if any(event.tools for event in events) or (not events and b"unknown option" in output.stderr):
            raise self._make_tools_error()
        end = next((event for event in events if event.type == "result"), None)
        if end is None:
            raise self._make_error(output)
        if end.stop_reason == "refusal":
            raise self._make_error(output, "content_refused")
        # At the output limit, Claude Code continues in another turn, and its result has only the last part.
        if end.num_turns > 1 or end.stop_reason == "max_tokens":
            raise failures.make_cut_off_error(self.title)
        if end.is_error or output.exit_code:
            raise self._make_error(output, _identify_failure(events, end))
        return end.result


def _identify_failure(events: list[_Event], end: _Event) -> Cause:
    """Prefer the status and the message. Claude Code's own codes merge causes, such as statuses 401 and 403."""
    cause = identify_cause(end.api_error_status, end.result or "")
    if cause not in {"unknown", "wrong_url"}:
        return cause
    return next((_CAUSE_BY_ERROR[event.error] for event in events if event.error in _CAUSE_BY_ERROR), cause)
