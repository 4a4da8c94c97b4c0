"""Canonical client names, derived from a hook, an agent's name or the MCP handshake."""

import re
from functools import lru_cache

# Maps each `cortex install --client` name to the name prefixes that the client sends in the MCP handshake. A
# prefix that ends with a dash matches only a whole word, so that an agent named "ample" is not Amp.
KNOWN_CLIENTS = {
    "claude-code": ("claude-code",),
    "claude-desktop": ("claude-desktop", "claude-ai"),
    "cursor": ("cursor",),
    "vscode": ("vscode", "visual-studio-code", "code-oss", "github-copilot"),
    "windsurf": ("windsurf", "devin"),
    "codex": ("codex",),
    "gemini": ("gemini",),
    "opencode": ("opencode-",),
    "copilot": ("copilot-",),
    "antigravity": ("antigravity-",),
    "cline": ("cline-",),
    "zed": ("zed-",),
    "kiro": ("kiro-",),
    "goose": ("goose-",),
    "amp": ("amp-",),
}

_SEPARATORS = re.compile(r"[^a-z0-9]+")
_NAME_CHARS_MAX = 64


@lru_cache(256)
def identify_client(agent: str, handshake_name: str = "") -> str:
    names = [_simplify(agent.partition("@")[0]), _simplify(handshake_name)]
    for name in names:
        for client, prefixes in KNOWN_CLIENTS.items():
            if f"{name}-".startswith(prefixes):
                return client
    return names[0] or "unknown"


def is_client_agent(name: str) -> bool:
    """Check whether a name has the form `client@host`. A bare client name, such as `vscode`, may be a user name."""
    client, _, host = name.partition("@")
    return client in KNOWN_CLIENTS and bool(host)


def _simplify(name: str) -> str:
    return _SEPARATORS.sub("-", name[:_NAME_CHARS_MAX].lower()).strip("-")
