"""Write the plugins for Claude Code and Codex, their marketplace files, and server.json for the MCP registry.

Run `make lists` after changing the version, a client's hooks or the skill. With `--check`, only compare.
"""

import json
import sys
from pathlib import Path
from typing import Any

from cortex.base.version import DISTRIBUTION, __version__
from cortex.integrations import clients, hooks_entry, installation, mcp_entry
from cortex.integrations.hook_options import PLUGIN
from cortex.mcp.initialize import TITLE
from cortex.mcp.learn_text import compose_learn_text

ROOT = Path(__file__).parents[2]
# Other products also install a command named `cortex`.
PROGRAM = "cortex-memory"
REGISTRY_NAME = f"io.github.{DISTRIBUTION}/cortex"
SUMMARY = "Local memory that coding agents share across sessions, in one SQLite file."
DESCRIPTION = f"{SUMMARY} Needs the `{PROGRAM}` command: run `uv tool install .` in a clone of this repository."
AUTHOR = {"name": "Cortex"}


def build_plugin(name: str, manifest_folder: str, **manifest: Any) -> dict[str, Any]:
    client = clients.BY_NAME[name]
    hooks = {
        event: [
            {"hooks": [{"type": "command", "command": f"{PROGRAM} hook {name} {event} {PLUGIN}", "timeout": seconds}]}
        ]
        for event, seconds in hooks_entry.list_wanted_events(client, keep=True).items()
    }
    server = {"command": PROGRAM, "args": ["mcp", "start", PLUGIN, name], **client.servers.visible}
    identity = {"name": "cortex", "version": __version__, "description": DESCRIPTION, "author": AUTHOR}
    return {
        f"plugins/{name}/{manifest_folder}/plugin.json": identity | {"license": "Apache-2.0", **manifest},
        f"plugins/{name}/.mcp.json": {"mcpServers": {mcp_entry.SERVER_NAME: server}},
        f"plugins/{name}/hooks/hooks.json": {"hooks": hooks},
    }


def build_skills() -> dict[str, str]:
    head = installation.format_front_matter("learn")
    skills = {
        f"plugins/{name}/skills/learn/SKILL.md": head + compose_learn_text(name, [PROGRAM], {})
        for name in ("claude-code", "codex")
    }
    return skills | {f"plugins/codex/skills/learn/{installation.CODEX_POLICY_FILE}": installation.CODEX_POLICY}


def build_marketplaces() -> dict[str, Any]:
    claude = {"name": "cortex", "source": "./plugins/claude-code", "description": DESCRIPTION}
    codex = {
        "name": "cortex",
        "source": {"source": "local", "path": "./plugins/codex"},
        "policy": {"installation": "AVAILABLE", "authentication": "ON_INSTALL"},
        "category": "Productivity",
    }
    return {
        ".claude-plugin/marketplace.json": {
            "name": "cortex",
            "description": SUMMARY,
            "owner": AUTHOR,
            "plugins": [claude],
        },
        ".agents/plugins/marketplace.json": {"name": "cortex", "interface": {"displayName": TITLE}, "plugins": [codex]},
    }


def build_registry_entry() -> dict[str, Any]:
    variables = [
        {"name": "CORTEX_PROJECT", "description": "The project. Default: detected from the working folder."},
        {"name": "CORTEX_URL", "description": "The URL of a team server to use instead of the local database."},
        {"name": "CORTEX_KEY", "description": "The API key for that server.", "isSecret": True},
    ]
    package = {
        "registryType": "pypi",
        "identifier": DISTRIBUTION,
        "version": __version__,
        "runtimeHint": "uvx",
        "transport": {"type": "stdio"},
        "packageArguments": [{"type": "positional", "value": word} for word in ("mcp", "start")],
        "environmentVariables": variables,
    }
    return {
        "$schema": "https://static.modelcontextprotocol.io/schemas/2025-12-11/server.schema.json",
        "name": REGISTRY_NAME,
        "title": TITLE,
        "description": SUMMARY,
        "version": __version__,
        "packages": [package],
    }


def main() -> int:
    documents = {
        **build_plugin("claude-code", ".claude-plugin"),
        **build_plugin("codex", ".codex-plugin", mcpServers="./.mcp.json", skills="./skills/"),
        **build_marketplaces(),
        "server.json": build_registry_entry(),
    }
    texts = {ROOT / name: json.dumps(document, indent=2) + "\n" for name, document in documents.items()}
    texts |= {ROOT / name: text for name, text in build_skills().items()}
    outdated = [path for path, text in texts.items() if not path.exists() or path.read_text(encoding="utf-8") != text]
    if "--check" in sys.argv[1:]:
        for path in outdated:
            print(f"{path.relative_to(ROOT)} is out of date: run `make lists`")
        return 1 if outdated else 0
    for path in outdated:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(texts[path], encoding="utf-8", newline="\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
