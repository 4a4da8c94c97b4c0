"""Assembly of a server's MCP application."""

from cortex.app import App
from cortex.errors import CortexError
from cortex.mcp.calling import Calling, to_protocol_error
from cortex.mcp.server import build
from cortex.mcp.session import ClientSession
from cortex.mcp.transports.authentication import ApiKeyAuthenticator, get_incoming
from cortex.mcp.transports.http import McpHttpApp
from cortex.server.authentication import Authenticator


def build_http_app(app: App, authenticator: Authenticator) -> McpHttpApp:
    small = app.context.settings.edge_mode == "on"
    return McpHttpApp(build(_get_session), ApiKeyAuthenticator(app, authenticator), small=small)


def _get_session(calling: Calling) -> ClientSession:
    try:
        return get_incoming(calling).session
    except CortexError as error:  # the headers name an agent or a project that the API key does not allow
        raise to_protocol_error(error) from None
