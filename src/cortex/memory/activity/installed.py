"""Find the clients that `cortex install` has connected to a memory.

Every version of `install` leaves a record of each file that it changed. Those files are searched as text, since the
code that knows their formats is in a higher layer.
"""

import re
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex import settings
from cortex.errors import CortexError
from cortex.memory.activity.client_names import KNOWN_CLIENTS, name_client
from cortex.settings import Settings

# In Cortex's home.
INSTALL_RECORDS_FOLDER = "hosts"
# Tells the client where the agent's name does not, as with a node whose API key is for one agent.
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

_VARIABLE = re.compile(rb"""CORTEX_(AGENT|DB)["']?\s*[:=]\s*("(?:[^"\\\n]|\\.)*")""")


class _InstallRecord(Struct):
    path: str


def list_installed(chosen: Settings) -> set[str]:
    """The clients whose configuration starts a server for this memory. Unreadable files are skipped."""
    clients: set[str] = set()
    for record in (chosen.home / INSTALL_RECORDS_FOLDER).glob("*.json"):
        # The folder also holds copies of the clients' own files, which are no records.
        with suppress(OSError, ValueError, CortexError, msgspec.DecodeError):
            clients |= _read_clients(Path(msgspec.json.decode(record.read_bytes(), type=_InstallRecord).path), chosen)
    return clients


def _read_clients(path: Path, chosen: Settings) -> set[str]:
    values: dict[bytes, list[str]] = {b"AGENT": [], b"DB": []}
    for name, quoted in _VARIABLE.findall(path.read_bytes() if path.is_file() else b""):
        values[name].append(msgspec.json.decode(quoted, type=str))
    if not (values[b"AGENT"] and _is_same_memory(values[b"DB"], chosen)):
        return set()
    named = {name_client(agent) for agent in values[b"AGENT"]}
    by_file = next((client for pattern, client in CLIENT_BY_FILE.items() if path.match(pattern)), None)
    return named & KNOWN_CLIENTS.keys() or ({by_file} if by_file else named)


def _is_same_memory(databases: list[str], chosen: Settings) -> bool:
    if databases:
        return chosen.url is None and chosen.db.resolve() in {Path(name).resolve() for name in databases}
    # A client starts its server without the variables of the user's shell.
    default = settings.load(flags={"home": str(chosen.home)}, environ={}, cwd=chosen.home)
    return default.url == chosen.url and (chosen.url is not None or default.db.resolve() == chosen.db.resolve())
