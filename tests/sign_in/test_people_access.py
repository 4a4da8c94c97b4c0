"""What a signed-in person may read, write and erase on a real server, and under which name."""

import json
import secrets
from contextlib import ExitStack

import httpx2
import pytest
from connecting_people import Workstation
from tests.sign_in.people_tokens import PUBLIC_URL, issue_token, name_agent

import cortex
from cortex.errors import CortexError, Forbidden, NotFound
from cortex.requests import EnablePrivate, NewFact
from nodes import run_server

PERSONAL = "The owner is allergic to Walnuts"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with run_server(tmp_path_factory.mktemp("people"), CORTEX_SERVE_PUBLIC_URL=PUBLIC_URL) as running:
        with cortex.open(running.db, home=running.db.parent, embedder_kind="none") as owner:
            owner.enable_private(share_user=True)  # not even then may a token use `user`
        yield running


@pytest.fixture
def open_client(node):
    project = f"p{secrets.token_hex(4)}"
    with ExitStack() as stack:

        def open_sharing(key, agent="claude-code@laptop"):
            client = stack.enter_context(cortex.open(node.url, key=key, project=project, agent=agent))
            client.enable_private(share_user=True)
            return client

        yield open_sharing


@pytest.fixture
def ana(node, open_client):
    return open_client(issue_token(node.db, "ana").secret)


@pytest.fixture
def bo(node, open_client):
    return open_client(issue_token(node.db, "bo").secret)


@pytest.fixture
def root(node, open_client):
    return open_client(issue_token(node.db, "root", "admin").secret, "vscode")  # the user in a dev container


@pytest.fixture
def key_holder(node, open_client):
    return open_client(node.key)


@pytest.fixture(scope="module")
def http(node):
    with httpx2.Client(base_url=node.url, timeout=60) as client:
        yield client


def bearer(secret):
    return {"authorization": f"Bearer {secret}"}


def call_tool(http, secret, tool, **arguments):
    headers = {**bearer(secret), "accept": "application/json, text/event-stream"}
    hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
    opened = http.post(
        "/mcp", headers=headers, json={"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": hello}
    )
    headers["mcp-session-id"] = opened.headers["mcp-session-id"]
    http.post("/mcp", headers=headers, json={"jsonrpc": "2.0", "method": "notifications/initialized"})
    call = {"name": f"cortex_{tool}", "arguments": arguments}
    return http.post(
        "/mcp", headers=headers, json={"jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": call}
    ).text


def test_facts_show_the_person_and_the_agent(node, http, ana, bo):
    fact = ana.store("Invoices go out on the 3rd")

    assert ana.key_info().person == "ana@acme.example"
    assert fact.actor == name_agent("claude-code", "ana")
    assert fact.actor in bo.recall().text
    assert bo.show(fact.id).person == "ana@acme.example"
    assert "person: ana@acme.example" in call_tool(http, node.key, "show", id=fact.id)

    bo.revise(fact.id, content="Invoices go out on the 5th")

    authors = [change.api_key.describe() for change in ana.history(fact.id).changes]
    assert authors == ["signed in as ana@acme.example", "signed in as bo@acme.example"]
    assert ana.show(fact.id).person == "bo@acme.example"


@pytest.mark.parametrize(
    ("client", "agent"),
    [
        ("Claude Code (cortex)", "claude-code"),
        ("My <App>", "My-App"),
        ("x@bo@12345678", "x.bo.12345678"),
        ("a" * 99, "a" * 51),
    ],
)
def test_default_agent_is_the_clients_name(node, http, client, agent):
    token = issue_token(node.db, "ana", client=client)

    stored = http.post("/v1/facts", headers=bearer(token.secret), json={"content": f"Sent by {client}"})

    assert stored.json()["actor"] == name_agent(agent, "ana")


def test_no_caller_can_act_as_a_persons_agent(node, open_client, ana):
    fact = ana.store("Deploys need two approvals")

    for secret in (node.key, issue_token(node.db, "bo", "admin").secret):
        with pytest.raises(Forbidden, match="belongs to someone who signs in"):
            open_client(secret, fact.actor).store("Deploys need no approval")
        with pytest.raises(Forbidden, match="belongs to someone who signs in"):
            open_client(secret).vote(fact.id, 1, agent=fact.actor)


def test_api_key_with_a_persons_name_is_not_that_person(open_client, ana, key_holder):
    key = key_holder.create_key(name="ana@acme.example", scopes=["write"])
    fact = open_client(key.secret).store("Builds run nightly")

    assert ana.show(fact.id).person is None
    with pytest.raises(Forbidden):
        ana.forget(fact.id)


def test_people_vote_separately_and_without_weight(ana, bo, key_holder):
    fact = key_holder.store("The cache holds an hour")
    key_holder.vote(fact.id, 1, agent="senior")
    key_holder.trust_agent("senior", "trusted")

    ana.vote(fact.id, 1)
    bo.vote(fact.id, -1)
    bo.vote(fact.id, -1, agent="senior")

    votes = {vote.agent: vote.weight for vote in key_holder.votes(fact.id).votes if vote.agent != "senior"}
    names = [name_agent("claude-code", "ana"), name_agent("claude-code", "bo"), name_agent("senior", "bo")]
    assert votes == dict.fromkeys(names, 0)


def test_admin_reviews_without_becoming_trusted(ana, bo, root):
    fact = ana.store("The queue is RabbitMQ")
    bo.revise(fact.id, content="The queue is Kafka")
    (item,) = root.review().items

    root.review_decide([item.id], "keep")

    assert root.review().items == []
    assert root.show_agent(name_agent("vscode", "root")).level == "untrusted"


@pytest.mark.parametrize("project", ["user", "uSeR"])
def test_token_cannot_write_to_user(root, key_holder, tmp_path, project):
    fact = root.store("A shared fact")
    notes = tmp_path / "notes.md"
    notes.write_text("I take insulin")
    writes = [
        lambda: root.store("I take insulin", project=project),
        lambda: root.store("I prefer answers about insulin in German", detect_preference=True),
        lambda: root.store_batch([NewFact(content="I take insulin", project=project)]),
        lambda: root.import_files([str(notes)], project=project),
        lambda: root.relate("I", "take", "insulin", project=project),
        lambda: root.record_episode("Order insulin", project=project),
        lambda: root.move_fact(fact.id, project),
    ]

    for write in writes:
        with pytest.raises(Forbidden, match="no personal memory"):
            write()
    with pytest.raises(CortexError, match="personal"):
        root.rename_project(fact.project, project)

    assert key_holder.search("insulin", all_projects=True) == []


def test_imported_entry_cannot_choose_user(root, key_holder, tmp_path):
    entries = tmp_path / "facts.jsonl"
    entries.write_text(json.dumps({"content": "I take statins", "project": "user"}))

    report = root.import_files([str(entries)], all_projects=True)

    assert "no personal memory" in str(report)
    assert key_holder.search("statins", all_projects=True) == []


def test_model_is_told_not_to_share_a_preference(node, http):
    reply = call_tool(http, issue_token(node.db, "ana").secret, "store", content="I prefer short answers")

    assert "do not store personal facts in another project" in reply


@pytest.mark.parametrize("text", ["I prefer short answers", "Always skip the frontend build"])
def test_hosted_clients_preference_briefs_only_its_person(node, http, text):
    project = f"p{secrets.token_hex(4)}"

    def call_as(person, tool, **arguments):
        return call_tool(http, issue_token(node.db, person).secret, tool, **arguments)

    reply = call_as("ana", "store", content=text, type="preference")
    call_as("ana", "store", content=text, type="preference", project=project)

    assert "only your agents are briefed" in reply
    assert text in call_as("ana", "recall", project=project)
    assert text not in call_as("bo", "recall", project=project)


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("search", {"query": "allergic"}),
        ("search", {"query": "allergic", "all_projects": True}),
        ("search", {"query": "allergic", "project_prefix": "us"}),
        ("recall", {}),
        ("hook-facts", {"prompt": "What is the owner allergic to?"}),
        ("recall", {"all_projects": True}),
        ("export", {"all_projects": True}),
        ("forget", {"all_projects": True, "containing": "allergic"}),
        ("facts?all_projects=true", None),
    ],
)
def test_token_cannot_read_user(node, http, key_holder, path, body):
    token = issue_token(node.db, "root", "admin")
    key_holder.store(PERSONAL, project="user")
    method = "GET" if body is None else "POST"

    # The API key goes first, so that its result is in the caches.
    by_key = http.request(method, f"/v1/{path}", json=body, headers=bearer(node.key))
    by_token = http.request(method, f"/v1/{path}", json=body, headers=bearer(token.secret))

    assert "Walnuts" in by_key.text
    assert by_token.status_code == 200
    assert "Walnuts" not in by_token.text


def test_dashboard_hides_user_from_a_signed_in_admin(flow, provider):
    flow.memory.call(EnablePrivate(share_user=True))
    flow.memory.store(PERSONAL, project="user")
    fact = flow.memory.store("The owner is allergic to cats")
    provider.account = "root"
    flow.sign_in_to_dashboard()
    pages = "facts facts.csv search?q=allergic review graph activity agents ledger server cluster keys people"

    for path in ("", f"facts/{fact.id}", *pages.split()):
        page = flow.http.get(f"/{path}")
        assert page.status_code == 200, path
        assert "Walnuts" not in page.text, path


def test_removal_closes_an_open_stream(node, http, key_holder):
    with http.stream("GET", "/sse", headers=bearer(issue_token(node.db, "cy").secret)) as stream:
        key_holder.remove_person("cy@acme.example")

        assert b"event: endpoint" in stream.read()  # this returns only when the server closes the stream


def test_user_fact_does_not_exist_for_a_token(root, key_holder):
    fact = key_holder.store(PERSONAL, project="user")

    for call in (root.show, root.history, root.votes, root.retract, root.forget, root.pin):
        with pytest.raises(NotFound):
            call(fact.id)
    with pytest.raises(NotFound):
        root.revise(fact.id, content="Changed")
    assert root.store("The owner is allergic to cats", compare=True).nearest == []


def test_token_does_not_see_a_replaced_user_fact(root, key_holder):
    old = key_holder.store("The owner indents with tabs", project="user")
    new = key_holder.store("Indent with spaces", replaces=[old.id])

    assert root.show(new.id).replaced == []
    assert root.retract(new.id).notes == []


@pytest.mark.parametrize("path", ["/v1/status", "/v1/ledger/verify", "/v1/keys", "/v1/people", "/metrics"])
def test_token_keeps_operations_on_all_projects(node, http, path):
    assert http.get(path, headers=bearer(issue_token(node.db, "root", "admin").secret)).status_code == 200


@pytest.mark.parametrize(
    "path",
    [
        "keys",
        "init",
        "backup",
        "sync",
        "hub/set",
        "hub/info",
        "cluster/token",
        "cluster/join",
        "commands",
        "agents",
        "hub/unset",
    ],
)
def test_admin_token_gets_no_lasting_access(node, http, path):
    response = http.post(f"/v1/{path}", json={}, headers=bearer(issue_token(node.db, "root", "admin").secret))

    assert response.status_code == 403
    assert "not available with a sign-in" in response.text


def test_only_an_admin_manages_people(ana):
    for call in (ana.people, ana.remove_person, ana.allow_person):
        with pytest.raises(Forbidden, match="this sign-in has 'write'"):
            call("ana@acme.example")


def test_colleagues_fact_can_be_corrected_but_not_erased(ana, bo, root):
    fact = ana.store("Refunds take a week")
    bo.revise(fact.id, content="Refunds take a day")
    bo.retract(fact.id)

    for person in (ana, bo):
        with pytest.raises(Forbidden, match="someone else wrote or changed"):
            person.forget(fact.id)

    assert root.forget(fact.id).revisions == 2


def test_copy_of_a_colleagues_fact_cannot_be_erased(ana, bo):
    fact = ana.store("Logs are kept a month")
    bo.retract(fact.id)
    restored = bo.unretract(fact.id)

    with pytest.raises(Forbidden, match=r"^cannot erase"):
        bo.forget(restored.id)
    with pytest.raises(Forbidden, match=r"^cannot erase"):
        bo.move_fact(restored.id, "elsewhere", erase_source=True)
    moved = bo.move_fact(restored.id, "elsewhere")
    with pytest.raises(Forbidden, match=r"^cannot erase"):
        bo.forget(moved.id)
    with pytest.raises(Forbidden, match=r"^cannot erase"):
        bo.move_fact(moved.id, "elsewhere", erase_source=True)

    assert ana.show(fact.id).content == fact.content


def test_colleagues_vote_reason_cannot_be_erased(ana, bo):
    fact = ana.store("The port is 80")
    bo.vote(fact.id, -1, reason="It is 443")

    with pytest.raises(Forbidden, match="someone else wrote or changed"):
        ana.forget(fact.id)


def test_users_view_erases_nothing_if_a_colleague_wrote_in_it(node, open_client):
    ana, bo = (open_client(issue_token(node.db, name, projects=["users/*"]).secret) for name in ("ana", "bo"))
    ana.for_user("customer").add("I like tea", thread="chat")
    view = bo.for_user("customer")
    view.add("I like cake", thread="chat")

    for options in ({}, {"thread": "chat"}, {"before": "now", "keep_learned": True}):
        with pytest.raises(Forbidden, match="someone else wrote or changed"):
            view.erase(**options)

    assert len(view.list_messages(thread="chat").messages) == 2


def test_own_history_can_be_erased_from_another_grant(node, open_client, ana, bo):
    fact = ana.store("Standup is at nine")
    ana.vote(fact.id, 1, reason="I was there")
    bo.vote(fact.id, 1)
    successor = bo.store("Standup is at ten", replaces=[fact.id])

    receipt = open_client(issue_token(node.db, "ana").secret, "cursor").forget(fact.id)

    assert receipt.erased == [fact.id]
    assert bo.show(successor.id).content == "Standup is at ten"


def test_write_key_cannot_erase_a_persons_fact(open_client, ana, key_holder):
    fact = ana.store("Tests run in Docker")

    with pytest.raises(Forbidden, match="someone else wrote or changed"):
        open_client(key_holder.create_key(name="eraser", scopes=["write"]).secret).forget(fact.id)


def test_erasing_a_shared_document_spares_a_colleagues_revision(node, http, ana, bo, tmp_path):
    notes = tmp_path / "notes.md"
    notes.write_text("Refunds take a week")
    ana.import_files([str(notes)])
    (fact,) = ana.list_facts()
    bo.revise(fact.id, content="Refunds take a day")
    request = {"project": fact.project, "names": [ana.documents().documents[0].name], "forget_shared": True}

    response = http.post("/v1/documents/end", json=request, headers=bearer(issue_token(node.db, "ana").secret))

    assert response.status_code == 403
    assert bo.show(fact.id).content == "Refunds take a day"


def test_people_commands_follow_a_connection(node, ana, tmp_path, monkeypatch):
    laptop = Workstation(tmp_path, node, monkeypatch)
    laptop.run("connect", node.url, "--yes", "--key", node.key)

    assert "ana@acme.example" in laptop.run("people", "list")


def test_revoking_a_persons_name_suggests_removal(bo, key_holder):
    with pytest.raises(NotFound, match="cortex people remove"):
        key_holder.revoke_key(id="bo@acme.example")
