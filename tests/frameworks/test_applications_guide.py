"""Run the examples of docs/guides/applications.md as they are, with the service under gunicorn."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path

import httpx2
import pytest
from fake_models import respond_as_openai, serve_responses

import cortex
from cortex import SyncCortex
from local_model import MODELS, needs_model, needs_multilingual
from nodes import Node
from suites import needs, needs_package

GUIDE = (Path(__file__).parents[2] / "docs" / "guides" / "applications.md").read_text(encoding="utf-8")
FIRST_EXAMPLE, SERVICE, LEARNING, SHARING, MEM0_EXPORT = re.findall(
    r"^```python\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE
)
[COMMAND] = re.findall(r"^gunicorn .*", GUIDE, re.MULTILINE)
[TYPESCRIPT_SERVICE] = re.findall(r"^```ts\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE)
NODE_MODULES = Path(sys.prefix) / "typescript" / "node_modules"
NPX_VARIABLES = {"npm_config_offline": "true", "npm_config_prefix": str(NODE_MODULES.with_name("global"))}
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
# The class behind `useChat`, without React. Its arguments are the service's URL, the user and the steps.
CHAT_CLIENT = """
import { AbstractChat, DefaultChatTransport } from "ai";

const [url, user, ...steps] = process.argv.slice(2);
const state = {
  status: "ready",
  messages: [],
  pushMessage(message) { this.messages = [...this.messages, message]; },
  popMessage() { this.messages = this.messages.slice(0, -1); },
  replaceMessage(index, message) { this.messages = this.messages.with(index, message); },
  snapshot: (value) => structuredClone(value),
};
const transport = new DefaultChatTransport({ api: `${url}/chat`, headers: { "X-User": user } });
const chat = new AbstractChat({ id: "dinner", transport, state });
for (const step of steps) {
  if (step === "retry") await chat.regenerate();
  else if (step.startsWith("edit ")) await chat.sendMessage({ text: step.slice(5), messageId: chat.messages.at(-2).id });
  else await chat.sendMessage({ text: step });
  console.log(chat.error?.message ?? "ok");
}
"""
ALLERGY = "I am allergic to kumquats"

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
    question = request["input"][-1]["content"].rpartition("\n\n")[2]
    return respond_as_openai(request | {"input": [{"role": "user", "content": question}]})


def shares_prefix(earlier: dict, later: dict) -> bool:
    """Check whether a request starts with all of an earlier one, apart from its last message."""
    history = earlier["input"][:-1]
    return earlier | {"input": history} == later | {"input": later["input"][: len(history)]}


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
        assert "kumquats" in prompts[-1]["input"][-1]["content"]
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


def test_service_keeps_the_start_of_its_prompt(tmp_path: Path) -> None:
    with serve_responses(repeat_question) as (url, prompts), run_service(tmp_path, url) as client:
        for number in range(22):
            send(client, "ana", "POST /chat", text=f"I ordered parcel {number}")

    changes = [number for number in range(1, 22) if not shares_prefix(prompts[number - 1], prompts[number])]
    assert changes == [11, 16, 21]
    assert {len(prompt["input"]) - 1 for prompt in prompts[6:]} == {12, 14, 16, 18, 20}
    assert {prompt["input"][0]["role"] for prompt in prompts} == {"user"}


@needs_multilingual
def test_multilingual_model_is_chosen(tmp_path: Path) -> None:
    [(name, value)] = re.findall(r"^export (CORTEX_EMBEDDER\w+)=(\w+)", GUIDE, re.MULTILINE)
    program = f"""
import os, cortex
os.environ[{name!r}] = {value!r}
ana = cortex.open(":memory:").for_user("ana")
ana.add(["I work as a nurse", "My dog is called Rex", "I am allergic to peanuts"])
print(ana.search("我对什么过敏", mode="semantic")[0].fact.content)
"""
    assert run_python(program, tmp_path) == ["user: I am allergic to peanuts"]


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


@dataclass
class TypeScriptService:
    """The guide's service, with a scripted model. Each reply is the next of `replies`, or what that returns."""

    folder: Path
    admin: SyncCortex
    key_id: str
    url: str = ""
    prompts: list[dict] = field(default_factory=list)
    replies: list[str | Callable[[], str]] = field(default_factory=list)

    def respond(self, request: dict) -> dict:
        reply = self.replies.pop(0)
        text = reply if isinstance(reply, str) else reply()
        if text == "refuse":
            return {"error": {"message": "the model refused"}}
        tool = "today" if text == "call a tool" else None
        return respond_as_openai(request | {"input": [{"role": "user", "content": text}]}, tool)

    def chat(self, user: str, *steps: str) -> list[str]:
        """Take the steps as a browser would. Return the error that each one shows, or `ok`."""
        command = ["node", "client.mjs", self.url, user, *steps]
        return subprocess.check_output(
            command, cwd=self.folder, env=build_environment(self.folder), text=True
        ).splitlines()

    def list_texts(self, user: str) -> list[str]:
        return [turn.content for turn in self.admin.for_user(user).list_messages(thread="dinner").messages]


@pytest.fixture(scope="module")
def compiled(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("typescript")
    (folder / "node_modules").symlink_to(NODE_MODULES)
    (folder / "chat.mts").write_text(TYPESCRIPT_SERVICE + TYPE_CHECKS, encoding="utf-8")
    (folder / "client.mjs").write_text(CHAT_CLIENT, encoding="utf-8")
    return folder


@pytest.fixture
def service(compiled: Path, shared_node: Node) -> Iterator[TypeScriptService]:
    *builds, start = re.findall(r"^(?:npx|node) .*", GUIDE.replace("$CORTEX_URL", shared_node.url), re.MULTILINE)
    environment = build_environment(compiled) | NPX_VARIABLES
    if not (compiled / "checked").exists():
        for command in builds:
            subprocess.run(command.split(), cwd=compiled, env=environment, check=True)
        (compiled / "checked").touch()
    with ExitStack() as stack:
        admin = stack.enter_context(cortex.open(shared_node.url, key=shared_node.key))
        key = admin.create_key(name=uuid.uuid4().hex, scopes=["write"], projects=["users/*"])
        service = TypeScriptService(compiled, admin, key.id)
        model_url, service.prompts = stack.enter_context(serve_responses(service.respond))
        environment |= {"OPENAI_BASE_URL": model_url, "PORT": "0"}
        environment |= {"CORTEX_URL": shared_node.url, "CORTEX_KEY": key.secret}
        log = stack.enter_context((compiled / "errors.log").open("wb"))
        server = subprocess.Popen(start.split(), cwd=compiled, env=environment, stdout=subprocess.PIPE, stderr=log)
        stack.enter_context(server)
        stack.callback(server.terminate)
        assert server.stdout is not None
        service.url = f"http://127.0.0.1:{int(server.stdout.readline())}"
        yield service


needs_typescript = needs("TypeScript", shutil.which("node") and NODE_MODULES.is_dir(), "make typescript")


@needs_typescript
def test_typescript_service(service: TypeScriptService) -> None:
    fact = {"text": "Must avoid kumquats", "turn": "U1", "quote": ALLERGY}
    service.replies = ["Noted", json.dumps({"facts": [fact]}), "A sorbet", "I do not know"]

    with httpx2.Client(base_url=service.url, timeout=120, trust_env=False) as client:
        service.chat("aB3x", ALLERGY)
        assert send(client, "aB3x", "POST /learn")["learned"][0]["content"] == fact["text"]
        assert send(client, "aB3x", "POST /learn") == {"messages": 0}
        service.chat("aB3x", "Suggest a dessert")
        assert fact["text"] in json.dumps(service.prompts[-1]["input"][-1])
        service.chat("Ab3X", "Am I allergic?")
        assert "kumquats" not in json.dumps(service.prompts[-1])
        assert client.get("/memories").status_code == 400
        assert send(client, "aB3x", "DELETE /memories")["erased"]
        assert [len(send(client, user, "GET /memories")["facts"]) for user in ("aB3x", "Ab3X")] == [0, 2]


@needs_typescript
def test_typescript_service_stores_each_message_once(service: TypeScriptService) -> None:
    service.replies = ["Noted", "call a tool", "It is Monday", "Yes", "Yes"]

    assert service.chat("once", ALLERGY, "What day is it?", "Sure?", "Sure?") == ["ok"] * 4

    first, calling, called, third, fourth = service.prompts
    assert service.list_texts("once") == [ALLERGY, "Noted", "What day is it?", "It is Monday", *["Sure?", "Yes"] * 2]
    assert called["input"][-1]["type"] == "function_call_output"
    assert all(prompt["stream"] for prompt in service.prompts)
    assert all(shares_prefix(*pair) for pair in pairwise([first, calling, third, fourth]))
    assert "kumquats" in json.dumps(fourth["input"][-1])


@needs_typescript
@pytest.mark.parametrize(
    ("step", "replies", "stored"),
    [
        ("retry", ["Noted", "Noted"], [ALLERGY, "Noted"]),
        ("retry", ["Noted", "call a tool", "Got it"], [ALLERGY, "Got it"]),
        ("retry", ["refuse", "Got it"], [ALLERGY, "Got it"]),
        ("retry", ["Noted", "refuse"], [ALLERGY, "Noted"]),
        ("edit I like kumquats", ["Noted", "Got it"], ["I like kumquats", "Got it"]),
    ],
)
def test_typescript_service_replaces_a_repeated_turn(
    service: TypeScriptService, step: str, replies: list, stored: list[str]
) -> None:
    user = uuid.uuid4().hex
    service.replies = list(replies)

    results = service.chat(user, ALLERGY, step)

    assert [result == "ok" for result in results] == [replies[0] != "refuse", replies[-1] != "refuse"]
    assert service.list_texts(user) == stored
    assert len(service.admin.for_user(user).list_facts()) == len(stored)


@needs_typescript
def test_typescript_service_follows_an_edit_back_to_the_first_text(service: TypeScriptService) -> None:
    service.replies = ["Noted", "Got it", "Noted"]

    assert service.chat("edits", ALLERGY, "edit I like kumquats", f"edit {ALLERGY}") == ["ok"] * 3

    assert service.list_texts("edits") == [ALLERGY, "Noted"]


@needs_typescript
def test_typescript_service_reports_an_unsaved_reply(service: TypeScriptService) -> None:
    def revoke_key() -> str:
        service.admin.revoke_key(id=service.key_id)
        return "Noted"

    service.replies = [revoke_key]

    unsaved, refused = service.chat("unsaved", ALLERGY, "retry")

    assert unsaved == "The reply was not saved."
    assert "API key" in refused
    assert "API key" in (service.folder / "errors.log").read_text(encoding="utf-8")
    assert service.list_texts("unsaved") == [ALLERGY]


def test_shared_knowledge_is_found(tmp_path: Path) -> None:
    assert run_python(SHARING, tmp_path) == ["['The shop opens at 9.']"]


def export_from_mem0(folder: Path, **counts: int) -> None:
    """Run the recipe against what mem0 2.2 does on OpenSearch. The first memory of each user has expired."""
    stand_in = f"""
user_ids = {counts!r}
class m:
    def get_all(*, filters, top_k=20, show_expired=False):
        size = top_k if show_expired else max(4 * top_k, 60)
        numbers = range(min(size, user_ids[filters["user_id"]]) if size <= 10_000 else 0)
        rows = [dict(filters, id=f"m{{number}}", memory=f"Ordered parcel {{number}}") for number in numbers]
        for row in rows[:1]:
            row.update(created_at="2020-01-01T00:00:00Z", expiration_date="2021-01-01")
        return {{"results": rows if show_expired else rows[1 : top_k + 1]}}
"""
    run_python(stand_in + MEM0_EXPORT, folder)


def test_export_from_mem0_is_imported(tmp_path: Path) -> None:
    export_from_mem0(tmp_path, ana=0, bob=30, cy=2)

    with cortex.open(":memory:", embedder_kind="none") as memory:
        assert memory.import_files([str(tmp_path / "mem0.jsonl")], user_prefix="users").complete
        assert [len(memory.for_user(user).list_facts(limit=50)) for user in ("ana", "bob", "cy")] == [0, 29, 1]


def test_export_from_mem0_stops_at_a_full_page(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(subprocess.CalledProcessError):
        export_from_mem0(tmp_path, ana=999, bob=1001)

    assert "bob may have more memories" in capfd.readouterr().err
