"""Run the examples of docs/guides/frameworks.md as they are, against scripted models."""

import os
import re
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
from fake_models import Json, Responder, list_tool_results, respond_as_openai, script_anthropic, serve_responses

import cortex
from nodes import Node
from suites import needs, needs_package

pytestmark = needs_package("langgraph")

GUIDE = (Path(__file__).parents[2] / "docs" / "guides" / "frameworks.md").read_text(encoding="utf-8")
# The blocks of a section form one program. tests/docs runs the shell blocks.
BLOCKS = {
    section.partition("\n")[0]: "".join(re.findall(r"^```(?:python|ts)\n(.*?)^```", section, re.DOTALL | re.MULTILINE))
    for section in GUIDE.split("\n## ")
    if "```" in section
}
NODE_MODULES = Path(sys.prefix) / "typescript" / "node_modules"
NPX_VARIABLES = {"npm_config_offline": "true", "npm_config_prefix": str(NODE_MODULES.with_name("global"))}
TSC_OPTIONS = "--noEmit --module nodenext --lib esnext --types node --skipDefaultLibCheck"

CREATE: Json = {"command": "create", "path": "/memories/food.md", "file_text": "Likes pizza"}
# For each section: the model, a part of the output, and the project in which a search then finds "pizza".
EXAMPLES: dict[str, tuple[Responder, str, str]] = {
    "LangGraph": (respond_as_openai, "I like pizza\nI live in Graz\n1\ndrink\n", "langgraph/users/ana"),
    "Anthropic's memory tool": (script_anthropic("memory", [CREATE]), "Done.", "anthropic/ana"),
    "OpenAI Agents": (respond_as_openai, "I like pizza | What do I like?", "openai-agents/ana"),
    "Pydantic AI": (partial(respond_as_openai, tool="cortex_store", arguments='{"content": "pizza"}'), "pizza", "shop"),
}


def run(command: list[str], folder: Path, **variables: str) -> str:
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    environment = os.environ | {"HOME": str(folder), "USERPROFILE": str(folder), "PATH": path} | variables
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, encoding="utf-8", check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_every_block_has_a_test() -> None:
    assert set(BLOCKS) == {*EXAMPLES, "TypeScript"}


@pytest.mark.parametrize("section", EXAMPLES)
def test_python_example(section: str, tmp_path: Path) -> None:
    model, output, project = EXAMPLES[section]
    home = tmp_path / ".cortex"
    home.mkdir()
    # An MCP client passes only a few variables on to its server.
    (home / "config.toml").write_text('resident = "off"\n[embedder]\nkind = "none"\n', encoding="utf-8")

    with serve_responses(model) as (url, requests):
        variables = {f"{api}_{name}": value for api in ("OPENAI", "ANTHROPIC") for name, value in [("BASE_URL", url), ("API_KEY", "none")]}  # fmt: skip
        assert output in run([sys.executable, "-c", BLOCKS[section]], tmp_path, **variables)

    assert [result for result in list_tool_results(requests) if result.get("is_error")] == []
    with cortex.open(tmp_path / "app.db", home=home, embedder_kind="none") as memory:
        assert {hit.fact.project for hit in memory.search("pizza", all_projects=True)} == {project}


@needs("TypeScript", shutil.which("node") and NODE_MODULES.is_dir(), "make typescript")
def test_typescript_example(shared_node: Node, tmp_path: Path) -> None:
    variables = {"CORTEX_URL": shared_node.url, "CORTEX_KEY": shared_node.key} | NPX_VARIABLES
    (tmp_path / "node_modules").symlink_to(NODE_MODULES)
    (tmp_path / "package.json").write_text('{"type": "module"}', encoding="utf-8")
    (tmp_path / "example.ts").write_text(BLOCKS["TypeScript"], encoding="utf-8")
    # This compiles only if the generated types reject the request.
    mistake = '// @ts-expect-error\nexport const wrong = () => api.POST("/v1/facts", { body: { content: 1 } });\n'
    (tmp_path / "mistake.ts").write_text(BLOCKS["TypeScript"] + mistake, encoding="utf-8")
    [generate] = re.findall(r"`(npx [^`]+)`", GUIDE)

    run(generate.replace("$CORTEX_URL", shared_node.url).split(), tmp_path, **variables)
    run(["npx", "tsc", *TSC_OPTIONS.split(), "example.ts", "mistake.ts"], tmp_path, **variables)

    assert run(["node", "example.ts"], tmp_path, **variables) == "Ana likes pizza\n"


MISSING_EXTRAS = """
import sys
sys.modules.update(langgraph=None, anthropic=None, agents=None)
for name in ("langgraph", "anthropic", "openai_agents"):
    try:
        __import__(f"cortex.integrations.{name}")
    except ImportError as error:
        print(str(error).rpartition("; ")[2])
"""


def test_a_missing_extra_is_named(tmp_path: Path) -> None:
    hints = run([sys.executable, "-c", MISSING_EXTRAS], tmp_path).splitlines()

    assert [
        f'in Cortex\'s source folder, run pip install ".[{name}]"'
        for name in ("langgraph", "anthropic", "openai-agents")
    ] == hints
