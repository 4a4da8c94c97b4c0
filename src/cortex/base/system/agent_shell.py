"""Detection of the shell of an AI tool's agent. An agent can unset its variables, so this only prevents accidents."""

from cortex.base.system import machine
from cortex.base.system.invocation import ENVIRON

# The variables that clients set for the commands of their agents.
CLIENT_BY_VARIABLE = {
    "CLAUDECODE": "claude-code",
    "CODEX_THREAD_ID": "codex",
    "CODEX_SANDBOX": "codex",
    "GEMINI_CLI": "gemini",
    "CURSOR_AGENT": "cursor",
    "COPILOT_CLI": "copilot",
    "OPENCODE": "opencode",
}


def list_calling_clients() -> list[str]:
    """List the clients inside which this command runs. There are several if one client started another."""
    return sorted({client for name, client in CLIENT_BY_VARIABLE.items() if ENVIRON.get(name)})


def find_shell_agent() -> str | None:
    """Return the name that `cortex install` gives the agent that runs this command, or None in a person's shell."""
    clients = list_calling_clients()
    return machine.build_local_agent_name(clients[0]) if clients else None
