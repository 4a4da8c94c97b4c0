"""`cortex connect` signs in through a browser, and every kind of process keeps the sign-in alive."""

import json
import os
import shutil
import signal
import threading
import time
from contextlib import ExitStack, contextmanager

import pytest
from connecting_people import Workstation, consent, visit
from tests.identity_providers import run_mock_provider
from tests.sign_in.oauth_flows import RULES, run_oauth_server

import cortex
from cortex import settings
from cortex.base.system import http_post
from cortex.cli import connecting, exit_codes
from cortex.client import sign_in
from cortex.client.connecting.checks import open_sign_in
from cortex.settings.connections import read_connections

FACT = "Invoices are sent on the 3rd"


@pytest.fixture(scope="module")
def identity():
    with run_mock_provider() as provider:
        yield provider


@pytest.fixture(scope="module")
def node(identity, tmp_path_factory):
    rules = f"{RULES}, group:dev read handbook"
    with run_oauth_server(tmp_path_factory.mktemp("server"), identity, CORTEX_OIDC_RULES=rules) as started:
        with cortex.open(started.url, key=started.key, project="acme/shop") as memory:
            memory.store(FACT)
        yield started


@pytest.fixture
def ana(node, identity, tmp_path, monkeypatch):
    identity.reset()
    return Workstation(tmp_path, node, monkeypatch)


@contextmanager
def stall(provider):
    """Hold the provider's responses during the block. The event says that a request has arrived."""
    arrived = threading.Event()
    released = threading.Event()
    respond = provider.respond

    def respond_later(*request):
        arrived.set()
        released.wait(60)
        return respond(*request)

    provider.respond = respond_later
    try:
        yield arrived
    finally:
        del provider.respond
        released.set()


def wait_for_new_tokens(ana, old):
    deadline = time.monotonic() + 60
    while ana.read_tokens()["refresh_token"] == old["refresh_token"]:
        assert time.monotonic() < deadline
        time.sleep(0.01)


@pytest.mark.quick
def test_sign_in_uploads_and_names_the_person(ana, node):
    ana.run("store", "Parcels leave at noon")

    assert "signed in as ana@acme.example" in ana.sign_in()

    ana.run("store", "My parcels go to my home", "--project", "user")
    assert "my home" in ana.run("search", "parcels")
    with cortex.open(node.url, key=node.key, home=ana.home / "operator") as server:
        shared = str(server.search("parcels", all_projects=True))
    assert "Parcels leave at noon" in shared
    assert "my home" not in shared
    assert "signed in as ana@acme.example" in ana.run("status")
    [check] = [each for each in json.loads(ana.run("doctor", "--json"))["checks"] if "sign-in" in each["name"]]
    assert check["found"] == "signed in as ana@acme.example; scope write in acme/*; read-only in handbook"
    assert check["hint"] == ""
    assert ana.list_token_files()[0].stat().st_mode & 0o777 == 0o600


def list_scopes():
    return {project: each.scope for each in read_connections(settings.load()) for project in each.projects}


def test_admin_gets_the_admin_scope_only_on_request(ana, node, identity):
    identity.account = "root"
    assert "admin" not in ana.sign_in("--projects", "acme/*")
    ana.run("store", "The old depot has closed", "--project", "acme/depot")
    refusal = ana.run("project", "delete", "acme/depot", "--yes", exit_code=1)
    assert f"`cortex connect {node.url} --admin`" in refusal

    assert "an agent that hides that it is one" in ana.run("connect", node.url, "--admin", "--yes")

    ana.run("project", "delete", "acme/depot", "--yes")
    assert "scope admin in all projects" in ana.run("doctor")
    assert "with the scope admin" in ana.run("status")
    assert len(ana.list_token_files()) == 1


def test_admin_scope_is_kept_until_it_is_dropped(ana, node, identity):
    identity.account = "root"
    ana.sign_in("--admin")
    ana.expire_tokens()
    assert "scope admin" in ana.run("doctor")
    ana.run("connect", node.url, "--yes", "--projects", "acme/web")
    ana.sign_in()
    assert list_scopes() == {"acme/shop": "admin", "acme/web": "admin"}
    tokens = ana.read_tokens()

    ana.run("connect", node.url, "--no-admin", "--yes")

    assert list_scopes() == {"acme/shop": "write", "acme/web": "write"}
    assert not ana.is_accepted(tokens)
    ana.sign_in()
    assert "scope write" in ana.run("doctor")


def test_admin_scope_that_is_not_granted_is_reported(ana, node):
    assert "cannot be used with --key" in ana.run("connect", node.url, "--admin", "--key", node.key, exit_code=2)

    assert "did not grant the scope admin, so you have write" in ana.sign_in("--admin", exit_code=1)

    assert FACT in ana.run("search", "invoices")


def test_proposal_says_who_can_decide(ana):
    ana.sign_in()
    item, *_ = json.loads(ana.run("review", "--json"))["items"]

    assert "`cortex connect URL --admin`" in ana.run("review", item["id"], "--decide", "keep")


def test_person_name_finds_the_facts_of_their_tools(ana, monkeypatch):
    ana.sign_in("--projects", "acme/mill")
    monkeypatch.setenv("CORTEX_PROJECT", "acme/mill")
    monkeypatch.setenv("CORTEX_AGENT", "codex@laptop")
    ana.run("store", "Flour is milled at dawn")

    assert "Flour" in ana.run("list", "--agent", "Ana")
    assert "Flour" in ana.run("list", "--agent", "ana@acme.example")
    assert "Flour" not in ana.run("list", "--agent", "an")


def test_address_can_be_pasted_into_a_terminal(ana, node):
    controller, device = os.openpty()
    with (
        ana.start("connect", f"{node.url}/mcp", stdin=device, stderr=device) as command,
        os.fdopen(controller) as screen,
    ):
        os.close(device)
        link = next(line.strip() for line in screen if "/oauth/authorize" in line)
        os.write(controller, f"{link}\n".encode())
        assert any("That is not the address" in line for line in screen)
        address = consent(link)
        assert len(address) < 1_024  # the longest line that a terminal on macOS accepts
        os.write(controller, f"{address}\ny\n".encode())
        assert command.wait(60) == 0

    assert FACT in ana.run("search", "invoices")


def test_script_fails_at_once_unless_it_has_a_key(ana, node):
    assert "pass --sign-in" in ana.run("connect", node.url, "--yes", exit_code=1)
    ana.run("connect", node.url, "--yes", "--key", node.key)
    assert ana.list_token_files() == []


def test_administration_says_which_access_it_needs(ana, node):
    ana.sign_in()

    assert f"`cortex connect {node.url} --admin`" in ana.run("project", "delete", "acme/shop", exit_code=1)
    assert f"`cortex connect {node.url} --key KEY`" in ana.run("key", "create", "--name", "ci", exit_code=1)


def test_other_url_names_the_public_one(ana, node):
    output = ana.run("connect", node.url.replace("127.0.0.1", "localhost"), "--sign-in", exit_code=1)
    assert f"only at its public URL: run `cortex connect {node.url}`" in output


def test_refusal_shows_the_servers_reason(ana, identity):
    identity.account = "eve"
    assert "eve@other.example matches no access rule" in ana.sign_in(exit_code=1)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [("iss=http", "iss=https", "is not from"), ("iss=", "x=", "is not from"), ("code=", "code=x", "cannot sign in to")],
)
def test_altered_response_is_refused(ana, old, new, message):
    ana.browse = lambda link: visit(consent(link).replace(old, new))

    assert message in ana.sign_in(exit_code=1)
    assert ana.list_token_files() == []


def test_response_with_another_state_is_ignored(ana):
    statuses = []

    def browse(link):
        address = consent(link)
        statuses.append(visit(address.replace("state=", "state=%C3%A9")))
        visit(address)

    ana.browse = browse
    ana.sign_in()
    assert statuses == [400]


def test_wait_for_the_browser_is_limited(ana, monkeypatch):
    monkeypatch.setattr(connecting, "BROWSER_WAIT_SECONDS", 0)
    ana.browse = lambda link: None
    assert "not completed within" in ana.sign_in(exit_code=1)


def test_sign_in_without_a_connection_is_not_kept(ana, node):
    assert "nothing was changed" in ana.run("connect", node.url, "--sign-in", exit_code=1)
    assert "one at a time" in ana.sign_in("--projects", "handbook,acme/shop", exit_code=1)
    assert ana.list_token_files() == []


def test_one_sign_in_writes_one_project_and_reads_another(ana):
    assert "read-only in handbook," in ana.sign_in("--projects", "acme/shop,handbook")

    assert len(ana.list_token_files()) == 1
    ana.run("store", "Parcels leave at noon")
    ana.run("list", "--project", "handbook")
    assert "read-only for this sign-in" in ana.run("store", "Be kind", "--project", "handbook", exit_code=1)


def test_server_cannot_connect_to_itself(ana, node, monkeypatch):
    monkeypatch.setenv("CORTEX_HOME", str(node.db.parent))
    assert "its own server" in ana.sign_in(exit_code=1)


def test_projects_share_a_sign_in_until_the_last_is_disconnected(ana, node, monkeypatch):
    ana.sign_in()
    tokens = ana.read_tokens()
    monkeypatch.setenv("CORTEX_PROJECT", "acme/web")
    ana.run("connect", node.url, "--yes")
    assert FACT not in ana.run("search", "invoices")

    ana.run("disconnect", "--projects", "acme/shop")
    assert ana.is_accepted(tokens)
    ana.run("disconnect")
    assert not ana.is_accepted(tokens)
    assert ana.list_token_files() == []


def test_read_only_sign_in_does_not_limit_another_project(ana, node):
    assert "read-only" in ana.sign_in("--projects", "handbook")
    assert "needs a sign-in" in ana.run("connect", node.url, "--yes", exit_code=1)
    ana.sign_in("--projects", "acme/*")

    ana.run("store", "Refunds take a week")
    assert len(ana.list_token_files()) == 2


def test_project_never_moves_to_a_lower_scope(ana, node):
    ana.run("connect", node.url, "--yes", "--key", node.key, "--projects", "acme/shop,handbook")

    assert f"cortex connect {node.url} --sign-in" in ana.sign_in("--projects", "handbook")
    assert "would lower" in ana.sign_in("--projects", "acme/*", exit_code=1)

    ana.run("store", "Returns are free")


def test_replaced_sign_in_is_revoked(ana, node):
    ana.sign_in()
    first = ana.read_tokens()
    ana.sign_in()
    second = ana.read_tokens()
    ana.run("connect", node.url, "--yes", "--key", node.key)

    assert not ana.is_accepted(first)
    assert not ana.is_accepted(second)


def test_failed_revocation_is_reported(ana, monkeypatch):
    ana.sign_in()
    monkeypatch.setattr(http_post, "post", lambda *args, **options: http_post.HttpFailure("unreachable"))

    assert "could not revoke" in ana.run("disconnect", exit_code=1)
    assert "stored on this machine" in ana.run("status")
    assert ana.list_token_files() == []


def test_concurrent_processes_share_one_refresh(ana, identity):
    ana.sign_in()
    ana.expire_tokens()

    with ExitStack() as stack:
        processes = [stack.enter_context(ana.start_hook(f"session-{number}")) for number in range(6)]
        processes += [stack.enter_context(ana.start("search", "invoices")) for _ in range(4)]
        for process in processes:
            assert FACT in process.stdout.read()

    assert identity.refreshes == 1
    assert ana.read_tokens()["attempts"] == 1


def test_long_lived_processes_follow_each_others_refreshes(ana, identity):
    ana.sign_in()
    with cortex.open() as memory, ana.start("mcp", "start") as mcp:

        def ask(method, **params):
            request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
            print(json.dumps(request), file=mcp.stdin, flush=True)
            return mcp.stdout.readline()

        ask("initialize", protocolVersion="2025-06-18", capabilities={}, clientInfo={"name": "test", "version": "1"})
        for _ in range(2):
            ana.expire_tokens()
            assert FACT in ask("tools/call", name="cortex_search", arguments={"query": "invoices"})
            ana.expire_tokens()
            assert FACT in str(memory.search("invoices"))

    assert identity.refreshes == 4


def test_files_are_transferred_with_an_expired_token(ana):
    ana.sign_in()
    (ana.home / "notes.md").write_text("- Pallets are counted on Fridays\n")
    ana.expire_tokens()
    ana.run("import", "notes.md")
    ana.expire_tokens()
    ana.run("export", "--out", "facts.jsonl")

    assert "Pallets" in (ana.home / "facts.jsonl").read_text()


def test_refresh_outlives_a_killed_hook(ana, identity):
    ana.sign_in()
    old = ana.read_tokens()
    ana.expire_tokens()

    with stall(identity) as arrived, ana.start_hook() as hook:
        assert arrived.wait(60)
        os.killpg(hook.pid, signal.SIGKILL)
        assert hook.stdout.read() == ""

    wait_for_new_tokens(ana, old)
    assert ana.is_accepted(ana.read_tokens())


def test_slow_refresh_is_an_outage_and_continues(ana, identity, monkeypatch):
    ana.sign_in()
    old = ana.read_tokens()
    ana.expire_tokens()
    monkeypatch.setattr(sign_in, "REFRESH_WAIT_SECONDS", 0)

    with stall(identity):
        assert "did not respond in time" in ana.run("search", "invoices", exit_code=1)

    wait_for_new_tokens(ana, old)
    assert FACT in ana.run("search", "invoices")


def test_token_is_refreshed_in_the_background_before_it_expires(ana, identity):
    ana.sign_in()
    old = ana.read_tokens()
    ana.list_token_files()[0].write_text(json.dumps(old | {"received_at": time.time() - 3_000}))

    with stall(identity):
        assert FACT in ana.run("search", "invoices")

    wait_for_new_tokens(ana, old)
    assert identity.refreshes == 1


def test_lost_response_is_requested_again(ana, identity, monkeypatch):
    ana.sign_in()
    ana.expire_tokens()
    post = http_post.post

    def drop_response(*args, **options):
        monkeypatch.setattr(http_post, "post", post)
        post(*args, **options)
        return http_post.HttpFailure("unreachable", was_dropped=True)

    monkeypatch.setattr(http_post, "post", drop_response)
    local = settings.load()
    open_sign_in(local, read_connections(local)[0]).run_refresh(0)

    assert ana.is_accepted(ana.read_tokens())
    assert identity.refreshes == 1


def test_token_is_not_rotated_if_it_cannot_be_saved(ana, identity, monkeypatch):
    ana.sign_in()
    ana.expire_tokens()
    build = sign_in.build_python_command

    with monkeypatch.context() as patch:
        no_space = ["sh", "-c", 'ulimit -f 0; exec "$@"', "sh"]
        patch.setattr(sign_in, "build_python_command", lambda *words: no_space + build("-B", *words))
        assert "tokens.json (File too large)" in ana.run("search", "invoices", exit_code=1)

    assert identity.refreshes == 0
    assert FACT in ana.run("search", "invoices")


def test_provider_outage_does_not_sign_out(ana, identity):
    ana.sign_in()
    identity.is_down = True
    assert FACT in ana.run("search", "invoices")

    ana.expire_tokens()
    assert "still signed in" in ana.run("store", "Nobody gets this", exit_code=exit_codes.UNAVAILABLE)
    assert "still signed in" in ana.read_briefing()

    identity.is_down = False
    assert FACT in ana.read_briefing("second")


@pytest.mark.parametrize("cause", ["disabled", "no refresh token", "deleted"])
def test_ended_sign_in_is_an_outage_that_connect_repairs(ana, node, identity, cause):
    if cause == "no refresh token":
        identity.refresh_tokens = "omit"
    ana.sign_in("--projects", "acme/shop,acme/web")
    ana.run("store", "My invoices are in the drawer", "--private")
    ana.expire_tokens()
    if cause == "disabled":
        identity.disable("ana")
    if cause == "deleted":
        shutil.rmtree(ana.list_token_files()[0].parent)

    for output in (ana.run("search", "invoices", exit_code=1), ana.read_briefing()):
        assert "drawer" in output
        assert f"run `cortex connect {node.url}`" in output
    assert "saved sign-in was refused" in ana.run("connect", node.url, "--yes", exit_code=1)

    identity.reset()
    ana.sign_in("--projects", "acme/web", exit_code=int(cause == "deleted"))  # lost tokens cannot be revoked
    assert FACT in ana.run("search", "invoices")


def test_backup_has_no_token_and_restore_keeps_the_sign_in(ana):
    ana.sign_in()
    ana.run("backup", "backup.db")
    files = [path for path in ana.home.rglob("*") if path.is_file()]
    for name in ("access_token", "refresh_token"):
        token = ana.read_tokens()[name].encode()
        assert [path for path in files if token in path.read_bytes()] == ana.list_token_files()
    ana.expire_tokens()
    ana.run("list")
    refreshed = ana.read_tokens()

    ana.run("restore", "backup.db")

    assert ana.read_tokens() == refreshed
    assert FACT in ana.run("search", "invoices")
