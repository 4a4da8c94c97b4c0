"""The names that `cortex install` gives to the agents of clients, such as `codex@laptop`."""

from cortex.memory.activity.client_names import KNOWN_CLIENTS


def is_client_agent(name: str) -> bool:
    """Whether a name is a client's with a machine after it. Without one it may be a user's, as `vscode` is."""
    client, _, host = name.partition("@")
    return client in KNOWN_CLIENTS and bool(host)
