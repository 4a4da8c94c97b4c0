"""The processes that refresh subscriptions: they do it by themselves, and a hanging publisher holds up nothing."""

import json
import signal
import subprocess
import sys
from collections.abc import Iterable
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from tests.resident.machines import Machine, wait_until
from tests.sync.hub.sites import Sites
from tests.sync.subscriptions.hooks import run_hook
from tests.sync.subscriptions.publishers import WAIT_SECONDS, MockPublisher, RecordedRequest, RecordingProxy
from tests.sync.subscriptions.servers import BOOK, SCRIPTED_CORTEX, ask, list_facts, read_files, start_server

import forked
from cortex import requests as r
from cortex.base import resident
from cortex.memory.erasure import erasure
from cortex.memory.ops.facts.write import NewFact
from hook_timeouts import PATIENT_HOOKS

RULE = "Every service logs in JSON"
PROMPT = "Does every service log in JSON?"
SECRET = "Zebra crossings hide the quokka ledger"
# The resident process with frequent refreshes. As in `scripted`, a hanging refresh outlasts the test.
RESIDENT = """
from cortex.base import limits
from cortex.cli.resident import server
from cortex.cli.resident.installed_files import InstalledFiles
from cortex.sync.ops.subscriptions import refresh, refresher
server.SUBSCRIPTION_CHECK_SECONDS = refresher.REFRESH_SECONDS = 0.1
refresh.REQUEST_SECONDS = 3_600
limits.HOOK_SECONDS = 60
server.main(InstalledFiles())
"""


def make_hang(mock: MockPublisher) -> None:
    mock.send = mock.hang
    assert mock.is_hanging.wait(WAIT_SECONDS)


@pytest.fixture
def machine(tmp_path: Path, stack: ExitStack, mock: MockPublisher) -> Machine:
    """A laptop that has subscribed to the mock, and works in the copy."""
    machine = stack.enter_context(closing(Machine(tmp_path)))
    mock.publish(RULE)
    assert machine.run_alone("project", "subscribe", mock.url, BOOK, "--key", "secret", "--yes").code == 0
    machine.environ["CORTEX_PROJECT"] = mock.copy_name
    return machine


def start_resident(stack: ExitStack, machine: Machine) -> subprocess.Popen[bytes]:
    """Start the process, and run the command from which it learns of the database."""
    resident.locate_files(machine.home).folder.mkdir(mode=0o700, exist_ok=True)
    process = stack.enter_context(
        subprocess.Popen([sys.executable, "-P", "-c", RESIDENT, machine.home], env=machine.environ)
    )
    stack.callback(process.kill)
    wait_until(lambda: machine.find_pid() == process.pid)
    assert machine.run("projects").was_forwarded
    return process


def test_server_answers_hooks_and_exits_while_a_refresh_hangs(
    stack: ExitStack, tmp_path: Path, mock: MockPublisher
) -> None:
    server = start_server(stack, tmp_path / "server", refresh_seconds=0.1)
    mock.publish(RULE)
    ask(server, "POST /v1/subscriptions", url=mock.url, name=BOOK, key="secret", yes=True)
    make_hang(mock)
    count = len(mock.requests)
    variables = {"CORTEX_URL": server.url, "CORTEX_KEY": server.key, "CORTEX_PROJECT": mock.copy_name}

    assert RULE in run_hook(tmp_path / "laptop", PROMPT, variables)
    doomed = ask(server, "POST /v1/facts", content=SECRET, project="ours")
    assert ask(server, f"POST /v1/facts/{doomed['id']}/forget")["state"] == "scrubbed"
    server.stop()

    assert len(mock.requests) == count
    assert b"Traceback" not in server.read_log()


def test_hanging_publisher_holds_up_no_other_subscription(
    stack: ExitStack, tmp_path: Path, mock: MockPublisher
) -> None:
    server = start_server(stack, tmp_path / "server", refresh_seconds=0.1)
    healthy = stack.enter_context(closing(MockPublisher()))
    for publisher in (mock, healthy):
        ask(server, "POST /v1/subscriptions", url=publisher.url, name=BOOK, key="secret", yes=True)
    make_hang(mock)

    for count in (1, 2):
        healthy.publish(f"Rule {count}")
        wait_until(lambda count=count: len(list_facts(server, healthy.copy_name)) == count)


def test_mcp_server_answers_and_exits_while_a_refresh_hangs(
    stack: ExitStack, machine: Machine, mock: MockPublisher
) -> None:
    environ = machine.environ | {"CORTEX_RESIDENT": "off", "REFRESH_SECONDS": "0.1", "KILL_FILE": "none"}
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    process = stack.enter_context(
        forked.Popen([*SCRIPTED_CORTEX, "mcp", "start"], cwd=machine.work, env=environ, **pipes)
    )
    stack.callback(process.kill)

    def send(**message: object) -> None:
        process.stdin.write(json.dumps({"jsonrpc": "2.0", **message}).encode() + b"\n")
        process.stdin.flush()

    def search() -> str:
        send(id=2, method="tools/call", params={"name": "cortex_search", "arguments": {"query": "logs"}})
        return process.stdout.readline().decode()

    hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
    send(id=1, method="initialize", params=hello)
    process.stdout.readline()
    send(method="notifications/initialized")
    assert RULE in search()
    make_hang(mock)

    assert RULE in search()
    _, errors = process.communicate(timeout=WAIT_SECONDS)

    assert process.returncode == 0
    assert b"Traceback" not in errors


def test_resident_process_answers_hooks_and_exits_while_a_refresh_hangs(
    stack: ExitStack, machine: Machine, mock: MockPublisher
) -> None:
    process = start_resident(stack, machine)
    make_hang(mock)

    outcome = machine.hook("UserPromptSubmit", prompt=PROMPT)

    assert outcome.was_forwarded
    assert RULE.encode() in outcome.out
    assert machine.run("stop").code == 0
    assert process.wait(WAIT_SECONDS) == 0


def test_resident_process_refreshes_by_itself(stack: ExitStack, machine: Machine, mock: MockPublisher) -> None:
    process = start_resident(stack, machine)

    mock.publish("Tests run in CI")

    wait_until(lambda: "Tests run in CI" in machine.list_contents())
    assert process.poll() is None


def test_resident_process_refreshes_while_another_publisher_hangs(
    stack: ExitStack, machine: Machine, mock: MockPublisher
) -> None:
    healthy = stack.enter_context(closing(MockPublisher()))
    assert machine.run_alone("project", "subscribe", healthy.url, BOOK, "--key", "secret", "--yes").code == 0
    start_resident(stack, machine)
    make_hang(mock)
    machine.environ["CORTEX_PROJECT"] = healthy.copy_name

    for count in (1, 2):
        healthy.publish(f"Rule {count}")
        wait_until(lambda count=count: len(machine.list_contents()) == count)


def test_resident_process_scrubs_an_erased_fact(stack: ExitStack, machine: Machine, mock: MockPublisher) -> None:
    """A scrub also ends the resident process, whose memory may have the text. It must finish first."""
    secret_id = mock.publish(SECRET)
    process = start_resident(stack, machine)
    wait_until(lambda: SECRET in machine.list_contents())

    mock.erase(secret_id)

    assert process.wait(WAIT_SECONDS) == 0
    assert [path for path, content in read_files(machine.home).items() if b"quokka" in content] == []
    with machine.open() as memory, closing(memory.sql()) as connection:
        assert erasure.list_unscrubbed(connection) == []


def test_erased_fact_that_agents_have_used_leaves_no_text(machine: Machine, mock: MockPublisher) -> None:
    refresh = ("project", "subscribe", mock.url, BOOK)
    text = "The `QuokkaLedger` of Zebra Quokka runs on quokka.example.com"
    secret_id = mock.publish(text, key="quokka-host", tags='["quokka"]')
    assert machine.run_alone(*refresh).code == 0
    hook_options = {"env": {"CORTEX_RESIDENT": "off", "BEFORE": PATIENT_HOOKS}}
    assert b"Quokka" in machine.hook("SessionStart", **hook_options).out
    prompt = "Where does the ledger of Zebra run, on example.com?"
    assert b"Quokka" in machine.hook("UserPromptSubmit", prompt=prompt, session_id="two", **hook_options).out
    for command in (["search", "zebra"], ["recall"], ["entities"]):
        assert b"Quokka" in machine.run_alone(*command).out

    mock.erase(secret_id)
    assert machine.run_alone(*refresh).code == 0

    assert [path for path, content in read_files(machine.folder).items() if b"quokka" in content.lower()] == []


def test_killed_first_subscription_resumes(sites: Sites, stack: ExitStack, tmp_path: Path) -> None:
    publisher = sites("publisher").serve()
    texts = [f"Rule {number}" for number in range(25)]
    publisher.call(r.StoreFacts(facts=[NewFact(content=text, project=BOOK) for text in texts]))
    proxy = stack.enter_context(closing(RecordingProxy(publisher.url)))
    machine = stack.enter_context(closing(Machine(tmp_path)))
    command = ("project", "subscribe", proxy.url, BOOK)
    small_pages = "from cortex.sync.subscriptions import feed; feed.PAGE_FACTS_MAX = 10"
    forward = proxy.respond

    def kill_at_third_page(request: RecordedRequest) -> Iterable[bytes]:
        if len(proxy.list_wanted()) <= 20:
            return forward(request)
        process.kill()
        return []

    proxy.respond = kill_at_third_page
    options = ("--key", publisher.make_key(), "--yes")
    with machine.start(*command, *options, env={"BEFORE": small_pages}, fresh=False) as process:
        assert process.finish().code == -signal.SIGKILL
    copied_ids = proxy.list_wanted()[:20]
    proxy.respond = forward
    proxy.clear()
    result = machine.run_alone(*command, "--json").read_json()

    assert result["changes"]["added"] == 5
    assert result["subscription"]["facts"] == 25
    assert len(proxy.list_wanted()) == 5
    assert set(proxy.list_wanted()).isdisjoint(copied_ids)
