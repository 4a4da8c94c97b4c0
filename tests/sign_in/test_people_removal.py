"""Removing people and ending grants: on a running server, in the dashboard, and across a restore."""

import asyncio
import json
import sys
from contextlib import closing
from pathlib import Path

import apsw
import httpx2
import pytest
from tests.sign_in.people_tokens import PUBLIC_URL, issue_token

import cortex
import forked
from cortex.admin import disk_reserve
from cortex.app import open_app
from cortex.errors import Conflict, Forbidden, NotFound, Unauthenticated
from cortex.memory.ops.erasure import scrub
from cortex.requests import AllowPerson, ForgetFact, RemovePerson, ReviseFact, ShowFact, StoreFact
from cortex.server.authentication import Authenticator
from cortex.server.oauth.change_log import log_access_changes
from cortex.settings import load
from cortex.trust.ops.people import api_keys
from nodes import run_server


@pytest.fixture
def db(tmp_path):
    return tmp_path / "team.db"


@pytest.fixture
def owner(db):
    with cortex.open(db, project="here", embedder_kind="none", serve_public_url=PUBLIC_URL) as memory:
        memory.store("The database exists")
        yield memory


def run_command(db, *arguments):
    command = [sys.executable, "-m", "cortex", "--db", str(db), *map(str, arguments)]
    return forked.run(command, capture_output=True, text=True, check=False)


def search(node, token):
    """Return the statuses of a cacheable search, on enough new connections to reach every worker."""
    headers = {"authorization": f"Bearer {token.secret}", "connection": "close"}
    with httpx2.Client(base_url=node.url, headers=headers, timeout=60) as http:
        return {http.post("/v1/search", json={"query": "anything"}).status_code for _ in range(12)}


@pytest.mark.skipif(sys.platform != "linux", reason="several workers need Linux")
def test_local_removal_reaches_every_worker_and_the_log(tmp_path, capfd):
    variables = {"CORTEX_SERVE_PUBLIC_URL": PUBLIC_URL, "CORTEX_LOG_FORMAT": "json"}
    with run_server(tmp_path, "--workers", "2", **variables) as node:
        laptop = issue_token(node.db, "ana")
        hosted = issue_token(node.db, "ana", "read", client="Hosted")
        colleague = issue_token(node.db, "bo")
        assert search(node, laptop) == {200}

        removed = run_command(node.db, "people", "remove", "Ana@acme.example")

        assert "Removed ana@acme.example, and ended 2 grants." in removed.stdout
        assert f"Hosted  read  all projects  never used  {hosted.grant_id}" in removed.stdout
        assert search(node, laptop) == {401}
        assert search(node, hosted) == {401}
        assert search(node, colleague) == {200}
        assert "bo@acme.example  may sign in, 1 grant" in run_command(node.db, "people", "list").stdout

    removal, *ended = [json.loads(line) for line in capfd.readouterr().err.splitlines() if "cortex.sign_in" in line]
    assert removal["person"] == "ana@acme.example"
    assert removal["by"].startswith("the database's owner")
    assert {entry["key"] for entry in ended} == {laptop.grant_id, hosted.grant_id}


def test_dashboard_lists_ends_removes_and_allows(tmp_path):
    with (
        run_server(tmp_path, CORTEX_SERVE_PUBLIC_URL=PUBLIC_URL) as node,
        httpx2.Client(base_url=node.url, headers={"origin": node.url}, follow_redirects=True, timeout=60) as browser,
    ):
        first = issue_token(node.db, "ana", client="<b>Tool</b>")
        second = issue_token(node.db, "ana")
        with cortex.open(node.url, key=first.secret, project="here") as ana:
            fact = ana.store("Invoices go out on the 3rd")
        browser.post("/login", data={"key": node.key})

        assert "By <bdi>ana@acme.example</bdi> with" in browser.get(f"/facts/{fact.id}").text
        assert "&lt;b&gt;Tool" in browser.get("/people").text
        assert "ana@acme.example" not in browser.get("/keys").text

        browser.post("/people/end-grant", data={"id": first.grant_id})
        assert search(node, first) == {401}
        assert search(node, second) == {200}

        assert "Allow ana@" in browser.post("/people/remove", data={"id": "ana@acme.example"}).text
        assert "Remove ana@" in browser.post("/people/allow", data={"id": "ana@acme.example"}).text
        assert search(node, second) == {401}


def test_removal_ends_a_dashboard_session(flow):
    flow.sign_in_to_dashboard()
    assert flow.http.get("/people").status_code == 403

    flow.memory.call(RemovePerson(person="ana@acme.example"))

    assert flow.http.get("/facts").status_code == 303


def test_removed_person_signs_in_only_after_allow(db, owner):
    issue_token(db, "ana")
    person = owner.remove_person("ana@acme.example")

    with pytest.raises(Forbidden, match="was removed"):
        issue_token(db, "ana")
    assert owner.remove_person(person.id).removed_at == person.removed_at

    owner.allow_person(person.id[:8])
    token = issue_token(db, "ana")

    assert [grant.id for grant in owner.people(person.id).people[0].grants] == [token.grant_id]


def test_unknown_person_is_an_error(owner):
    with pytest.raises(NotFound, match="unknown person"):
        owner.remove_person("ana")


def test_removal_uses_the_reserve_on_a_full_disk(db, owner, monkeypatch):
    issue_token(db, "ana")
    owner.create_key(name="ci")
    reserve = Path(f"{db}.reserve")
    before = reserve.read_bytes()
    monkeypatch.setattr(disk_reserve, "is_disk_full", lambda _folder: True)

    owner.remove_person("ana@acme.example")

    assert reserve.read_bytes() != before


def test_grants_are_not_api_keys(db, owner, monkeypatch):
    monkeypatch.setattr(api_keys, "KEYS_MAX", 1)
    issue_token(db, "ana")

    key = owner.create_key(name="ana@acme.example")
    owner.revoke_key(id=key.name)

    assert [listed.id for listed in owner.keys(revoked=True).keys] == [key.id]
    assert len(owner.people().people[0].grants) == 1


def test_revoking_a_key_ends_and_logs_its_grants(db, owner, app, caplog):
    token = issue_token(db, "ci", parent_key=owner.create_key(name="ci").id)
    assert [grant.holder for grant in owner.people().key_grants] == ["ci"]

    async def revoke_while_serving():
        async with log_access_changes(app.context.database):
            await asyncio.to_thread(owner.revoke_key, id="ci")

    with caplog.at_level("INFO", "cortex.sign_in"):
        asyncio.run(revoke_while_serving())

    assert owner.people().key_grants == []
    assert [record.key for record in caplog.records if record.name == "cortex.sign_in"] == [token.grant_id]


def test_cluster_is_refused_with_a_public_url(owner):
    for call in (owner.cluster_init, owner.cluster_join):
        with pytest.raises(Conflict, match="public_url is set"):
            call()


@pytest.fixture
def app(db):
    settings = load(flags={"db": db, "embedder_kind": "none", "serve_public_url": PUBLIC_URL}, cwd=db.parent)
    with closing(open_app(settings, face="rest", project="here")) as opened:
        yield opened


def authenticate(app, token):
    """Return the context of a request that the server has admitted, but not yet run."""
    authenticator = Authenticator(app)
    return authenticator.build_context(authenticator.recheck({"authorization": f"Bearer {token.secret}"}), {}, "rest")


def test_revision_during_an_erasure_survives(db, app, monkeypatch):
    ana = authenticate(app, issue_token(db, "ana"))
    bo = authenticate(app, issue_token(db, "bo"))
    fact = asyncio.run(ana.call(StoreFact(content="The port is 80")))

    async def revise_after_the_plan(*_arguments):
        await bo.call(ReviseFact(id=fact.id, content="The port is 443"))
        return []

    monkeypatch.setattr(scrub, "take_samples", revise_after_the_plan)

    with pytest.raises(Forbidden, match="someone else wrote or changed"):
        asyncio.run(ana.call(ForgetFact(id=fact.id)))
    assert asyncio.run(bo.call(ShowFact(id=fact.id))).content == "The port is 443"


def test_pending_request_cannot_undo_its_senders_removal(db, app):
    root = authenticate(app, issue_token(db, "root", "admin"))
    asyncio.run(app.call(RemovePerson(person="root@acme.example")))

    with pytest.raises(Unauthenticated):
        asyncio.run(root.call(AllowPerson(person="root@acme.example")))


@pytest.fixture
def backup(db, owner, tmp_path):
    """A backup with Ana and Bo. Afterwards, Cy and Di sign in, and Ana and Cy are removed."""
    issue_token(db, "ana")
    issue_token(db, "bo")
    path = owner.backup(str(tmp_path / "backup.db")).path
    issue_token(db, "cy")
    issue_token(db, "di")
    owner.remove_person("ana@acme.example")
    owner.remove_person("cy@acme.example")
    owner.close()
    return path


def read_access(db):
    """Return the removed people's subjects, and all open grants and API keys."""
    with cortex.open(db, embedder_kind="none") as memory:
        people = memory.people().people
        credentials = [grant for person in people for grant in person.grants] + memory.keys(revoked=True).keys
    return [person.subject for person in people if person.removed_at], credentials


def test_restore_ends_grants_and_keeps_removals(db, backup):
    restored = run_command(db, "restore", backup)

    assert restored.returncode == 0, restored.stderr
    assert "ended all grants" in restored.stdout
    assert "2 people stay removed" in restored.stdout
    assert "API key" not in restored.stdout
    assert read_access(db) == (["ana", "cy"], [])


def test_restore_on_a_new_machine_says_removals_are_unknown(backup, tmp_path):
    restored = run_command(tmp_path / "new.db", "restore", backup)

    assert "cannot tell which people were removed" in restored.stdout
    assert read_access(tmp_path / "new.db") == ([], [])


@pytest.mark.parametrize(("table", "code", "removed"), [("person", 1, []), ("access_token", 0, ["ana", "cy"])])
def test_restore_over_a_damaged_database(db, backup, table, code, removed):
    with closing(apsw.Connection(str(db))) as tx:
        tx.execute(f"DROP TABLE {table}")

    restored = run_command(db, "restore", backup)

    assert restored.returncode == code
    assert ("cannot tell which people were removed" in restored.stdout + restored.stderr) == bool(code)
    assert read_access(db) == (removed, [])


def test_server_without_open_grants_is_still_shared(db, owner):
    issue_token(db, "ana")
    owner.remove_person("ana@acme.example")

    owner.rename_project("here", "renamed")

    assert owner.store("The old name is an alias", project="here").project == "renamed"
