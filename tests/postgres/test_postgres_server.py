"""The server and the commands on PostgreSQL. The servers are real processes."""

import json
import os
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

import httpx2
import psycopg
import pytest

import cortex
import forked
from cortex.cli.main import main
from cortex.errors import Conflict, Invalid
from cortex.server.postgres.admission import POSTGRES_REQUESTS_MAX, USER_REQUESTS_MAX
from postgres_servers import (
    PASSWORD,
    SIGNING_KEY,
    WAIT_SECONDS,
    make_server,
    needs_postgres,
    run_sql,
    wait_for_sessions,
    wait_until,
)
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres]

TEXT = "I am allergic to peanuts"
MESSAGES = [{"role": "user", "content": TEXT}]
WAITING_SESSIONS = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()"
LONG_AGO = "2020-01-01T00:00:00.000000Z"


@dataclass
class Site:
    """Servers on one database, a client with an admin key for each, and the database opened from Python."""

    url: str
    home: Path
    key: str
    clients: list[httpx2.Client]
    memory: cortex.SyncCortex

    def post(self, server, action, headers=None, **body):
        return self.clients[server].post(f"/v1/users/{action}", headers=headers, json=body)

    def add(self, server, user, headers=None):
        return self.post(server, "add", headers, user=user, messages=MESSAGES)

    def create_key(self, name, **fields):
        created = self.clients[0].post("/v1/keys", json={"name": name, **fields}).raise_for_status()
        return {"authorization": f"Bearer {created.json()['secret']}"}

    def connect(self, server):
        return cortex.open(str(self.clients[server].base_url), key=self.key)

    def list_texts(self, user):
        return [fact.content.removeprefix("user: ") for fact in self.memory.for_user(user).export()]

    def read_responses(self, user):
        query = "SELECT response FROM cortex.saved_response WHERE project = %s"
        return b"".join(body for (body,) in run_sql(self.url, query, self.memory.for_user(user).project)).decode()


def make_variables(url, home):
    return {"HOME": str(home), "CORTEX_DB": url, "CORTEX_SIGNING_KEY": SIGNING_KEY, "CORTEX_EMBEDDER_KIND": "none"}


@contextmanager
def run_site(url, folder, servers, **variables):
    """Start servers together. Afterwards, check that they have written no file and logged no secret."""
    home = folder / "empty"
    home.mkdir(mode=0o555)
    environment = make_variables(url, home) | {
        "TMPDIR": str(home),
        "CORTEX_LOG_LEVEL": "debug",
        "CORTEX_SERVE_PORT": "0",
        **variables,
    }
    with ExitStack() as stack:
        streams = {"stdout": subprocess.PIPE, "stderr": stack.enter_context((folder / "log").open("a"))}
        command = [sys.executable, "-m", "cortex", "serve"]
        processes = []
        for _ in range(servers):
            processes.append(stack.enter_context(forked.Popen(command, env=environment, cwd=home, **streams)))
            stack.callback(processes[-1].terminate)
        addresses = [process.stdout.readline().decode().strip() for process in processes]
        assert all(addresses), (folder / "log").read_text()
        memory = stack.enter_context(cortex.open(url, home=home, signing_key=SIGNING_KEY, embedder_kind="none"))
        key = memory.create_key(name=folder.name, scopes=["admin"]).secret
        options = {
            "headers": {"authorization": f"Bearer {key}"},
            "timeout": WAIT_SECONDS,
            "limits": httpx2.Limits(max_connections=None),
            "trust_env": False,
        }
        clients = [stack.enter_context(httpx2.Client(base_url=address, **options)) for address in addresses]
        yield Site(url, home, key, clients, memory)
    assert [process.returncode for process in processes] == [0] * servers
    assert list(home.iterdir()) == []
    for unwanted in (PASSWORD, SIGNING_KEY, key, TEXT, "Traceback"):
        assert unwanted not in (folder / "log").read_text()


@contextmanager
def block_writes(site):
    with psycopg.connect(site.url) as connection:
        connection.execute("LOCK TABLE cortex.chain IN EXCLUSIVE MODE")
        yield


@pytest.fixture(scope="module")
def site(postgres, tmp_path_factory):
    with run_site(postgres.create_database(), tmp_path_factory.mktemp("site"), 2) as running:
        yield running


@pytest.fixture
def user():
    return uuid.uuid4().hex


@pytest.fixture
def command(site, monkeypatch, capfd):
    """A function that runs a command with CORTEX_DB set, and returns its exit code and output."""
    for name in [name for name in os.environ if name.startswith("CORTEX_")]:
        monkeypatch.delenv(name)
    for name, value in make_variables(site.url, site.home).items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(site.home)
    monkeypatch.setattr("gc.disable", lambda: None)  # a refused `serve` would leave it off

    def run(*arguments):
        code = main([argument.replace("@URL", site.url) for argument in arguments])
        output = "".join(capfd.readouterr())
        assert PASSWORD not in output
        assert SIGNING_KEY not in output
        assert list(site.home.iterdir()) == []
        return code, output

    return run


def test_python_view_works_across_two_servers(site, user):
    learned = {"text": "User is allergic to peanuts", "type": "knowledge", "turn": "U1", "quote": "allergic to peanuts"}
    with site.connect(0) as first, site.connect(1) as second:
        writer = first.for_user(user)
        reader = second.for_user(user)
        [message] = writer.add(MESSAGES).facts
        note = reader.checkpoint().note
        assert reader.search("peanuts")[0].fact.id == message.id
        assert TEXT in reader.recall("peanuts").text
        assert [fact.id for fact in reader.list_messages().messages] == [message.id]
        assert len(reader.list_threads().threads) == 1
        assert writer.project in [listed.project for listed in second.list_users(limit=500).users]
        writer.learn(lambda _: json.dumps({"facts": [learned]}))
        assert learned["text"] in site.list_texts(user)

        fact = writer.store("Lives in Oslo", key="city")
        reader.revise(fact.id, content="Lives in Bergen")
        assert writer.show(fact.id).content == "Lives in Bergen"
        writer.retract(fact.id)
        assert len(reader.history(fact.id).revisions) == 2
        reader.forget(fact.id)
        assert writer.erase().facts == 2
        assert reader.export() == []
        assert reader.verify(note).ok
        assert reader.export_ledger().checkpoints == [writer.checkpoint().note]


def test_history_names_the_api_key_and_its_agent(site, user):
    bound = site.create_key("chat-app", scopes=["write"], agent="Helper")

    [fact] = site.add(0, user, bound).json()["facts"]

    [change] = site.memory.for_user(user).history(fact["id"]).changes
    assert change.api_key.name == "chat-app"
    assert change.actor == "Helper"
    assert site.add(1, user, bound | {"cortex-agent": "other"}).status_code == 403
    assert site.add(1, user, {"cortex-agent": "helper"}).status_code == 403


def test_revocation_holds_on_the_other_server_at_once(site, user):
    key = site.create_key(user, scopes=["write"])
    assert site.add(1, user, key).status_code == 200
    wait_until(lambda: any(listed.last_used_at for listed in site.memory.keys().keys if listed.name == user))

    site.clients[0].delete(f"/v1/keys/{user}").raise_for_status()

    assert site.add(1, user, key).status_code == 401
    assert site.add(1, user, {"authorization": ""}).status_code == 401


def test_scopes_and_projects_limit_a_key(site, user):
    reading = site.create_key("reading")
    limited = site.create_key("limited", scopes=["admin"], projects=["shop*"])
    site.add(0, user).raise_for_status()

    assert site.post(1, "list", reading, user=user).status_code == 200
    assert site.add(1, user, reading).status_code == 403
    assert site.clients[1].get("/v1/key", headers=reading).json()["scope"] == "read"
    assert site.post(1, "add", limited, user=user, prefix="shop", messages=MESSAGES).status_code == 200
    assert site.post(1, "list", limited, user=user).status_code == 403
    assert site.clients[1].get("/v1/users", headers=limited).json()["users"] == []
    assert site.clients[1].get("/metrics", headers=limited).status_code == 403
    view = {"cortex-project": site.memory.for_user(user).project}
    assert site.clients[1].get("/v1/facts", headers=limited | view).status_code == 403
    for headers in (reading, limited, view):
        assert site.clients[1].get("/v1/keys", headers=headers).status_code == 403


def test_key_with_read_only_projects_is_refused(site):
    refused = site.clients[0].post("/v1/keys", json={"name": "mixed", "projects": ["*"], "read_projects": ["shop*"]})

    assert "cannot have read-only projects" in refused.json()["detail"]


def test_key_has_a_rate_limit_and_expires(site, user):
    key = site.create_key(user, per_minute=1, expires="1d")
    assert [site.post(0, "list", key, user=user).status_code for _ in range(2)] == [200, 429]

    run_sql(site.url, "UPDATE cortex.api_key SET expires_at = %s WHERE name = %s", LONG_AGO, user)

    assert "expired" in site.post(1, "list", key, user=user).json()["detail"]
    assert site.post(1, "list", site.create_key(user), user=user).status_code == 200


def test_concurrent_hosts_create_one_key_of_a_name(site, user):
    with ThreadPoolExecutor(6) as pool:
        responses = list(pool.map(lambda client: client.post("/v1/keys", json={"name": user}), site.clients * 3))

    assert sorted(response.status_code for response in responses) == [201, *[409] * 5]
    with pytest.raises(Conflict):
        site.memory.create_key(name=user)


def test_concurrent_retries_on_two_servers_write_once(site, user):
    once = {"idempotency-key": "1"}
    with ThreadPoolExecutor(2) as pool, block_writes(site):
        attempts = [pool.submit(site.add, server, user, once) for server in (0, 1)]
        wait_for_sessions(site.url, "wait_event_type = 'Lock'", 2)

    assert attempts[0].result().json() == attempts[1].result().json()
    assert site.list_texts(user) == [TEXT]
    assert site.post(1, "add", once, user=user, messages=MESSAGES * 2).json()["kind"] == "key_reused"


@pytest.mark.parametrize("table", ["saved_response", "entry"])
def test_write_and_saved_response_commit_together(site, user, table):
    once = {"idempotency-key": "1"}
    run_sql(site.url, f"ALTER TABLE cortex.{table} ADD CONSTRAINT fails CHECK (false) NOT VALID")
    failed = site.add(0, user, once)
    run_sql(site.url, f"ALTER TABLE cortex.{table} DROP CONSTRAINT fails")

    assert failed.status_code == 503
    assert site.list_texts(user) == []
    assert site.add(0, user, once).status_code == 200
    assert site.list_texts(user) == [TEXT]


@pytest.mark.parametrize("is_remote", [False, True])
@pytest.mark.parametrize("erasure", ["forget", "erase", "thread", "retention"])
def test_erasure_clears_saved_responses(site, user, erasure, is_remote):
    once = {"idempotency-key": "1"}
    [fact] = site.add(0, user, once).json()["facts"]
    assert TEXT in site.read_responses(user)

    with site.connect(1) as remote:
        memory = remote if is_remote else site.memory
        view = memory.for_user(user)
        erasures = {
            "forget": lambda: view.forget(fact["id"]),
            "erase": view.erase,
            "thread": lambda: view.erase(thread="chat"),
            "retention": lambda: memory.expire_messages("now"),
        }
        erasures[erasure]()

    assert "peanuts" not in site.read_responses(user)
    assert site.add(0, user, once).json()["reason"] == "unsaved_response"
    assert site.list_texts(user) == []


def test_retried_erasure_spares_later_messages(site, user):
    once = {"idempotency-key": "1"}
    site.add(0, user)
    erased = site.post(0, "erase", once, user=user).json()
    site.add(0, user)

    assert site.post(1, "erase", once, user=user).json() == erased
    assert site.list_texts(user) == [TEXT]


def test_saved_responses_expire_and_are_deleted(site, user, tmp_path):
    for name in ("1", "2"):
        site.add(0, user, {"idempotency-key": name})
    run_sql(site.url, "UPDATE cortex.saved_response SET at = %s", LONG_AGO)

    site.add(1, user, {"idempotency-key": "1"})

    assert site.list_texts(user) == [TEXT] * 3
    with run_site(site.url, tmp_path, 1):
        wait_until(lambda: not run_sql(site.url, "SELECT 1 FROM cortex.saved_response WHERE at = %s", LONG_AGO))
    assert TEXT in site.read_responses(user)


def test_one_busy_user_does_not_block_others(site, user):
    count = USER_REQUESTS_MAX + 1
    with ThreadPoolExecutor(count) as pool, block_writes(site):
        requests = [pool.submit(site.add, 0, user) for _ in range(count)]
        assert next(as_completed(requests)).result().json()["reason"] == "overloaded"
        assert site.post(0, "list", user="other").status_code == 200

    assert len(site.list_texts(user)) == USER_REQUESTS_MAX


def test_clients_that_leave_do_not_block_others(site, user):
    with ThreadPoolExecutor(1) as pool, block_writes(site):
        write = pool.submit(site.add, 0, user)
        wait_for_sessions(site.url, "wait_event_type = 'Lock'")
        for _ in range(40):
            with suppress(httpx2.TimeoutException):
                site.clients[0].post("/v1/users/list", json={"user": user}, timeout=0.05)
        assert site.post(0, "list", user="other").status_code == 200

    assert write.result().status_code == 200


def test_retried_expiry_keeps_newer_messages(site, user):
    def expire(server, before):
        body = {"before": before, "prefix": "retried"}
        return site.clients[server].post("/v1/messages/expire", headers={"idempotency-key": user}, json=body)

    view = site.memory.for_user(user, prefix="retried")
    view.add("An old message")
    assert expire(0, "now").json()["facts"] == 1
    view.add("A new message")

    assert expire(1, "now").json()["facts"] == 0
    assert expire(1, "1d").json()["kind"] == "key_reused"
    assert len(view.export()) == 1


def test_server_stops_while_a_write_waits(site, user, tmp_path):
    with block_writes(site):
        with run_site(site.url, tmp_path, 1, CORTEX_SERVE_DEADLINE_MS="2000") as stopping:
            wait_until(lambda: stopping.add(0, user).is_server_error and run_sql(site.url, WAITING_SESSIONS))
        # The server has exited before its wait for the lock timed out.
        assert run_sql(site.url, WAITING_SESSIONS)

    assert site.list_texts(user) == []


def test_overload_is_refused_but_a_key_can_be_revoked(site, user):
    key = site.create_key(user, scopes=["write"])
    users = [f"{user}-{number % 20}" for number in range(POSTGRES_REQUESTS_MAX + 2)]
    with ThreadPoolExecutor(len(users)) as pool, block_writes(site):
        requests = [pool.submit(site.add, 0, name, key) for name in users]
        for refused in islice(as_completed(requests), 2):
            assert refused.result().status_code == 503
            assert refused.result().headers["retry-after"] == "1"
        wait_until(lambda: site.clients[0].get("/health").json()["status"] == "degraded")
        assert site.clients[0].delete(f"/v1/keys/{user}").status_code == 200

    assert sum(len(site.list_texts(name)) for name in set(users)) == POSTGRES_REQUESTS_MAX
    assert site.add(0, user).status_code == 200


def test_health_reports_an_outage_and_the_server_recovers(user, tmp_path):
    with make_server() as postgres:
        postgres.initialize()
        postgres.start()
        with run_site(postgres.create_database(), tmp_path, 1) as site, ThreadPoolExecutor(1) as pool:
            [client] = site.clients
            site.add(0, user).raise_for_status()

            postgres.stop()

            refused = pool.submit(site.add, 0, user)
            health = client.get("/health/ready")
            assert health.status_code == 503
            assert health.json()["checks"][0]["found"] == "PostgreSQL cannot be read"
            assert client.get("/health/live").status_code == 200
            assert refused.result().status_code == 503

            postgres.start()

            wait_until(lambda: client.get("/health/ready").is_success)
            assert site.add(0, user).status_code == 200
            assert site.list_texts(user) == [TEXT] * 2
            assert len(site.memory.keys().keys) == 1
    assert "No API key exists yet" in (tmp_path / "log").read_text()


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("GET", "/", 404),
        ("POST", "/mcp", 404),
        ("POST", "/v1/sync", 404),
        ("GET", "/v1/projects", 400),
        ("GET", "/v1/facts", 400),
        ("POST", "/v1/import", 400),
    ],
)
def test_other_routes_are_refused(site, method, path, status):
    response = site.clients[0].request(method, path)

    assert response.status_code == status
    assert "PostgreSQL" in response.json()["detail"]


def test_python_client_shows_the_refusal(site):
    with site.connect(0) as memory, pytest.raises(Invalid, match="needs a user"):
        memory.store("A fact of no user")


def test_invalid_requests_are_refused(site, user):
    assert site.add(0, "").status_code == 400
    assert site.add(0, user, {"idempotency-key": "k" * 256}).status_code == 400
    assert site.add(0, user, {"content-type": "text/plain"}).status_code == 415
    assert "unknown Host" in site.add(0, user, {"host": "other.example"}).text
    assert site.clients[0].get("/v1/users/add").status_code == 405
    assert site.clients[0].post("/v1/keys", json={"name": "a\0b"}).status_code == 400


def test_reference_and_metrics_describe_this_server(site, user):
    site.add(0, user)

    paths = site.clients[0].get("/openapi.json").json()["paths"]

    assert {"/v1/users/add", "/v1/keys", "/health"} <= paths.keys()
    assert not {"/v1/sync", "/v1/projects", "/v1/import"} & paths.keys()
    assert "/v1/users/add" in site.clients[0].get("/docs").text
    assert 'route="/v1/users/add"' in site.clients[0].get("/metrics").text


def test_key_commands(site, command, user):
    _, created = command("key", "create", "--name", user, "--scopes", "write", "--db", "@URL")
    key = {"authorization": f"Bearer {created.split()[0]}"}
    assert site.add(0, user, key).status_code == 200
    assert user in command("key", "list")[1]

    assert command("key", "revoke", user)[0] == 0

    assert site.add(0, user, key).status_code == 401


def test_status_and_doctor_work_through_a_server(site, command, user, monkeypatch):
    site.add(0, user)
    monkeypatch.setenv("CORTEX_KEY", site.key)
    url = str(site.clients[0].base_url)

    status = command("status", "--url", url)
    doctor = command("doctor", "--url", url)

    assert status[0] == 0
    assert status[1].startswith("users")
    assert doctor[0] == 0, doctor[1]
    assert "database: writable" in doctor[1]


def test_user_commands_work_through_a_server(site, command, user, monkeypatch):
    site.add(0, user)
    monkeypatch.setenv("CORTEX_KEY", site.key)
    options = ("--user", user, "--url", str(site.clients[0].base_url))

    for words in (["list"], ["search", "peanuts"], ["export"]):
        assert TEXT in command(*words, *options)[1]
    assert command("forget", "--all", "--yes", *options)[0] == 0
    assert site.list_texts(user) == []


def test_status_and_doctor_check_the_api_key(site, user):
    limited = site.create_key(user, scopes=["write"], projects=["users/*"])

    assert site.clients[0].get("/v1/status", headers=limited).status_code == 403
    assert site.clients[0].get("/v1/doctor", headers=limited).status_code == 403


@pytest.mark.parametrize("words", ["config show", "config show --json", "model status", "--version"])
def test_commands_without_a_database_work(command, words):
    assert command(*words.split())[0] == 0


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("store text", "cannot use PostgreSQL"),
        ("init", "cannot use PostgreSQL"),
        ("project set acme/shop --admit reviewed --yes", "cannot use PostgreSQL"),
        ("project include acme/shop acme/handbook", "cannot use PostgreSQL"),
        ("serve --port 0 --workers 2", "one server for each core"),
        ("serve --port 0 --mcp-port 0", "cannot use mcp.listen"),
        ("serve @URL", "unexpected extra argument"),
        ("key list --url @URL", "url is a PostgreSQL URL"),
        ("key list --db jdbc:@URL", "invalid PostgreSQL URL"),
        ("config set db @URL", "set CORTEX_DB"),
    ],
)
def test_other_commands_are_refused(command, words, message):
    code, output = command(*words.split())

    assert code == 2
    assert message in output
