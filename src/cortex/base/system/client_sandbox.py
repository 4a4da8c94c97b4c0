"""Advice for a write that the sandbox of a client has blocked."""

import errno
import sys
from pathlib import Path

from cortex.base.system.invocation import ENVIRON

# A variable that a client sets for its agent's commands, and the client's setting for writable folders.
_SETTING_BY_VARIABLE = {
    "SANDBOX_RUNTIME": "sandbox.filesystem.allowWrite in Claude Code's settings.json",
    "CODEX_THREAD_ID": "sandbox_workspace_write.writable_roots in Codex's config.toml",
    "SEATBELT_PROFILE": "tools.sandboxAllowedPaths in Gemini CLI's settings.json",
    "GEMINI_CLI": None,  # its other sandboxes make those paths read-only
}


def advise_blocked_write(error: BaseException | None, folder: Path | None) -> str | None:
    """Return the fix if a sandbox seems to have caused an error. `folder` is the one that the user should allow."""
    settings = [setting for name, setting in _SETTING_BY_VARIABLE.items() if ENVIRON.get(name)]
    # Sandboxes give these codes on Linux and macOS. A file's own permissions give EACCES.
    if not settings or not isinstance(error, OSError) or error.errno not in (errno.EROFS, errno.EPERM):
        return None
    approval = "ask for approval to run this outside the sandbox"
    if folder is None or settings[0] is None:
        return approval
    action = f"add {folder}" if folder.is_dir() else f"create {folder} and add it"
    return f"if a sandbox blocks the write, {action} to {settings[0]}, or {approval}"


def advise_blocked_folder(folder: Path) -> str | None:
    """Return the fix if a sandbox seems to block writing to a folder. This tries it, since SQLite gives no cause."""
    if sys.platform == "win32":  # there, `tempfile` retries a denied write almost without end
        return None
    import tempfile  # slow to import

    try:
        tempfile.TemporaryFile(dir=folder).close()
    except OSError as error:
        return advise_blocked_write(error, folder)
    return None
