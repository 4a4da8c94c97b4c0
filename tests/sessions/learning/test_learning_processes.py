"""Background learning in real programs and servers, with a mock model on loopback."""

import os
import random
import re
import socket
import subprocess
import sys
import threading
from collections import Counter
from contextlib import ExitStack

import httpx2
import pytest
from learning_hosts import STORES, create_database, list_items, list_learned_items, open_host, read_items
from mock_model import serve_replies

import forked
from postgres_servers import SIGNING_KEY, needs_postgres, wait_until
from user_stores import list_stored

# A program that ends with its standard input. Its short lease lets the other host take over soon.
HOST = """
import sys, cortex
from cortex.sessions.learning import background
from cortex.sessions.learned import queue

queue.LEASE_SECONDS = 2
background.POLL_SECONDS = 0.1
memory = cortex.open(learn=True)
sys.stdin.read()
"""
# A service whose model function refuses to run in the process that has loaded it.
SERVICE = """
import json, os, urllib.request, cortex

def ask(prompt):
    body = json.dumps({"messages": [{"role": "user", "content": prompt}], "is_master": os.getpid() == MASTER})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(os.environ["CORTEX_LEARN_URL"] + "/chat/completions", body.encode()) as response:
        return json.load(response)["choices"][0]["message"]["content"]

MASTER = os.getpid()
memory = cortex.open(learn=ask, learn_pause_seconds=3)
memory.for_user("probe").search("ready")
application = print
"""
EARLY_FORK = """
import os, sys, cortex

memory = cortex.open(learn=True)
if not os.fork():
    os._exit(0)
memory.for_user("ana").add("I own kite")
sys.stdin.read()
"""


class Deployment:
    """A database, a mock model, the test's own memory without learning, and the processes that learn."""

    def __init__(self, database, folder, stack):
        self.folder = folder
        self.memory = stack.enter_context(open_host(database, folder))
        self.model = stack.enter_context(serve_replies(read_items))
        self.variables = os.environ | self.model.environ
        self.variables |= {
            "CORTEX_DB": database,
            "CORTEX_HOME": str(folder),
            "CORTEX_SIGNING_KEY": SIGNING_KEY,
            "CORTEX_EMBEDDER_KIND": "none",
            "CORTEX_LEARN_PAUSE_SECONDS": "1",
            "CORTEX_LEARN_DAILY_TOKENS": str(10**9),
        }
        self._stack = stack

    def start(self, *arguments, **options):
        command = [sys.executable, *arguments]
        process = self._stack.enter_context(forked.Popen(command, env=self.variables, stdin=subprocess.PIPE, **options))
        self._stack.callback(process.terminate)
        return process

    def add_backlog(self, users):
        items = [f"kite{number}" for number in range(users)]
        for item in items:
            self.memory.for_user(item).add(f"I own {item}")
        return items

    def wait_until_read(self):
        wait_until(lambda: (status := self.memory.status().message_learning) and status.users_waiting == 0)

    def list_sent(self):
        return sorted(item for prompt in self.model.prompts for item in list_items(prompt))


@pytest.fixture(params=STORES)
def deployment(request, tmp_path):
    with ExitStack() as stack:
        yield Deployment(create_database(request, request.param, tmp_path), tmp_path, stack)


def test_servers_and_their_workers_send_each_message_once(deployment):
    deployment.variables |= {"CORTEX_SERVE_LEARN": "on", "CORTEX_SERVE_PORT": "0"}
    is_postgres = deployment.variables["CORTEX_DB"].startswith("postgres")
    options = [[], []] if is_postgres else [["--workers", "2"]]
    servers = [deployment.start("-m", "cortex", "serve", *more, stdout=subprocess.PIPE, text=True) for more in options]
    url, *_ = (server.stdout.readline().strip() for server in servers)

    items = deployment.add_backlog(9)
    deployment.wait_until_read()

    assert deployment.list_sent() == items
    spent = f"cortex_learning_tokens_today {deployment.memory.status().message_learning.tokens:.1f}"
    wait_until(lambda: spent in httpx2.get(f"{url}/metrics", trust_env=False).text)
    status = forked.check_output([sys.executable, "-m", "cortex", "status"], env=deployment.variables, text=True)
    assert re.search(r"users' messages +0 users waiting, 0 failing", status)


def test_a_server_without_a_model_does_not_start(deployment):
    variables = deployment.variables | {"CORTEX_SERVE_LEARN": "on", "CORTEX_SERVE_PORT": "0"}
    del variables["CORTEX_LEARN_URL"]

    server = forked.run([sys.executable, "-m", "cortex", "serve"], env=variables, capture_output=True, text=True)

    assert server.returncode != 0
    assert "no model is configured" in server.stderr


@pytest.mark.system("gunicorn")
@pytest.mark.parametrize(
    "deployment", ["sqlite", pytest.param("postgres", marks=[needs_postgres, pytest.mark.soak])], indirect=True
)
def test_gunicorns_workers_learn_without_a_request_and_its_master_does_not(deployment):
    pytest.importorskip("gunicorn")
    items = deployment.add_backlog(9)
    (deployment.folder / "chat.py").write_text(SERVICE)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        options = ["--preload", "--workers=2", f"--bind=fd://{listener.fileno()}"]
        deployment.start("-m", "gunicorn", *options, "chat", cwd=deployment.folder, pass_fds=[listener.fileno()])

    deployment.wait_until_read()

    assert deployment.list_sent() == items
    assert not any(request["is_master"] for request in deployment.model.requests)


@pytest.mark.skipif(sys.platform == "win32", reason="needs fork")
def test_a_program_that_has_forked_learns_once_it_adds_a_message(deployment):
    deployment.start("-c", EARLY_FORK)

    wait_until(lambda: list_learned_items(deployment.memory.for_user("ana")))

    assert deployment.list_sent() == ["kite"]


class Chaos:
    """Users chat while two hosts are killed. During the model's calls, users erase, or learn by themselves."""

    def __init__(self, deployment, seed, users):
        self.deployment = deployment
        self.users = [f"user{number}" for number in range(users)]
        self.random = random.Random(seed)
        self.hosts = [deployment.start("-c", HOST) for _ in range(2)]
        self.events = Counter()
        # An item is named USER-THREAD-NUMBER.
        self.kept = set()
        self.erased = set()
        self.lock = threading.Lock()
        self.is_calm = False
        # Every kind of event occurs early, and more of them at random.
        self._plan = self.random.sample(["kill", "erase user", "erase thread", "compete"] * 2, 8)
        deployment.model.reply = self._reply

    def chat(self):
        with self.lock:
            user = self.random.choice(self.users)
            thread = self.random.choice("ab")
            item = f"{user}-{thread}-{self.events['message']:06}"
            self.deployment.memory.for_user(user).add(f"I own {item}", thread=thread)
            self.events["message"] += 1
            self.kept.add(item)
            if self.random.random() < 0.05:  # a host may be anywhere in its work
                self._kill_host()

    def _reply(self, prompt):
        user, thread, _ = list_items(prompt)[0].split("-")
        with self.lock:
            if not self.is_calm:
                choices = ["kill", "erase user", "erase thread", "compete", *["none"] * 8]
                self._act(self._plan.pop() if self._plan else self.random.choice(choices), user, thread)
        return read_items(prompt)

    def _act(self, event, user, thread):
        view = self.deployment.memory.for_user(user)
        if event == "kill":
            self._kill_host()
        elif event == "compete":
            view.learn(read_items)
        elif event != "none":
            start = f"{user}-" if event == "erase user" else f"{user}-{thread}-"
            view.erase(wait=False, **({} if event == "erase user" else {"thread": thread}))
            self.erased |= {item for item in self.kept if item.startswith(start)}
            self.kept -= self.erased
        self.events[event] += 1
        self.events["call"] += 1

    def _kill_host(self):
        number = self.random.randrange(2)
        self.hosts[number].kill()
        self.hosts[number].wait()
        self.hosts[number] = self.deployment.start("-c", HOST)
        self.events["killed host"] += 1


def run_chaos(deployment, seed, rounds, users):
    chaos = Chaos(deployment, seed, users)
    for _ in range(rounds):
        calls = chaos.events["call"]
        for _ in range(2 * users):
            chaos.chat()
        wait_until(lambda: chaos.events["call"] > calls + users // 2 or not count_waiting(deployment))  # noqa: B023
    with chaos.lock:
        chaos.is_calm = True
    deployment.wait_until_read()
    print(f"seed {seed}: {dict(chaos.events)}, {len(chaos.kept)} kept, {len(chaos.erased)} erased")

    for prompt in deployment.model.prompts:
        assert len(set(re.findall(r"(user\d+)-", prompt))) == 1, "MIXED"
    assert min(chaos.events[event] for event in ("kill", "erase user", "erase thread", "compete")) > 0
    for user in chaos.users:
        view = deployment.memory.for_user(user)
        kept = sorted(item for item in chaos.kept if item.startswith(f"{user}-"))
        stored = " ".join(list_stored(deployment.memory, view))
        assert [item for item in chaos.erased if item in stored] == [], "SURVIVES"
        assert list_learned_items(view) == kept, "LOST or DOUBLED"
    if (deployment.folder / "chat.db").exists():
        deployment.memory.doctor()  # sweeps
        files = b"".join(path.read_bytes() for path in deployment.folder.glob("chat.db*") if path.is_file())
        assert [item for item in chaos.erased if item.encode() in files] == [], "SURVIVES in the files"


def count_waiting(deployment):
    status = deployment.memory.status().message_learning
    return 1 if status is None else status.users_waiting


def test_hosts_that_are_killed_learn_every_message_once(deployment):
    run_chaos(deployment, seed=1, rounds=3, users=8)


@pytest.mark.soak
@pytest.mark.timeout(0)
def test_hosts_that_are_killed_for_minutes(deployment):
    run_chaos(deployment, seed=int(os.environ.get("MODEL_SEED", random.randrange(10**6))), rounds=60, users=12)
