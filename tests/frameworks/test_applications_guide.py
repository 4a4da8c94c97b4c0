"""Run the examples of docs/guides/applications.md as they are, with the service under gunicorn."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import httpx2
import pytest
from fake_models import respond_as_openai, serve_responses

import cortex
from local_model import MODELS, needs_model
from nodes import Node
from suites import needs, needs_package

GUIDE = (Path(__file__).parents[2] / "docs" / "guides" / "applications.md").read_text(encoding="utf-8")
FIRST_EXAMPLE, SERVICE, LEARNING, SHARING, MEM0_EXPORT = re.findall(
    r"^```python\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE
)
[COMMAND] = re.findall(r"^gunicorn .*", GUIDE, re.MULTILINE)
[TYPESCRIPT_SERVICE] = re.findall(r"^```ts\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE)
NODE_MODULES = Path(sys.prefix) / "typescript" / "node_modules"
# This compiles only if the generated types are as strict, and as open, as the server.
TYPE_CHECKS = """
interface SdkMessage { id: string; role: "user"; parts: { type: "text"; text: string }[]; metadata?: unknown }
export async function checkTypes(messages: SdkMessage[]) {
  await POST("/v1/users/add", { body: { user: "a", messages } });
  const body = { user: "a", query: "b", meta: { stars: { $gte: 4 } } };
  const { hits } = unwrap(await POST("/v1/users/search", { body }));
  // @ts-expect-error
  const value: undefined = hits[0].fact.meta?.stars;
  // @ts-expect-error
  await POST("/v1/users/search", { body: { query: "b" } });
  // @ts-expect-error
  await POST("/v1/users/add", { body: { user: "a", messages: [{ role: 1 }] } });
}
"""

pytestmark = [
    needs_package("gunicorn"),
    needs_model,
    pytest.mark.skipif(sys.platform == "win32", reason="gunicorn needs fork"),
]


def build_environment(folder: Path, model_url: str = "") -> dict[str, str]:
    return {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "CORTEX_EMBEDDER_FOLDER": str(MODELS),
        "OPENAI_BASE_URL": model_url,
        "OPENAI_API_KEY": "none",
    }


def run_python(code: str, folder: Path, model_url: str = "") -> list[str]:
    environment = build_environment(folder, model_url)
    return subprocess.check_output([sys.executable, "-c", code], cwd=folder, env=environment, text=True).splitlines()


@contextmanager
def run_service(folder: Path, model_url: str) -> Iterator[httpx2.Client]:
    (folder / "chat.py").write_text(SERVICE, encoding="utf-8")
    # Requests wait in the socket's backlog until a worker has started.
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        command = [sys.executable, "-m", *COMMAND.split(), "--timeout=120", f"--bind=fd://{listener.fileno()}"]
        environment = build_environment(folder, model_url)
        server = subprocess.Popen(command, cwd=folder, env=environment, pass_fds=[listener.fileno()])
    try:
        with httpx2.Client(base_url=url, timeout=120, trust_env=False) as client:
            yield client
    finally:
        server.terminate()
        server.wait()


def send(client: httpx2.Client, user: str, route: str, **body: str):
    response = client.request(*route.split(), headers={"X-User": user}, json=body or None)
    assert response.status_code == 200, response.text
    return response.json()


def repeat_question(request: dict) -> dict:
    return respond_as_openai(request | {"input": request["input"][-1:]})


def list_files_with(folder: Path, text: str) -> list[str]:
    return [path.name for path in folder.rglob("*") if path.is_file() and text.encode() in path.read_bytes()]


def test_first_example_prints_its_comments(tmp_path: Path) -> None:
    assert re.findall(r"^print.*  # (.*)", FIRST_EXAMPLE, re.MULTILINE) == run_python(FIRST_EXAMPLE, tmp_path)


@pytest.mark.parametrize("writes", [100, pytest.param(10_000, marks=pytest.mark.soak)])
def test_service_keeps_every_write_and_erases_a_user(writes: int, tmp_path: Path) -> None:
    users = [f"{name}{number}" for name in ("aB", "Ab") for number in range(writes // 100)]
    texts = {user: [f"{user} ordered parcel {number}" for number in range(50)] for user in users}

    with serve_responses(repeat_question) as (url, prompts), run_service(tmp_path, url) as client:
        send(client, "ana", "POST /chat", text="I am allergic to kumquats")
        send(client, "ana", "POST /chat", text="Which fruit must I avoid?")
        assert "kumquats" in prompts[-1]["instructions"]
        earlier = [{"role": role, "content": "I am allergic to kumquats"} for role in ("user", "assistant")]
        assert earlier == prompts[-1]["input"][:-1]
        assert "kumquats" in send(client, "ana", "GET /search?q=allergy")[0]["fact"]["content"]
        send(client, "Ana", "POST /chat", text="Here is a long question. " * 2_000)
        assert "kumquats" not in json.dumps(prompts[-1])
        assert client.get("/memories", headers={"X-User": ""}).is_client_error
        assert list_files_with(tmp_path, "kumquat")

        with ThreadPoolExecutor(8) as pool:
            chats = [pool.submit(send, client, user, "POST /chat", text=text) for user in users for text in texts[user]]
            chats[writes // 2].result()
            assert send(client, "ana", "DELETE /memories") == {"erased": 4}
            for chat in chats:
                chat.result()

        assert list_files_with(tmp_path, "kumquat") == []

    with cortex.open(tmp_path / "chat.db", embedder_kind="none") as memory:
        for user in users:
            facts = memory.for_user(user).export()
            expected = [f"{role}: {text}" for text in texts[user] for role in ("user", "assistant")]
            assert sorted(expected) == sorted(fact.content for fact in facts)
            assert len(expected) == len({fact.seq for fact in facts})
        assert memory.verify().ok


def test_learning_example(tmp_path: Path) -> None:
    setup = "import os, time\nos.environ['CORTEX_LEARN_PAUSE_SECONDS'] = '1'\n"
    waiting = """
while not (facts := memory.for_user("ana").list_facts(tags=["learned"])):
    time.sleep(0.1)
print(facts[0].content)
"""
    with cortex.open(tmp_path / "chat.db", embedder_kind="none") as memory:
        memory.for_user("ana").add("I am allergic to peanuts")
    fact = {
        "text": "Ana is allergic to peanuts",
        "type": "knowledge",
        "turn": "U1",
        "quote": "I am allergic to peanuts",
    }
    echoed = {"input": [{"role": "user", "content": json.dumps({"facts": [fact]})}]}

    with serve_responses(lambda request: respond_as_openai(request | echoed)) as (url, _):
        assert run_python(setup + LEARNING + waiting, tmp_path, url) == [fact["text"]]


@contextmanager
def run_typescript_service(folder: Path, node: Node, model_url: str) -> Iterator[httpx2.Client]:
    with cortex.open(node.url, key=node.key) as admin:
        key = admin.create_key(name="typescript", scopes=["write"], projects=["users/*"]).secret
    variables = {"CORTEX_URL": node.url, "CORTEX_KEY": key, "PORT": "0", "npm_config_offline": "true"}
    environment = build_environment(folder, model_url) | variables
    (folder / "node_modules").symlink_to(NODE_MODULES)
    (folder / "chat.mts").write_text(TYPESCRIPT_SERVICE + TYPE_CHECKS, encoding="utf-8")
    *builds, start = re.findall(r"^(?:npx|node) .*", GUIDE.replace("$CORTEX_URL", node.url), re.MULTILINE)
    for command in builds:
        subprocess.run(command.split(), cwd=folder, env=environment, check=True)
    with subprocess.Popen(start.split(), cwd=folder, env=environment, stdout=subprocess.PIPE) as server:
        assert server.stdout is not None
        try:
            url = f"http://127.0.0.1:{int(server.stdout.readline())}"
            with httpx2.Client(base_url=url, timeout=120, trust_env=False) as client:
                yield client
        finally:
            server.terminate()


@needs("TypeScript", shutil.which("node") and NODE_MODULES.is_dir(), "make typescript")
def test_typescript_service(shared_node: Node, tmp_path: Path) -> None:
    fact = {"text": "Must avoid kumquats", "turn": "U1", "quote": "I am allergic to kumquats"}

    def respond(request: dict) -> dict:
        if isinstance(request["input"], str):
            request = request | {"input": [{"role": "user", "content": json.dumps({"facts": [fact]})}]}
        return repeat_question(request)

    with serve_responses(respond) as (url, prompts), run_typescript_service(tmp_path, shared_node, url) as client:
        send(client, "aB3x", "POST /chat", text=fact["quote"])
        assert send(client, "aB3x", "POST /learn")["learned"][0]["meta"]["channel"] == "web"
        assert send(client, "aB3x", "POST /learn") == {"messages": 0}
        assert send(client, "aB3x", "POST /chat", text="Suggest a dessert") == {"reply": "Suggest a dessert"}
        assert fact["text"] in prompts[-1]["instructions"]
        assert [message["role"] for message in prompts[-1]["input"]] == ["user", "assistant", "user"]
        send(client, "Ab3X", "POST /chat", text="Am I allergic?")
        assert "kumquats" not in json.dumps(prompts[-1])
        assert client.get("/memories").status_code == 400
        assert send(client, "aB3x", "DELETE /memories")["erased"]
        assert [len(send(client, user, "GET /memories")["facts"]) for user in ("aB3x", "Ab3X")] == [0, 2]


def test_shared_knowledge_is_found(tmp_path: Path) -> None:
    assert run_python(SHARING, tmp_path) == ["['The shop opens at 9.']"]


def test_export_from_mem0_is_imported(tmp_path: Path) -> None:
    stand_in = """
user_ids = ["ana", "bob"]
class m:
    get_all = lambda filters, top_k: {"results": [{"id": "m1", "memory": "Likes tea", **filters}]}
"""
    importing = """
import cortex
print(cortex.open(":memory:").import_files(["mem0.jsonl"], user_prefix="users").stored)
"""
    assert run_python(stand_in + MEM0_EXPORT + importing, tmp_path) == ["2"]
