"""In a connected clone, every command reaches the server, runs on this machine, or says where to run it."""

import json
import shlex
import subprocess
import sys
from itertools import islice

import httpx2
import pytest
from tests.client.connected import SHOP, laptop
from tests.sync.hub.sites import Site

import forked
from cortex.cli import exit_codes
from cortex.cli.command_tree import list_command_specs
from hook_timeouts import PATIENT_CORTEX

__all__ = ["laptop"]

TIMEOUT_SECONDS = 120
# Each list has one line for each command. {id} is a new fact on the server, and {private} a new private one.
CHANGES_ON_SERVER = """
    store 'Parcels are weighed twice'
    store-batch '[{{"content": "Parcels leave at noon"}}]'
    import notes.md
    document end notes.md
    audit
    revise {id} 'Parcels leave at one'
    pin {id}
    unpin {id}
    retract {id}
    retract-many {id} --yes
    forget {id}
    forget-many {id} --yes
    forget-tagged old --yes
    relate shop uses postgres
    project rename acme/old acme/new
    project set acme/new --admit open --yes
    project include acme/new acme/shop
    project delete acme/new --yes
    vote {id} +1
    vote-batch '[{{"id": "{id}", "vote": 1}}]'
    resolve {id} true
    vote-ledger prove 1
    ledger prove {id}
    private share {private}
    pattern draw
    share {id}
"""
ADMINISTERS_SERVER = """
    agent add scout
    agent list
    agent show scout
    agent trust scout trusted
    agent key scout --out second.key
    agent rotate scout
    agent revoke scout
    agent submit trust '{{}}' --sig {signature}
    admin show
    vote-ledger policy
    vote-ledger confirm-clock --preview
    vote-ledger init
    vote-ledger checkpoint
    vote-ledger verify
    vote-ledger resubmit
    vote-ledger export votes.json
    vote-ledger exports
    ledger checkpoint
    ledger init
    ledger verify
    ledger export ledger.json
    key create --name ci --projects billing
    key list
    key update ci --clear
    key revoke ci
    people add dee
    people set dee --role reader
    people list
    people remove ben
    people allow ben
    cluster status
    cluster nodes
    cluster conflicts
    cluster settle {id} --keep kept
    cluster check
    hub admit tablet
    project subscribe {url} acme/old --key wrong
    project unsubscribe subscribed:other/acme
"""
# These are queries, or their results name the place.
QUIET_ON_SERVER = """
    status
    doctor
    document list
    export
    search parcels
    recall
    hook-facts
    show {id}
    list
    history {id}
    entities
    graph shop
    path shop postgres
    projects
    activity
    votes {id}
    vote-ledger history {id}
    ledger history {id}
    ledger accept
    episode list
    pattern list
    code facts
    review
    learn --print
    check --print
    connect {url} --yes
"""
REFUSED = """
    admin lock
    admin unlock
    admin rotate
    vote-ledger accept
    cluster token
    cluster leave
    cluster rejoin
"""
ON_THIS_MACHINE = """
    init
    health
    edge health
    edge metrics
    edge invalidate
    backup copy.db
    restore copy.db
    migrate
    reindex
    embed
    model pull --from missing
    model status
    ledger verify-external missing.json
    vote-ledger verify-external missing.json
    cluster init
    cluster join --peers 127.0.0.1:{port} --token none
    hub set {url}
    hub sync
    hub status
    hub unset
    private enable
    episode record 'Weigh the parcels' --outcome success
    install --client cursor --yes
    uninstall --client cursor
    pause --undo
    copy-users copy.db
    mirror sync
    mirror follow
    mirror status
    mirror query 'INFO FOR DB'
    mirror rebuild
    config show
    config set recall.tokens 2000
    config allow
"""
CHANGES_CODE = """
    code index
    vfs write a.py 'x = 1'
    vfs create b.py 'y = 1'
    vfs update b.py 'y = 2'
    vfs edit b.py --old 2 --new 3
    vfs copy b.py c.py
    vfs move c.py d.py
    vfs delete d.py
    vfs restore d.py
    vfs snapshot before
    vfs drop before
    vfs forget d.py
    vfs watch --stop
    workspace verify
    workspace create scratch
    workspace delete scratch
    workspace fork trial
    workspace import missing
    session start work
    session extend work
    session update work
    session resolve work 1 --take ours
    session merge work
    session abandon work
    session clean
    flush run trial
    flush resolve trial
    command set check true
    command run check
    command unset check
    lock take pay.py
    lock release pay.py
    code stop
"""
# These are queries of code, or use no memory.
QUIET_ON_THIS_MACHINE = """
    stop --list
    code search pay
    code similar pay
    code embed
    code map
    code show pay
    code outline pay.py
    code callers pay
    code callees pay
    code references pay
    code hierarchy pay
    code impact pay
    code tests pay
    code dependencies
    code cycles
    code unused
    code paths pay pay
    code graph pay
    code status
    workspace list
    workspace show
    vfs read pay.py
    vfs list
    vfs history
    vfs diff
    vfs status
    session list
    session show work
    session status work
    session diff work
    session preview work
    flush preview trial
    command list
    command results
    lock list
    merge-file pay.py pay.py pay.py
    quickstart
    benchmark memory --quick --facts 10 --only 'storing into'
    completion bash
    help
    disconnect
"""
# These run until they are stopped, or read a client's messages. Each has a test of its own.
LISTENERS = ("serve --port 0", "witness serve --port 0 --logs witness.logs")
CLIENT_COMMANDS = ("ui", "mcp start", "hook")


@pytest.fixture
def request_log(monkeypatch):
    """The requests that the servers have received, as `METHOD URL`. It must be set up before `laptop`."""
    requests = []
    build_handler = Site.build_handler

    def build_recording_handler(site):
        handler = build_handler(site)

        async def record(scope, receive, send):
            requests.append(f"{scope['method']} {site.url}{scope['path']}")
            await handler(scope, receive, send)

        return record

    monkeypatch.setattr(Site, "build_handler", build_recording_handler)
    return requests


@pytest.fixture
def clone(request_log, laptop):
    laptop.enter(SHOP)
    folder = laptop.home / SHOP
    (folder / "notes.md").write_text("# Shipping\n\nParcels go by rail.\n")
    (folder / "pay.py").write_text("def pay():\n    return 1\n")
    identity = ["-c", "user.name=Ana", "-c", "user.email=ana@example.org"]
    subprocess.run(["git", "add", "."], check=True)
    subprocess.run(["git", *identity, "commit", "-qm", "Start"], check=True)
    laptop.acme.store("The old shop is closed", project="acme/old")
    yield laptop
    laptop.run(SHOP, "code", "stop")


def split_lines(*tables):
    return [line.strip() for table in tables for line in table.strip().splitlines()]


def run_lines(clone, request_log, table):
    """Run each line in the clone. Yield it with its exit code, its output and the targets that it named."""
    for number, line in enumerate(split_lines(table)):
        values = {"url": clone.acme.url, "port": clone.acme.url.rpartition(":")[2], "signature": "0" * 128}
        if "{id}" in line:
            values["id"] = clone.acme.store(f"Route {number} is open", project=SHOP).id
        if "{private}" in line:
            values["private"] = clone.ask(SHOP, "store", f"Van {number} is slow", "--private")["id"]
        request_log.clear()
        code, output = clone.run(SHOP, *shlex.split(line.format(**values)))
        if line != "doctor":  # it checks every connection
            assert not any(clone.bank.url in request for request in request_log), line
        assert "internal error" not in output, (line, output)
        targets = [text.removeprefix("target: ") for text in output.splitlines() if text.startswith("target: ")]
        yield line, code, output, targets


def list_changes(requests):
    """Leave out the reads. Code queries ask the server for the facts about their results."""
    reads = ("/v1/hook-facts", "/v1/ledger/growth")
    return [request for request in requests if not (request.startswith("GET ") or request.endswith(reads))]


def start(*words):
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    return forked.Popen([sys.executable, "-P", "-m", "cortex", *words], text=True, **streams)


def test_every_command_is_covered():
    tables = (CHANGES_ON_SERVER, ADMINISTERS_SERVER, QUIET_ON_SERVER, REFUSED, ON_THIS_MACHINE, CHANGES_CODE)
    lines = [*split_lines(*tables, QUIET_ON_THIS_MACHINE), *LISTENERS, *CLIENT_COMMANDS]
    for spec in list_command_specs():
        matches = [line for line in lines if tuple(line.split()[: len(spec.words)]) == spec.words]
        assert len(matches) == 1, f"add one line for `cortex {' '.join(spec.words)}`"


def test_changes_reach_the_server_and_name_it(clone, request_log):
    for line, _, output, targets in run_lines(clone, request_log, CHANGES_ON_SERVER):
        assert request_log, (line, output)
        assert clone.acme.url in targets, (line, output)


def test_administration_reaches_the_server_and_names_it(clone, request_log):
    for line, _, output, targets in run_lines(clone, request_log, ADMINISTERS_SERVER):
        assert request_log, (line, output)
        assert targets[0].startswith(f"{clone.acme.url} (for this machine's own database, pass --db "), (line, output)
        assert "this machine" not in targets, (line, output)


def test_queries_reach_the_server_quietly(clone, request_log):
    for line, _, output, targets in run_lines(clone, request_log, QUIET_ON_SERVER):
        assert request_log, (line, output)
        assert targets == [], (line, output)


def test_refusals_say_where_to_run(clone, request_log):
    for line, code, output, _ in run_lines(clone, request_log, REFUSED):
        assert request_log == [], line
        assert code == exit_codes.USAGE, (line, output)
        assert f"is on {clone.acme.url}" in output, (line, output)
        assert "run it on the server's machine" in output, (line, output)


@pytest.mark.parametrize("table", [ON_THIS_MACHINE, CHANGES_CODE], ids=["memory", "code"])
def test_local_commands_say_so(clone, request_log, table):
    (clone.home / SHOP / ".cortex.toml").write_text(f'project = "{SHOP}"\n')
    clone.ask(SHOP, "config", "allow")
    for line, _, output, targets in run_lines(clone, request_log, table):
        assert list_changes(request_log) == [], line
        assert len(targets) == 1, (line, output)
        assert targets[0].endswith("this machine"), (line, output)


def test_local_queries_are_quiet(clone, request_log):
    clone.ask(SHOP, "session", "start", "work")
    clone.ask(SHOP, "workspace", "fork", "trial")
    for line, code, output, targets in run_lines(clone, request_log, QUIET_ON_THIS_MACHINE):
        assert list_changes(request_log) == [], line
        assert code != exit_codes.USAGE, (line, output)
        assert targets == [], (line, output)


@pytest.mark.parametrize("line", LISTENERS)
def test_listeners_say_that_they_are_local(clone, request_log, line):
    (clone.home / SHOP / "witness.logs").write_text(f"log {clone.ask(SHOP, 'ledger', 'checkpoint')['vkey']}\n")
    request_log.clear()
    with start(*line.split()) as process:
        try:
            address = process.stdout.readline()
        finally:
            process.terminate()
        _, errors = process.communicate(timeout=TIMEOUT_SECONDS)
    assert address.startswith("http://127.0.0.1:"), errors
    assert errors.startswith("target: this machine\n")
    assert request_log == []


def test_dashboard_reads_the_servers_facts_but_this_machines_keys(clone, request_log):
    clone.acme.store("Parcels go by rail", project=SHOP)
    with start("ui", "--no-open") as process, httpx2.Client(follow_redirects=True, trust_env=False) as browser:
        try:
            link = httpx2.URL(process.stdout.readline().strip())
            browser.get(link)
            facts = browser.get(link.join("/facts"), params={"project": SHOP}).text
            request_log.clear()
            keys = browser.get(link.join("/keys")).text
        finally:
            process.terminate()
    assert "Parcels go by rail" in facts
    assert "This page is about this machine" in keys
    assert request_log == []


def test_mcp_uses_the_servers_ledger(clone, request_log):
    hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
    messages = [
        {"id": 1, "method": "initialize", "params": hello},
        {"method": "notifications/initialized"},
        {"id": 2, "method": "tools/call", "params": {"name": "cortex_verify", "arguments": {}}},
        {"id": 3, "method": "resources/subscribe", "params": {"uri": "cortex://ledger/checkpoint"}},
    ]
    with start("mcp", "start", "--tools", "trust") as process:
        process.stdin.writelines(json.dumps({"jsonrpc": "2.0", **message}) + "\n" for message in messages)
        process.stdin.flush()
        replies = list(islice((message for message in map(json.loads, process.stdout) if "id" in message), 3))
        _, errors = process.communicate(timeout=TIMEOUT_SECONDS)
    assert not any(reply["result"].get("isError") for reply in replies), replies
    assert f"GET {clone.acme.url}/v1/ledger/checkpoints" in request_log
    assert f"GET {clone.acme.url}/v1/ledger/verify" in request_log
    assert "target:" not in errors


def test_hook_reads_the_server_quietly(clone, request_log):
    clone.acme.store("Parcels go by rail", project=SHOP)
    event = json.dumps({"cwd": str(clone.home / SHOP), "session_id": "1", "source": "startup"})
    command = [*PATIENT_CORTEX, "hook", "claude-code", "SessionStart"]
    result = forked.run(command, input=event, text=True, capture_output=True, timeout=TIMEOUT_SECONDS)
    assert "Parcels go by rail" in result.stdout
    assert result.stderr == ""
