"""`cortex uninstall` restores every client's configuration with its settings, comments and line ends."""

import tomllib
from pathlib import Path

import pytest
from tests.cli.test_cli_install import ALL, tree
from tests.cli.test_cli_install_formats import EVERYTHING, cortex, write

from cortex.integrations.clients import BY_NAME
from cortex.integrations.config_paths import Scope, choose_files_to_write, read_machine_paths

CODEX_FILE = ".codex/config.toml"
TOML = """\
#:schema https://example.com/config-schema.json
# Shared between my machines.
model = "large"  # the default is too slow

[mcp_servers.docs]
command = 'npx'
args = [
  "-y",  # never ask
  "docs-server",
]

# [mcp_servers.retired]
# command = "old-server"

# Checks before a command
[[hooks.PreToolUse]]
matcher = "Bash"

# Sound when done
[[hooks.Stop]]
matcher = ""

# Checks before an edit
[[hooks.PreToolUse]]
matcher = "apply_patch"

# Größe und Farben
[tui]
theme = "dark"
# animations = false
"""
YAML = """\
# Shared between my machines.
extensions:
  docs:  # the team's manual
    cmd: npx
    args: ["-y", 'docs-server']

# Größe und Farben
theme: dark
GOOSE_MODE: approve
# GOOSE_MODEL: large
"""
JSON = """\
{
    "SERVERS": {
        "docs": {"command": "npx", "args": ["-y", "docs-server"]}
    },

    "theme": "dark"
}
"""
COMMENTED_JSON = """\
// Shared between my machines.
{
    "SERVERS": {
        /* the team's manual */
        "docs": {"command": "npx", "args": ["-y", "docs-server"]} // never ask
        // "retired": {"command": "old-server"}
    },

    // Größe und Farben
    "theme": "dark"
}
"""
RULES = "# Rules\n\n<!-- Shared between my machines. -->\nUse the dark theme in screenshots.\n"
TEXTS = {
    "toml": TOML,
    "yaml": YAML,
    "json": JSON,
    "comments": COMMENTED_JSON,
    "commas": COMMENTED_JSON.replace('"dark"', '"dark",'),
}


def write_configs(client: str, scope: Scope, newline: str) -> list[Path]:
    """Write the client's files for servers, hooks, permissions and rules, with comments if it accepts them."""
    host = BY_NAME[client]
    machine = read_machine_paths()
    texts = dict.fromkeys(choose_files_to_write(host.rules, scope, machine), RULES)
    for part in filter(None, (host.hooks, host.approvals, host.servers)):
        for path in choose_files_to_write(part.files, scope, machine):
            form = "json" if any(map(path.match, host.servers.strict)) else part.form
            texts[path] = TEXTS[form].replace("SERVERS", host.servers.key)
    # A file that is named after Cortex is not the user's.
    return [write(path, text.replace("\n", newline)) for path, text in texts.items() if "cortex" not in path.name]


@pytest.mark.parametrize("is_edited", [False, True])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize(("client", "scope"), ALL)
def test_commented_files_are_restored(home: Path, client: str, scope: Scope, newline: str, is_edited: bool) -> None:
    """After an edit, the backup is out of date, so Cortex's part must be removed from the text."""
    files = write_configs(client, scope, newline)
    before = tree(home)
    theme = b"light" if is_edited else b"dark"
    options = () if client == "claude-desktop" else EVERYTHING

    cortex("install", "--client", client, "--scope", scope, *options)
    installed = b"".join(file.read_bytes() for file in files)
    for file in files:
        file.write_bytes(file.read_bytes().replace(b"dark", theme))
    cortex("uninstall")

    assert f"{client}@".encode() in installed
    assert installed.count(b"\n") == installed.count(newline.encode())
    assert tree(home) == {name: content.replace(b"dark", theme) for name, content in before.items()}


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_comments_around_our_tables_stay(home: Path, newline: str) -> None:
    later = '\n# Trusted since May\n[projects."/work/shop"]\ntrust_level = "trusted"\n\n# [profiles.fast]\n'
    file = write(home / CODEX_FILE, TOML.replace("\n", newline))
    cortex("install", "--client", "codex")
    write(file, file.read_bytes() + later.replace("\n", newline).encode())
    cortex("install", "--client", "codex", "--allow-tools")

    cortex("uninstall")

    assert file.read_bytes().decode() == (TOML + later).replace("\n", newline)


@pytest.mark.parametrize(
    "text",
    [
        'mcp_servers = { docs = { command = "npx" } }  # mine\ntheme = "dark"\n',
        'mcp_servers.docs.command = "npx"\n# Colours\ntheme = "dark"\n',
        '[mcp_servers]\ndocs = { command = "npx" }\n\n# Colours\n[tui]\ntheme = "dark"\n',
    ],
)
def test_inline_tables_and_dotted_keys_are_restored(home: Path, text: str) -> None:
    file = write(home / CODEX_FILE, text)
    cortex("install", "--client", "codex", "--allow-tools")
    servers = tomllib.loads(file.read_text())["mcp_servers"]
    write(file, file.read_text().replace("dark", "light"))

    cortex("uninstall")

    assert servers["cortex"]["tools"]["cortex_search"] == {"approval_mode": "approve"}
    assert file.read_text() == text.replace("dark", "light")


def test_commented_out_key_stays_in_its_table(home: Path) -> None:
    file = write(home / CODEX_FILE, TOML)

    cortex("install", "--client", "codex")

    assert 'theme = "dark"\n# animations = false\n' in file.read_text()
