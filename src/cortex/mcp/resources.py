"""MCP resources that clients can read and subscribe to: facts, projects and the ledger's checkpoint."""

import hashlib
from typing import Any
from urllib.parse import unquote, urlsplit

import msgspec
from mcp.shared.exceptions import MCPError
from mcp.types import (
    INVALID_PARAMS,
    ListResourcesResult,
    ListResourceTemplatesResult,
    PaginatedRequestParams,
    ReadResourceRequestParams,
    ReadResourceResult,
    Resource,
    ResourceTemplate,
    TextResourceContents,
)
from mcp.types.version import HANDSHAKE_PROTOCOL_VERSIONS
from msgspec import structs

from cortex.dispatch.catalog import BY_REQUEST
from cortex.dispatch.invoke import permit
from cortex.errors import CortexError, Forbidden, Invalid, NotFound
from cortex.ledger import chain
from cortex.mcp import call_tool
from cortex.mcp.calling import Calling, format_error, to_protocol_error
from cortex.mcp.session import ClientSession
from cortex.memory.ops.facts.read import FactPage, ListFacts, ShowFact
from cortex.ops.operation import Request, encode_custom
from cortex.settings import holds_projects
from cortex.trust.ops.ledger.ledger import MakeCheckpoint

_SCHEME = "cortex"
_CHECKPOINT = f"{_SCHEME}://ledger/checkpoint"
_MARKDOWN = "text/markdown"
_RESOURCE_NOT_FOUND = -32002
_URI_CHARS_MAX = 2_048


async def list_resources(_ctx: object, _params: PaginatedRequestParams | None) -> ListResourcesResult:
    about = "The ledger's signed tree head, with which an outside party can verify it."
    return ListResourcesResult(
        resources=[
            Resource(uri=_CHECKPOINT, name="checkpoint", title="Checkpoint", description=about, mime_type="text/plain")
        ]
    )


async def list_templates(_ctx: object, _params: PaginatedRequestParams | None) -> ListResourceTemplatesResult:
    fact = ResourceTemplate(
        uri_template=f"{_SCHEME}://facts/{{id}}",
        name="fact",
        title="A fact",
        description="One fact with its history, by its id or the id's last 8 digits.",
        mime_type=_MARKDOWN,
    )
    project = ResourceTemplate(
        uri_template=f"{_SCHEME}://projects/{{project}}",
        name="project",
        title="A project's newest facts",
        description="The most recently changed facts. The project's name is percent-encoded.",
        mime_type=_MARKDOWN,
    )
    return ListResourceTemplatesResult(resource_templates=[fact, project])


async def read_resource(
    session: ClientSession, calling: Calling, params: ReadResourceRequestParams
) -> ReadResourceResult:
    uri = str(params.uri)
    try:
        text, kind = await _read_text(session, calling, uri)
    except CortexError as error:
        raise make_resource_error(calling, uri, error) from None
    return ReadResourceResult(contents=[TextResourceContents(uri=uri, mime_type=kind, text=text)])


def make_resource_error(calling: Calling, uri: str, error: CortexError) -> Exception:
    """Return the protocol error for a resource. Up to version 2025-11-25, "not found" has its own error code."""
    if not isinstance(error, NotFound):
        return to_protocol_error(error)
    code = _RESOURCE_NOT_FOUND if calling.client.version in HANDSHAKE_PROTOCOL_VERSIONS else INVALID_PARAMS
    return MCPError(code=code, message=format_error(error), data={"uri": uri[:_URI_CHARS_MAX]})


async def _read_text(session: ClientSession, calling: Calling, uri: str) -> tuple[str, str]:
    request = _build_request(uri)
    if isinstance(request, MakeCheckpoint):
        return (await session.run(calling, request)).note, "text/plain"
    return await call_tool.run_for_text(session, calling, request), _MARKDOWN


def _build_request(uri: str) -> Request[Any]:
    match _split_uri(uri):
        case "facts", name:
            return ShowFact(id=name, history=True)
        case "projects", name:
            return ListFacts(project=name)
        case "ledger", "checkpoint":
            return MakeCheckpoint()
        case _:
            raise NotFound(f"unknown resource {uri[:200]!r}", "see resources/templates/list")


def _split_uri(uri: str) -> tuple[str, str]:
    """Split a `cortex:` URI into a kind and a name at the first slash. The name may contain more slashes."""
    try:
        parts = urlsplit(uri)
        name = unquote(parts.path.removeprefix("/"), errors="strict")
    except ValueError:
        raise Invalid(f"invalid URI {uri[:200]!r}", "see resources/templates/list") from None
    return (parts.netloc, name) if parts.scheme == _SCHEME else ("", "")


async def _is_connected(session: ClientSession, calling: Calling) -> bool:
    if not (session.grant.is_owner and session.settings.has_connections):
        return False
    return not holds_projects(session.settings, (await session.identify_caller(calling)).project)


async def read_fingerprint(session: ClientSession, calling: Calling, uri: str) -> bytes | None:
    """Return a value that changes whenever the resource does, or None if the caller cannot see it. Raises Invalid."""
    request = _build_request(uri)
    try:
        if isinstance(request, MakeCheckpoint) and await _is_connected(session, calling):
            from cortex.trust.ops.ledger.ledger import ListCheckpoints  # only a connected project needs it

            request = ListCheckpoints(limit=1)  # watching a server's ledger must sign nothing
        if isinstance(request, MakeCheckpoint):
            permit(session.grant, BY_REQUEST[MakeCheckpoint])
            log = await (await session.app()).context.database.read(chain.find_active_log)
            return None if log is None else f"{log.origin} {log.size}".encode()
        response = await session.run(calling, request)
    except NotFound, Forbidden:
        return None
    # Leave out the page's cursor, which contains a time.
    plain = structs.replace(response, next=None) if isinstance(response, FactPage) else response
    return hashlib.sha256(msgspec.json.encode(plain, enc_hook=encode_custom)).digest()
