"""The floor for the MCP benchmark: the SDK's own HTTP transport, and a tool that always gives the same result.

python -m cortex.bench.node.bare_mcp_server REPLY_FILE
"""

import sys
from pathlib import Path
from typing import Any

import msgspec
from mcp.server.lowlevel import Server
from mcp.server.transport_security import TransportSecuritySettings
from mcp.types import CallToolResult

from cortex.bench.node import bare_server


def main() -> None:
    result = CallToolResult.model_validate(msgspec.json.decode(Path(sys.argv[1]).read_bytes())["result"])

    async def call_tool(_context: object, _params: object) -> CallToolResult:
        return result

    server: Server[Any] = Server("bare", on_call_tool=call_tool)
    security = TransportSecuritySettings(allowed_hosts=["127.0.0.1"])
    bare_server.serve(server.streamable_http_app(json_response=True, transport_security=security))


if __name__ == "__main__":
    main()
