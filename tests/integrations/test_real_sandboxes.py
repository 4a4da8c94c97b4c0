"""In a real client's sandbox, a failed write names the setting that then allows it."""

import json
import shlex
import sys
from pathlib import Path

from tests.integrations import test_real_clients as real
from tests.integrations.model_apis import serve_model

home = real.home


def store_in_codex(home: Path, folders: list[str]) -> str:
    """Return the request in which Codex reports the command's output."""
    command = shlex.join([sys.executable, "-m", "cortex", "store", "Orders ship on Friday"])
    sandbox = f"{{network_access=true,exclude_slash_tmp=true,writable_roots={json.dumps(folders)}}}"
    settings = ('model="gpt-5.5"', 'sandbox_mode="workspace-write"', f"sandbox_workspace_write={sandbox}")
    with serve_model([("exec_command", {"cmd": command})]) as model:
        real.start_codex(home, model.url, *settings)
    return model.requests[-1]


@real.needs_client("codex")
def test_failed_write_names_the_setting_that_allows_it(home: Path) -> None:
    real.install(home, "codex")
    folder = str(home / ".cortex")

    refused = store_in_codex(home, [])
    store_in_codex(home, [folder])

    assert f"add {folder} to sandbox_workspace_write.writable_roots" in refused
    assert [fact["content"] for fact in real.list_facts()] == ["Orders ship on Friday"]
