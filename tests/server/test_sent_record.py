"""Who received a fact: the record of a server, and `cortex activity --fact` and `--unused`."""

import asyncio
import json
from contextlib import ExitStack, closing

import httpx2
import pytest
from tests.client.connected import DIARY, SHOP
from tests.client.connected import laptop as laptop  # noqa: PLC0414 - a fixture
from tests.sign_in.people_tokens import PUBLIC_URL, issue_token
from tests.sync.hub.sites import Site, wait_for

import cortex
import forked
from cortex.base import times
from cortex.errors import Invalid, NotFound
from cortex.requests import ForgetFact, ListActivity, ReviseFact
from cortex.server.rest import app as rest_app
from cortex.sessions.activity import record as records
from cortex.sessions.activity import sent
from cortex.sessions.activity.events import FactRef, RecordedEvent
from cortex.sessions.activity.record import ActivityRecord
from hook_timeouts import PATIENT_CORTEX
from nodes import run_server

INVOICES = "Invoices are sent on the 3rd"
PARCELS = "Parcels leave from the north dock"


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.setattr(sent, "FLUSH_SECONDS", 3_600)  # only reads of the record and the tests flush it
    with closing(Site(tmp_path / "server", "node").serve()) as site:
        yield site


@pytest.fixture
def open_as(server, tmp_path):
    with ExitStack() as stack:

        def open_memory(name, agent=None, **key):
            secret = server.make_key(name=name, **key)
            memory = cortex.open(server.url, key=secret, project="work", agent=agent or name, home=tmp_path / name)
            return stack.enter_context(memory)

        yield open_memory


def read_files(db):
    return "".join(path.read_text() for path in db.parent.glob("*.activity-sent/*"))


def flush(server):
    server.app.context.sent.flush()


def outline(activity):
    return [(one.person, one.tool or one.kind, one.revision) for one in reversed(activity.reach.deliveries)]


def run_hook(laptop, project, name, *options, **fields):
    event = {"cwd": str(laptop.home / project), "session_id": "1", "transcript_path": "", **fields}
    command = [*PATIENT_CORTEX, "hook", "claude-code", name, *options]
    return forked.run(command, input=json.dumps(event), text=True, capture_output=True).stdout


def call_hosted(node, secret, tool, **arguments):
    headers = {"authorization": f"Bearer {secret}", "accept": "application/json, text/event-stream"}
    hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "cursor", "version": "1"}}
    with httpx2.Client(base_url=node.url, headers=headers) as client:
        opened = client.post("/mcp", json={"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": hello})
        client.headers["mcp-session-id"] = opened.headers["mcp-session-id"]
        client.post("/mcp", json={"jsonrpc": "2.0", "method": "notifications/initialized"})
        call = {"name": tool, "arguments": arguments}
        return client.post("/mcp", json={"jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": call}).text


def test_each_way_and_revision_is_listed_once(server, open_as):
    fact = server.store(INVOICES)
    ben = open_as("ben")
    ben.hook_facts()
    ben.hook_facts("On which day are invoices sent?")
    ben.recall()
    ben.search("invoices")
    ben.search("invoices sent")
    server.call(ReviseFact(id=fact.id, content="Invoices are sent on the 4th"))
    ben.search("invoices")

    activity = server.call(ListActivity(fact=fact.id[-8:]))

    ways = [("briefing", 1), ("prompt", 1), ("recall", 1), ("search", 1), ("search", 2)]
    assert outline(activity) == [("ben", *way) for way in ways]
    assert [one.state for one in activity.reach.deliveries[:2]] == ["current", "revised"]
    assert not any(one.is_shown for one in activity.reach.deliveries)
    assert activity.ok
    assert "invoices" not in read_files(server.db).lower()


def test_only_admins_see_other_people(server, open_as):
    fact = server.store(INVOICES)
    ben = open_as("ben")
    cy = open_as("cy", agent="ben")
    ben.search("invoices")
    cy.search("invoices")  # from the query cache

    own = cy.activity(fact=fact.id)

    assert outline(own) == [("cy", "search", 1)]
    assert own.reach.only_own
    assert [one[0] for one in outline(open_as("ana", scopes=["admin"]).activity(fact=fact.id))] == ["ben", "cy"]
    reader = open_as("eve", scopes=["admin"], projects=["other"], read_projects=["*"]).activity(fact=fact.id)
    assert outline(reader) == []
    assert reader.reach.only_own
    with pytest.raises(NotFound):
        open_as("dee", scopes=["admin"], projects=["other"]).activity(fact=fact.id)


def test_cached_response_is_recorded_without_a_write_to_the_database(server, monkeypatch):
    fact = server.store(INVOICES)
    headers = {"authorization": f"Bearer {server.make_key(name='ben')}"}
    with httpx2.Client(base_url=server.url, headers=headers) as client:
        for _ in range(4):
            client.get("/v1/search?query=invoices")
        flush(server)
        record = ActivityRecord.locate_sent(server.settings)
        assert len(record.read_events()) == 1
        record.remove_facts([fact.id])
        server.app.context.sent._tidy_at = 0  # an hour later
        monkeypatch.setattr(rest_app, "invoke", None)
        writes = server.app.context.database.version()

        assert INVOICES in client.get("/v1/search?query=invoices").text

    flush(server)
    assert [event.person for event in record.read_events()] == ["ben"]
    assert server.app.context.database.version() == writes


def test_unused_facts(server, open_as):
    server.store(INVOICES)
    server.store(PARCELS)
    ana = open_as("ana", scopes=["admin"])
    assert ana.activity(unused=True).reach.gaps == ["The record has no entries yet."]
    open_as("ben").search("invoices")

    activity = ana.activity(unused=True)

    assert [fact.content for fact in activity.reach.unused] == [PARCELS]
    assert activity.ok
    assert ana.activity(unused=True, since="7d").reach.gaps == ["The period begins before the record does."]


def test_period_leaves_out_earlier_deliveries(server):
    fact = server.store(INVOICES)
    at = times.add_seconds(times.now(), seconds=-10 * 86_400)
    event = RecordedEvent(at=at, kind="prompt", client="codex", agent="codex", project="", shown=(FactRef(fact.id),))
    ActivityRecord.locate_sent(server.settings).extend([event])

    assert server.call(ListActivity(unused=True)).reach.unused == []
    week = server.call(ListActivity(unused=True, since="7d"))
    assert [one.id for one in week.reach.unused] == [fact.id]
    assert week.ok


@pytest.mark.parametrize("fields", [{"fact": "abcd", "unused": True}, {"unused": True, "full": True}, {"since": "7d"}])
def test_conflicting_options_are_refused(server, fields):
    with pytest.raises(Invalid):
        server.call(ListActivity(**fields))


@pytest.mark.parametrize("is_written", [True, False])
def test_forget_removes_written_and_queued_entries(server, open_as, is_written):
    fact = server.store(INVOICES)
    other = server.store(PARCELS)
    open_as("ben").recall()
    if is_written:
        flush(server)

    server.call(ForgetFact(id=fact.id))

    flush(server)
    assert fact.id not in read_files(server.db)
    assert other.id in read_files(server.db)


def test_forget_during_a_write_leaves_no_entry(server, open_as, monkeypatch):
    fact = server.store(INVOICES)
    open_as("ben").recall()
    extend = ActivityRecord.extend

    def forget_first(record, events):
        asyncio.run(server.app.call(ForgetFact(id=fact.id)))
        extend(record, events)

    monkeypatch.setattr(ActivityRecord, "extend", forget_first)
    flush(server)

    assert fact.id not in read_files(server.db)


def test_users_views_are_not_recorded(server, open_as):
    user = open_as("app").for_user("ana")
    user.store("Likes window seats")

    assert user.search("window seats")
    assert user.recall().facts
    flush(server)
    assert read_files(server.db) == ""


@pytest.mark.parametrize("fault", ["disk", "queue"])
def test_lost_entries_are_reported(server, open_as, monkeypatch, fault):
    def fail(*_):
        raise OSError("No space left on device")

    fact = server.store(INVOICES)
    ben = open_as("ben")
    with monkeypatch.context() as patch:
        if fault == "disk":
            patch.setattr(ActivityRecord, "_create", fail)
        else:
            patch.setattr(sent, "PENDING_MAX", 0)
        assert ben.search("invoices")
        flush(server)
    ben.search("invoices")

    activity = server.call(ListActivity(fact=fact.id))

    assert outline(activity) == [("ben", "search", 1)]
    assert "lacks entries" in activity.reach.gaps[0]
    assert not activity.ok


def test_idle_server_deletes_old_entries(server, monkeypatch):
    at = times.add_seconds(times.now(), seconds=-2 * 86_400)
    event = RecordedEvent(at=at, kind="prompt", client="codex", agent="codex", project="")
    ActivityRecord.locate_sent(server.settings).extend([event])
    assert "codex" in read_files(server.db)
    monkeypatch.setattr(records, "KEEP_DAYS", 1)

    flush(server)

    assert read_files(server.db) == ""


def test_record_has_a_size_limit(server, monkeypatch):
    monkeypatch.setattr(records, "SEGMENT_BYTES_MAX", 1_000)
    monkeypatch.setattr(records, "SENT_BYTES_MAX", 5_000)
    event = RecordedEvent(at=times.now(), kind="prompt", client="codex", agent="codex", project="")

    ActivityRecord.locate_sent(server.settings).extend([event] * 500)

    assert 2_000 < len(read_files(server.db)) <= 5_200


def test_record_outlasts_a_restore(server, open_as, tmp_path):
    fact = server.store(INVOICES)
    ben = open_as("ben")
    backup = server.back_up(tmp_path / "backup.db")
    server.call(ReviseFact(id=fact.id, content="Invoices are sent on the 4th"))
    ben.search("invoices")

    server.restore(backup)

    (delivery,) = server.call(ListActivity(fact=fact.id)).reach.deliveries
    assert (delivery.revision, delivery.state) == (2, "unknown")


def test_hub_says_that_devices_have_their_own_records(server, tmp_path):
    fact = server.store(INVOICES)
    with closing(Site(tmp_path / "device").join(server)) as device:
        device.sync()

        for site in (server, device):
            assert "Only this machine's record" in site.call(ListActivity(fact=fact.id)).reach.gaps[0]


def test_hosted_clients_on_several_workers(tmp_path):
    with (
        run_server(tmp_path, "--workers", "2", fresh=True, CORTEX_SERVE_PUBLIC_URL=PUBLIC_URL) as node,
        ExitStack() as stack,
    ):
        admin = stack.enter_context(cortex.open(node.url, key=node.key, project="here", home=tmp_path / "admin"))
        fact = admin.store(INVOICES)
        tokens = {name: issue_token(node.db, name).secret for name in ("ben", "cy")}
        for secret in tokens.values():
            assert INVOICES in call_hosted(node, secret, "cortex_search", query="invoices", project="here")

        wait_for(lambda: read_files(node.db).count(fact.id) == 2)

        deliveries = admin.activity(fact=fact.id).reach.deliveries
        assert sorted(one.person for one in deliveries) == ["ben@acme.example", "cy@acme.example"]
        assert all(one.is_shown and one.session for one in deliveries)
        assert len(admin.activity().sessions) == 2
        as_ben = httpx2.get(f"{node.url}/v1/activity", headers={"authorization": f"Bearer {tokens['ben']}"})
        assert "@ben@" in as_ben.text
        assert "@cy@" not in as_ben.text


def test_operator_can_turn_the_record_off(tmp_path):
    with (
        run_server(tmp_path, CORTEX_SERVE_ACTIVITY="off") as node,
        cortex.open(node.url, key=node.key, project="here", home=tmp_path / "admin") as admin,
    ):
        fact = admin.store(INVOICES)
        assert admin.search("invoices")
        assert INVOICES in call_hosted(node, node.key, "cortex_search", query="invoices")

        assert "`serve.activity` is off" in admin.activity(unused=True).reach.gaps[0]

    assert fact.id not in "".join(path.read_text() for path in node.db.parent.glob("*.activity*/*"))


def test_time_without_a_record_stays_a_gap(tmp_path):
    Site(tmp_path, "node", serve_activity="off").close()

    with closing(Site(tmp_path, "node")) as site:
        assert "it was off" in site.call(ListActivity(unused=True)).reach.gaps[0]


@pytest.mark.parametrize("project", [DIARY, SHOP])
def test_command_lists_what_a_hook_showed(laptop, project):
    fact = laptop.ask(project, "store", INVOICES)
    assert INVOICES in run_hook(laptop, project, "SessionStart", source="startup")
    # The session has the fact, so a server sends it in vain.
    assert INVOICES not in run_hook(laptop, project, "UserPromptSubmit", prompt="On which day are invoices sent?")
    laptop.ask(project, "store", PARCELS)
    session = laptop.ask(project, "activity")["sessions"][0]["id"]

    code, output = laptop.run(project, "activity", "--fact", fact["id"][-8:])

    assert code == 0
    rows = [line.split()[2:] for line in output.splitlines() if session in line]
    assert rows == [["(you)", "claude-code", session, "Briefing", "yes", "1"]]
    code, output = laptop.run(project, "activity", "--unused", "--since", "7d")
    assert code == 1
    assert PARCELS in output
    assert INVOICES not in output
    assert "Incomplete: The period begins before the record does." in output


@pytest.mark.parametrize("options", [(), ("--no-keep",)])
def test_server_knows_the_client_and_session_of_a_hook(laptop, options):
    fact = laptop.ask(SHOP, "store", INVOICES)
    run_hook(laptop, SHOP, "SessionStart", *options, source="startup")
    sessions = [session["id"] for session in laptop.ask(SHOP, "activity")["sessions"]]

    (delivery,) = laptop.acme.call(ListActivity(fact=fact["id"])).reach.deliveries

    assert (delivery.person, delivery.agent, delivery.kind) == ("test", "claude-code", "briefing")
    assert [delivery.session] == (sessions if not options else [None])


def test_new_text_in_a_hooks_correction_is_recorded(laptop):
    fact = laptop.ask(SHOP, "store", INVOICES)
    run_hook(laptop, SHOP, "SessionStart", source="startup")
    laptop.acme.call(ReviseFact(id=fact["id"], content=PARCELS))

    assert PARCELS in run_hook(laptop, SHOP, "UserPromptSubmit", prompt="ok")

    assert outline(laptop.acme.call(ListActivity(fact=fact["id"]))) == [("test", "briefing", 1), ("test", "prompt", 2)]


def test_server_does_not_learn_a_private_facts_id(laptop):
    fact = laptop.ask(SHOP, "store", INVOICES, "--private")
    run_hook(laptop, SHOP, "SessionStart", source="startup")

    reach = laptop.ask(SHOP, "activity", "--fact", fact["id"])["reach"]

    assert [one["kind"] for one in reach["deliveries"]] == ["briefing"]
    assert fact["id"] not in laptop.read_sent(laptop.acme)
