"""Detection of Cortex's plugin in the user-level settings of Claude Code and Codex."""

import re
from contextlib import suppress

from cortex.base.system import client_folders
from cortex.settings import project_detection

# The file and the entry with which each client enables the plugin. The group is the plugin's id.
_ENTRIES = {
    "claude-code": ("claude", "settings.json", r'"(cortex@[\w.-]+)"\s*:\s*true'),
    "codex": ("codex", "config.toml", r'(?m)^\[plugins\."(cortex@[\w.-]+)"\]\s*enabled\s*=\s*true'),
}
REMOVAL_COMMANDS = {"claude-code": "claude plugin uninstall", "codex": "codex plugin remove"}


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
