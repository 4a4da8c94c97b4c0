"""The skill that runs `cortex learn` in a conversation. Only the user can invoke it, since it passes on sessions."""

import json
from pathlib import Path

from cortex.integrations import rules_text
from cortex.integrations.mcp_entry import LaunchCommand
from cortex.integrations.reversible_edit import FileEdit
from cortex.mcp.learn_text import DESCRIPTION, compose_learn_text

NAME = "cortex-learn"
# Codex reads its invocation policy from this file in the skill's folder, and not from the front matter.
CODEX_POLICY_FILE = "agents/openai.yaml"
CODEX_POLICY = "policy:\n  allow_implicit_invocation: false\n"


def format_front_matter(name: str) -> str:
    return f"---\nname: {name}\ndescription: {DESCRIPTION}\ndisable-model-invocation: true\n---\n\n"


def list_edits(client: str, path: Path, launch: LaunchCommand) -> list[FileEdit]:
    text = compose_learn_text(client, launch.words, launch.given)
    if path.suffix == ".toml":
        lines = [json.dumps(line, ensure_ascii=False)[1:-1] for line in text.splitlines()]
        content = "\n".join([f'description = "{DESCRIPTION}"', 'prompt = """', *lines, '"""\n'])
        return [rules_text.build_own_file_edit(path, content, comment="# ")]
    skill = rules_text.build_own_file_edit(path, text, head=format_front_matter(NAME))
    if client != "codex":
        return [skill]
    # The policy comes first, so that an interrupted install leaves no skill without it.
    return [rules_text.build_own_file_edit(path.parent / CODEX_POLICY_FILE, CODEX_POLICY, comment="# "), skill]
