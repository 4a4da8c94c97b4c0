"""The process ids by which a hook and an MCP server are recognised as children of the same client."""

from pathlib import Path

from cortex.base.system import invocation

# A client starts a hook through a shell, and perhaps a launcher.
_ANCESTORS_MAX = 3


def list_ancestors() -> tuple[int, ...]:
    """Return the process id of the command's parent and, on Linux, of its next ancestors."""
    ancestors = [invocation.CURRENT.get().parent_pid]
    while len(ancestors) < _ANCESTORS_MAX and ancestors[-1] > 1:
        try:
            # The command name is in parentheses and may contain any character. The state and parent id follow.
            stat = Path(f"/proc/{ancestors[-1]}/stat").read_bytes()
            ancestors.append(int(stat.rpartition(b")")[2].split()[1]))
        except (OSError, IndexError, ValueError):
            break
    return tuple(pid for pid in ancestors if pid > 1)
