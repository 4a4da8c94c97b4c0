"""A server imports only the tools that are called, because modules are most of its memory."""

from pathlib import Path

import pytest

from client import START, connect_client

LISTING = f"""
import atexit, pathlib, sys
atexit.register(lambda: pathlib.Path("modules").write_text(" ".join(sys.modules)))
{START}
"""
UNUSED = (
    *("cortex.documents.formats", "cortex.dispatch.memory_operations", "cortex.code.ops", "cortex.sync.ops.cluster"),
    *("cortex.base.system.http_post", "cortex.mcp.server"),
)


@pytest.mark.parametrize("presets", ["memory", "memory,code"])
def test_a_search_imports_few_modules(tmp_path: Path, presets: str) -> None:
    with connect_client(
        tmp_path, code=LISTING, fresh=True, CORTEX_MCP_TOOLS=presets, CORTEX_EMBEDDER_KIND="none"
    ) as client:
        assert "No facts found" in client.text("cortex_search", {"query": "invoices"})

    modules = [name for name in (tmp_path / "modules").read_text().split() if name.startswith("cortex.")]
    assert [name for name in modules if name.startswith(UNUSED)] == []
