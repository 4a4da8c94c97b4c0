"""The folders in which clients such as Claude Code and Codex keep the user's files."""

import os
import re
import sys
import unicodedata
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from cortex.base.system import files
from cortex.base.system.invocation import ENVIRON

# Claude Code truncates longer folder names to this length, and appends a hash of the path.
_SLUG_CHARS_MAX = 200
_SETTINGS_BYTES_MAX = 16 << 20
# The variables that move a client's files, and so choose one of its profiles.
PROFILE_VARIABLES = (
    "APPDATA", "CLAUDE_CONFIG_DIR", "CLINE_DATA_DIR", "CLINE_DIR", "CODEX_HOME", "COPILOT_HOME", "GEMINI_CLI_HOME",
    "FLATPAK_XDG_CONFIG_HOME", "GOOSE_PATH_ROOT", "KIRO_HOME", "OPENCODE_CONFIG_DIR", "XDG_CONFIG_HOME",
)  # fmt: skip


def locate_client_folders(
    home: Path, environ: Mapping[str, str] = ENVIRON, system: str = sys.platform
) -> dict[str, Path | None]:
    """Return the folders by short name. A folder that this machine lacks is None. `system` is a `sys.platform`."""
    windows = system == "win32"
    roaming = _read_path_variable(environ, "APPDATA") or home / "AppData/Roaming"
    xdg_config = _read_path_variable(environ, "XDG_CONFIG_HOME") or home / ".config"
    native_config = {"win32": roaming, "darwin": home / "Library/Application Support"}
    claude = _read_path_variable(environ, "CLAUDE_CONFIG_DIR")
    cline = _read_path_variable(environ, "CLINE_DIR") or home / ".cline"
    goose_root = _read_path_variable(environ, "GOOSE_PATH_ROOT")
    goose = roaming / "Block/goose/config" if windows else xdg_config / "goose"
    native_zed = {"win32": roaming / "Zed", "darwin": home / ".config/zed"}
    return {
        "home": home,
        "config": native_config.get(system, xdg_config),
        "devin": (roaming if windows else home / ".config") / "devin",
        "claude": claude or home / ".claude",
        "claude-state": claude or home,
        "codex": _read_path_variable(environ, "CODEX_HOME") or home / ".codex",
        "copilot": _read_path_variable(environ, "COPILOT_HOME") or home / ".copilot",
        "gemini": (_read_path_variable(environ, "GEMINI_CLI_HOME") or home) / ".gemini",
        "opencode": _read_path_variable(environ, "OPENCODE_CONFIG_DIR") or xdg_config / "opencode",
        "cline": cline,
        "cline-data": _read_path_variable(environ, "CLINE_DATA_DIR") or cline / "data",
        "zed": native_zed.get(system, (_read_path_variable(environ, "FLATPAK_XDG_CONFIG_HOME") or xdg_config) / "zed"),
        "kiro": _read_path_variable(environ, "KIRO_HOME") or home / ".kiro",
        "goose": goose if goose_root is None else goose_root / "config",
        "amp": xdg_config / "amp",
        "store": _find_store_folder(home, environ) if windows else None,
    }


def locate_claude_notes(claude: Path, root: Path) -> Path:
    """Return the default memory folder of the repository at `root`, inside Claude Code's folder `claude`."""
    # JavaScript works on UTF-16 units, so an emoji becomes two dashes.
    units = memoryview(unicodedata.normalize("NFC", str(root)).encode("utf-16", "surrogatepass")).cast("H")[1:]
    slug = re.sub("[^A-Za-z0-9]", "-", "".join(map(chr, units)))
    if len(slug) > _SLUG_CHARS_MAX:
        number = 0
        for unit in units:
            number = (31 * number + unit) % (1 << 32)
        number = min(number, (1 << 32) - number)
        digits = ""
        while number:
            number, digit = divmod(number, 36)
            digits = "0123456789abcdefghijklmnopqrstuvwxyz"[digit] + digits
        slug = f"{slug[:_SLUG_CHARS_MAX]}-{digits}"
    return claude / "projects" / slug / "memory"


def read_moved_notes(path: Path, home: Path) -> Path | None:
    """Return the memory folder that a settings file of Claude Code names, if it is a valid one."""
    value = read_settings(path).get("autoMemoryDirectory")
    if not isinstance(value, str) or "\0" in value:
        return None
    moved = Path(os.path.normpath(home / value[2:] if value.startswith("~/") else value))
    return moved if moved.is_absolute() and not home.is_relative_to(moved) else None


def read_settings(path: Path) -> dict[str, Any]:
    """Read a JSON object, or return {} for an invalid file, which the client cannot use either."""
    with suppress(OSError, ValueError, RecursionError, msgspec.DecodeError):
        if path.is_file():
            content = files.read_start(path, _SETTINGS_BYTES_MAX).removeprefix(files.BOM)
            return msgspec.json.decode(content, type=dict[str, Any])
    return {}


def _find_store_folder(home: Path, environ: Mapping[str, str]) -> Path | None:
    """Return the folder that replaces AppData/Roaming for a Claude Desktop installed from the Microsoft Store."""
    packages = (_read_path_variable(environ, "LOCALAPPDATA") or home / "AppData/Local") / "Packages"
    candidates = [folder / "LocalCache/Roaming" for folder in sorted(packages.glob("Claude_*"))]
    existing = [folder for folder in candidates if folder.is_dir()]
    # If there are several, the one with a configuration file is in use.
    return max(existing, key=lambda folder: (folder / "Claude/claude_desktop_config.json").exists(), default=None)


def _read_path_variable(environ: Mapping[str, str], variable: str) -> Path | None:
    value = environ.get(variable, "")
    return Path(value) if value and Path(value).is_absolute() else None
