"""The names that `cortex install` gives to the agents of clients, such as `codex@laptop`."""

# `integrations/clients.py` describes these clients, but is in a higher layer.
CLIENTS = frozenset({"claude-code", "claude-desktop", "codex", "cursor", "gemini", "vscode", "windsurf"})


def is_client_agent(name: str) -> bool:
    """Whether a name is a client's with a machine after it. Without one it may be a user's, as `vscode` is."""
    client, _, machine = name.partition("@")
    return client in CLIENTS and bool(machine)


def strip_machine(name: str) -> str:
    """The name that an agent has on every machine, in lower case."""
    return name.partition("@")[0].lower()
