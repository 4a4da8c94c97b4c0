"""Codex as a model, through `codex exec`.

Codex has no option that turns off all tools. They come from its features, its model catalog and its MCP servers, and
change between versions. Cortex asks Codex for those three lists and overrides them. It then inspects a trial request
on loopback, before any of the user's text is sent.
"""

import asyncio
import json
import re
from contextlib import closing, suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.errors import CortexError
from cortex.sessions.learning.models import failures
from cortex.sessions.learning.models.program import SYSTEM_PROMPT, ClientModel, ClientOutput
from cortex.sessions.learning.models.providers import CodexProvider

_OPTIONS = ("exec", "--json", "--ephemeral", "--skip-git-repo-check", "--sandbox=read-only")
_CONFIG = (
    "agents.enabled=false",
    "analytics.enabled=false",
    "approval_policy=never",
    "developer_instructions=''",
    "include_environment_context=false",
    "include_permissions_instructions=false",
    "notify=[]",
    "project_doc_max_bytes=0",
    "skills.include_instructions=false",
    "tools.experimental_request_user_input.enabled=false",
    "tools.update_plan.enabled=false",
    "web_search=disabled",
)
# Otherwise a repository above the temporary folder could supply configuration.
_NO_PROJECT = "--config=project_root_markers=[]"
_MODEL_WITHOUT_TOOLS: dict[str, object] = {
    "apply_patch_tool_type": None,
    "experimental_supported_tools": [],
    "multi_agent_version": None,
    "shell_type": "disabled",
    "supports_search_tool": False,
    "tool_mode": None,
}
_ENABLED_FEATURE = re.compile(r"^([\w.]+) +(?!removed)\S.* true\s*$", re.MULTILINE)
# These features decide how Codex signs in and reaches its provider, so they stay as the user has them.
_CONNECTION_FEATURE = re.compile(r"auth_storage|system_proxy|identity|model_discovery|^use_xaa$|^psp$")
_TRIAL_RESPONSE = b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"


class _Catalog(Struct):
    models: list[dict[str, object]]


class _Server(Struct):
    name: str


class _Item(Struct):
    type: str = "message"
    text: str = ""


class _Request(Struct):
    input: list[_Item]
    tools: list[object] | None = None

    @property
    def has_tools(self) -> bool:
        """Newer models get their tools as an input item."""
        return bool(self.tools) or any(item.type != "message" for item in self.input)


class _Failure(Struct):
    message: str = ""


class _Event(Struct):
    type: str
    item: _Item | None = None
    error: _Failure | None = None


class CodexModel(ClientModel):
    recipient = "codex"
    title = "Codex"
    command = "codex"
    sign_in_hint = "run `codex login`"
    provider_type = CodexProvider

    async def _request_reply(self, prompt: str, scratch: Path) -> str | None:
        # Repeat both steps for every request, since Codex or its configuration may change during a run.
        arguments = await self._build_arguments(scratch)
        await self._require_no_tools(arguments, scratch)
        output = await self._run(arguments, scratch, prompt)
        events = list(output.parse_events(_Event))
        if output.exit_code or not any(event.type == "turn.completed" for event in events):
            raise self._explain_failure(output)
        replies = [event.item.text for event in events if event.item and event.item.type == "agent_message"]
        return replies[-1] if replies else None

    async def _build_arguments(self, scratch: Path) -> list[str]:
        listing = await self._query(scratch, "features", "list")
        features = _ENABLED_FEATURE.findall(listing.decode(errors="replace"))
        if not features:
            raise self._make_tools_error()
        disabled = [f"--disable={name}" for name in features if not _CONNECTION_FEATURE.search(name)]
        try:
            catalog = msgspec.json.decode(await self._query(scratch, "debug", "models", *disabled), type=_Catalog)
            listing = await self._query(scratch, "mcp", "list", "--json", *disabled)
            servers = msgspec.json.decode(listing, type=list[_Server])
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            raise self._make_tools_error() from None
        for model in catalog.models:
            model.update(_MODEL_WITHOUT_TOOLS)
        catalog_file = scratch / "models.json"
        catalog_file.write_bytes(msgspec.json.encode(catalog))
        instructions_file = scratch / "instructions.md"
        instructions_file.write_text(SYSTEM_PROMPT, encoding="utf-8")
        server_entries = ",".join(json.dumps(server.name) + "={enabled=false}" for server in servers)
        config = (
            *_CONFIG,
            f"mcp_servers={{{server_entries}}}",
            f"model_catalog_json={catalog_file}",
            f"model_instructions_file={instructions_file}",
        )
        return [*_OPTIONS, *self._model_options, _NO_PROJECT, *disabled, *(f"--config={each}" for each in config)]

    async def _query(self, scratch: Path, *arguments: str) -> bytes:
        output = await self._run([*arguments, _NO_PROJECT], scratch)
        if output.exit_code:
            raise self._explain_failure(output)
        return output.stdout

    async def _require_no_tools(self, arguments: list[str], scratch: Path) -> None:
        """Let Codex send one word to a provider in this process, which needs no sign-in, and inspect the request."""
        requests: list[_Request] = []

        async def record_request(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(OSError, EOFError, ValueError, RecursionError, asyncio.LimitOverrunError):
                head = await reader.readuntil(b"\r\n\r\n")
                if length := re.search(rb"(?i)\ncontent-length: (\d{1,6})\r", head):
                    requests.append(msgspec.json.decode(await reader.readexactly(int(length[1])), type=_Request))
                writer.write(_TRIAL_RESPONSE)

        with closing(await asyncio.start_server(record_request, "127.0.0.1", 0)) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            provider = f"{{name='trial',base_url='{url}',request_max_retries=0,stream_max_retries=0}}"
            trial = [f"--config=model_providers.cortex-trial={provider}", "--config=model_provider=cortex-trial"]
            await self._run([*arguments, *trial], scratch, "Hello", NO_PROXY="127.0.0.1")
        if not requests or any(request.has_tools for request in requests):
            raise self._make_tools_error()

    def _explain_failure(self, output: ClientOutput) -> CortexError:
        """Codex reports its failures only as text."""
        messages = [event.error.message for event in output.parse_events(_Event) if event.error]
        text = " ".join(messages) or output.stderr.decode(errors="replace")
        if re.search(r"unexpected argument|unrecognized subcommand", text):
            return self._make_tools_error()
        if "max_output_tokens" in text:
            return failures.make_cut_off_error(self.title)
        if re.search(r"(?i)not logged in|sign in again|refresh token", text):
            return self._make_error(output, "bad_key")
        if not messages:
            return self._make_error(output)
        if text.startswith("Quota exceeded"):
            return self._make_error(output, "no_credit")
        if "hit your usage limit" in text:  # it goes on to offer more credits
            return self._make_error(output, "rate_limit")
        cause = failures.identify_reported_cause(text)
        if cause == "unknown" and re.search(r"error sending request|stream disconnected", text):
            cause = "unreachable"  # Codex has already tried to reconnect
        return self._make_error(output, cause)
