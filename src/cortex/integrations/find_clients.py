"""Detection of the clients on this machine, for `cortex install` without `--client`."""

import os
import shutil

from cortex.integrations.clients import HOSTS, ClientProgram, Files
from cortex.integrations.config_paths import MachinePaths, list_files

# Each client's commands, and the files and folders that it creates when it first runs.
_TRACES = {
    "claude-code": (("claude",), ("{claude}/", "{claude-state}/.claude.json")),
    "claude-desktop": ((), ("{config}/Claude", "{store}/Claude")),
    "cursor": (("cursor", "cursor-agent"), ("{home}/.cursor",)),
    "vscode": (("code",), ("{config}/Code/User",)),
    "windsurf": (("windsurf", "devin"), ("{devin}/", "{home}/.codeium/windsurf")),
    "codex": (("codex",), ("{codex}/",)),
    "gemini": (("gemini",), ("{gemini}/",)),
}


def find_clients(machine: MachinePaths) -> list[ClientProgram]:
    """Return the clients that are on the PATH or have a configuration, without starting any."""
    return [client for client in HOSTS if _is_present(client, machine)]


def _is_present(client: ClientProgram, machine: MachinePaths) -> bool:
    commands, paths = _TRACES[client.name]
    if any(os.access(path, os.F_OK) for path in list_files(Files(paths), "user", machine)):
        return True
    return any(shutil.which(command, path=machine.environ.get("PATH", "")) for command in commands)
