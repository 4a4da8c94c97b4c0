"""Detection of the clients that `cortex install` has connected to a database.

Every version of `install` leaves a record of each file that it changed. Those files are searched as text, since the
code that parses their formats is in a higher layer.
"""

import re
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex import settings
from cortex.base.system import client_folders
from cortex.errors import CortexError
from cortex.sessions.activity.client_names import KNOWN_CLIENTS, identify_client
from cortex.settings import Settings, project_detection

# Relative to Cortex's home folder.
INSTALL_RECORDS_FOLDER = "hosts"
# Identifies a client by its config file, for the records of older versions, which name no client. The agent's name may
# not identify it, for example if an API key sets that name.
CLIENT_BY_FILE = {
    ".claude.json": "claude-code",
    ".mcp.json": "claude-code",
    "claude_desktop_config.json": "claude-desktop",
    ".cursor/mcp.json": "cursor",
    "mcp.json": "vscode",
    "mcp_config.json": "windsurf",
    "config.toml": "codex",
    "settings.json": "gemini",
}

# When Goose rewrites its YAML file, it drops the quotes, or uses single ones.
_VARIABLE = re.compile(rb"""CORTEX_(AGENT|DB)["']?\s*[:=]\s*(?:("(?:[^"\\\n]|\\.)*")|'?([^\r\n]*[^\s']))""")

# The file and the entry with which each client enables the plugin. The group is the plugin's id.
_ENTRIES = {
    "claude-code": ("claude", "settings.json", r'"(cortex@[\w.-]+)"\s*:\s*true'),
    "codex": ("codex", "config.toml", r'(?m)^\[plugins\."(cortex@[\w.-]+)"\]\s*enabled\s*=\s*true'),
}
REMOVAL_COMMANDS = {"claude-code": "claude plugin uninstall", "codex": "codex plugin remove"}


class _InstallRecord(Struct):
    path: str
    clients: tuple[str, ...] = ()


def list_installed(current: Settings) -> set[str]:
    """Return the clients that are configured to use this database. Unreadable files are skipped."""
    clients: set[str] = set()
    for record in (current.home / INSTALL_RECORDS_FOLDER).glob("*.json"):
        # The folder also holds backups of the clients' own files, which do not decode as install records.
        with suppress(OSError, ValueError, CortexError, msgspec.DecodeError):
            clients |= _read_clients(msgspec.json.decode(record.read_bytes(), type=_InstallRecord), current)
    return clients


def _read_clients(record: _InstallRecord, current: Settings) -> set[str]:
    path = Path(record.path)
    values: dict[bytes, list[str]] = {b"AGENT": [], b"DB": []}
    for name, quoted, plain in _VARIABLE.findall(path.read_bytes() if path.is_file() else b""):
        if quoted or "goose" in record.clients:
            values[name].append(msgspec.json.decode(quoted, type=str) if quoted else plain.decode())
    if not (values[b"AGENT"] and _is_same_memory(values[b"DB"], current)):
        return set()
    if record.clients:
        return set(record.clients)
    by_agent = {identify_client(agent) for agent in values[b"AGENT"]}
    by_file = next((client for pattern, client in CLIENT_BY_FILE.items() if path.match(pattern)), None)
    return by_agent & KNOWN_CLIENTS.keys() or ({by_file} if by_file else by_agent)


def _is_same_memory(databases: list[str], current: Settings) -> bool:
    if databases:
        return current.url is None and current.db.resolve() in {Path(name).resolve() for name in databases}
    # A client starts its MCP server without the environment variables of the user's shell.
    default = settings.load(flags={"home": str(current.home)}, environ={}, cwd=current.home)
    return default.url == current.url and (current.url is not None or default.db.resolve() == current.db.resolve())


def list_enabled_plugins() -> dict[str, str]:
    """Return the plugin's id for each client in which it is enabled. Unreadable files are skipped."""
    home = project_detection.find_user_home()
    folders = client_folders.locate_client_folders(home) if home else {}
    plugins = {}
    for client, (place, name, pattern) in _ENTRIES.items():
        with suppress(OSError):
            file = folder / name if (folder := folders.get(place)) else None
            if file and file.is_file() and (entry := re.search(pattern, file.read_text("utf-8", "replace"))):
                plugins[client] = entry[1]
    return plugins
