"""Where the programs in which agents work keep a person's files on this machine."""

import re
import sys
import unicodedata
from collections.abc import Mapping
from pathlib import Path

from cortex.base.system.invocation import ENVIRON

# Claude Code cuts a longer folder name here, and appends a hash of the path.
_SLUG_CHARS_MAX = 200


def client_folders(
    home: Path, environ: Mapping[str, str] = ENVIRON, system: str = sys.platform
) -> dict[str, Path | None]:
    """Their folders by short names; None for what this machine does not have. `system` is as Python names it."""
    windows = system == "win32"
    roaming = _named(environ, "APPDATA") or home / "AppData/Roaming"
    usual = _named(environ, "XDG_CONFIG_HOME") or home / ".config"
    own = {"win32": roaming, "darwin": home / "Library/Application Support"}
    claude = _named(environ, "CLAUDE_CONFIG_DIR")
    return {
        "home": home,
        "config": own.get(system, usual),
        "devin": (roaming if windows else home / ".config") / "devin",
        "claude": claude or home / ".claude",
        "claude-state": claude or home,
        "codex": _named(environ, "CODEX_HOME") or home / ".codex",
        "copilot": _named(environ, "COPILOT_HOME") or home / ".copilot",
        "gemini": (_named(environ, "GEMINI_CLI_HOME") or home) / ".gemini",
        "store": _store(home, environ) if windows else None,
    }


def locate_claude_notes(claude: Path, root: Path) -> Path:
    """The default memory folder of the repository at `root`, below Claude Code's folder `claude`."""
    # JavaScript works on UTF-16 units, so an emoji becomes two dashes.
    units = memoryview(unicodedata.normalize("NFC", str(root)).encode("utf-16", "surrogatepass")).cast("H")[1:]
    slug = re.sub("[^A-Za-z0-9]", "-", "".join(map(chr, units)))
    if len(slug) > _SLUG_CHARS_MAX:
        number = 0
        for unit in units:
            number = (31 * number + unit) % (1 << 32)
        number, digits = min(number, (1 << 32) - number), ""
        while number:
            number, digit = divmod(number, 36)
            digits = "0123456789abcdefghijklmnopqrstuvwxyz"[digit] + digits
        slug = f"{slug[:_SLUG_CHARS_MAX]}-{digits}"
    return claude / "projects" / slug / "memory"


def _store(home: Path, environ: Mapping[str, str]) -> Path | None:
    """The folder that Windows shows to a Claude Desktop from its store in place of the roaming one."""
    packages = (_named(environ, "LOCALAPPDATA") or home / "AppData/Local") / "Packages"
    found = [folder / "LocalCache/Roaming" for folder in sorted(packages.glob("Claude_*"))]
    there = [folder for folder in found if folder.is_dir()]
    # Of several, the one that holds a configuration is in use.
    return max(there, key=lambda folder: (folder / "Claude/claude_desktop_config.json").exists(), default=None)


def _named(environ: Mapping[str, str], variable: str) -> Path | None:
    value = environ.get(variable, "")
    return Path(value) if value and Path(value).is_absolute() else None
