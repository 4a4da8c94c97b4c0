"""Adding a team's people, changing their roles and removing them."""

import json
import shlex

import httpx2
import pytest
from tests.cli.teams import Team, Teammate
from tests.sign_in.people_tokens import PUBLIC_URL, issue_token
from tests.sync.hub.sites import Site

import cortex
from cortex import requests as r
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, Unauthenticated
from nodes import run_server

SHOP = "acme/shop"
CLAIM = "The payment tests need a running Redis"
PASSPHRASE = "a long passphrase"


class Office:
    """A server whose project SHOP is reviewed, and its maintainer Ana."""

    def __init__(self, folder):
        self.team = Team(folder)
        self.server = Site(folder / "server").serve()
        self.ana = self.join(self.server.call(r.AddPerson(person="ana", role="maintainer")).to_dict())
        self.ana.run("project", "set", SHOP, "--admit", "reviewed", "--yes")

    def join(self, added):
        mate = self.team.join(added["name"], follow=False, CORTEX_AGENT=added["name"])
        mate.run("connect", self.server.url, "--key", added["secret"], "--yes")
        return mate

    def add(self, name, *options):
        return self.join(self.ana.ask("people", "add", name, *options))

    def on_server(self, **variables):
        home = self.server.folder
        return Teammate(home, home, {"CORTEX_HOME": str(home), "CORTEX_DB": str(self.server.db), **variables})

    def lock_admin_key(self):
        self.on_server(CORTEX_ADMIN_PASSPHRASE=PASSPHRASE).run("admin", "lock")

    def list_waiting(self):
        return [item["facts"][0]["fact"]["id"] for item in self.ana.ask("review", "--kind", "unconfirmed")["items"]]

    def list_roles(self):
        return {holder["name"]: holder["role"] for holder in self.ana.ask("people", "list")["key_holders"]}


@pytest.fixture
def office(tmp_path):
    office = Office(tmp_path)
    yield office
    office.server.close()


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path / "server", serve_public_url=PUBLIC_URL).serve()
    yield site
    site.close()


def find_command(output):
    (line,) = (line for line in output.splitlines() if line.startswith("cortex connect "))
    return shlex.split(line)[1:]


def read_scope(site, secret):
    return httpx2.get(f"{site.url}/v1/key", headers={"authorization": f"Bearer {secret}"}).json().get("scope")


def test_printed_command_connects_and_the_votes_count(office):
    ben, cy = (office.team.join(name, follow=False, CORTEX_AGENT=name) for name in ("ben", "cy"))
    for mate in (ben, cy):
        mate.run(*find_command(office.ana.run("people", "add", mate.home.name)), "--yes")
    fact = ben.store(CLAIM)
    ben.run("vote", fact, "+1")
    cy.run("vote", fact, "+1")

    assert "These votes have admitted the proposal" in office.ana.run("vote", fact, "+1")
    assert "ben  contributor  vouched for  all projects" in office.ana.run("people", "list")


def test_url_of_a_running_server_is_found_and_its_limit_is_named(tmp_path):
    with run_server(tmp_path) as node:
        output = Teammate(tmp_path / "node", tmp_path / "node").run("people", "add", "ben")

    assert find_command(output)[1] == node.url
    assert "works only on this machine" in output
    assert "guess" not in output


@pytest.mark.parametrize(
    ("variables", "options", "url", "warnings"),
    [
        ({"CORTEX_SERVE_HOST": "0.0.0.0", "CORTEX_SERVE_PORT": "8000"}, (), "http://127.0.0.1:8000", 2),
        ({"CORTEX_SERVE_NAMES": "memory.example", "CORTEX_SERVE_PORT": "8000"}, (), "http://memory.example:8000", 1),
        ({"CORTEX_SERVE_PUBLIC_URL": PUBLIC_URL}, (), PUBLIC_URL, 0),
        ({"CORTEX_SERVE_PUBLIC_URL": PUBLIC_URL}, ("--server-url", "https://b.example/"), "https://b.example", 0),
    ],
)
def test_url_without_a_running_server(tmp_path, variables, options, url, warnings):
    output = Teammate(tmp_path, tmp_path, variables).run("people", "add", "ben", *options)

    assert find_command(output)[1] == url
    assert output.count("warning:") == warnings


def test_public_url_is_preferred_to_the_connection(site, tmp_path):
    with cortex.open(site.url, key=site.make_key(scopes=["admin"]), home=tmp_path / "ana") as ana:
        assert ana.add_person("ben").url == PUBLIC_URL


def test_locked_admin_key_leaves_a_working_key_and_names_the_missing_step(office):
    office.lock_admin_key()

    output = office.ana.run("people", "add", "ben", code=1)

    assert read_scope(office.server, find_command(output)[-1]) == "write"
    assert "not done: ben is not vouched for" in output
    advice = shlex.split(output.split("`")[-2])[1:]
    office.on_server(CORTEX_ADMIN_PASSPHRASE=PASSPHRASE).run(*advice)
    assert "ben  contributor  vouched for" in office.ana.run("people", "list", "ben")


def test_existing_name_makes_no_second_person(site):
    site.call(r.AddPerson(person="ben"))
    issue_token(site.db, "cy")

    for name in ("ben", "Ben", "cy@acme.example"):
        with pytest.raises(Conflict):
            site.call(r.AddPerson(person=name))
    with pytest.raises(Invalid, match="reserved"):
        site.call(r.AddPerson(person="first"))

    assert [key.name for key in site.call(r.ListKeys()).keys] == ["ben"]


def test_replaced_key_keeps_the_person_and_their_level(site):
    site.call(r.AddPerson(person="ben"))
    record = site.call(r.TrustAgent(name="person:ben", level="trusted")).agent
    site.call(r.RevokeKey(id="ben"))

    added = site.call(r.AddPerson(person="ben"))

    assert "had an API key before" in added.notes[0]
    assert [(agent.name, agent.level) for agent in site.call(r.ListAgents()).agents] == [(record, "trusted")]


def test_role_changes_without_connecting_again(office):
    ben = office.add("ben", "--role", "reader")
    ben.run("store", CLAIM, code=1)

    office.ana.run("people", "set", "ben", "--role", "contributor")
    fact = ben.store(CLAIM)
    ben.run("vote", fact, "+1")
    assert office.list_waiting() == [fact]

    office.ana.run("people", "set", "ben", "--role", "maintainer")
    ben.run("vote", fact, "+1", "--reason", "They fail without it")
    assert len(ben.ask("votes", fact)["votes"]) == 1
    ben.run("review", "--kind", "unconfirmed", "--decide", "accept", "--yes")
    assert office.list_waiting() == []
    assert "with the scope admin" in ben.run("status")

    ben.run("people", "set", "ana", "--role", "contributor")
    office.ana.run("people", "list", code=1)
    assert "with the scope admin" not in office.ana.run("status")


def test_lower_role_reaches_the_grants_of_the_key(site):
    site.call(r.AddPerson(person="ben", role="maintainer"))
    token = issue_token(site.db, "ben", "admin", parent_key=site.call(r.ListKeys()).keys[0].id)
    assert read_scope(site, token.secret) == "admin"

    site.call(r.SetRole(person="ben", role="reader"))

    assert read_scope(site, token.secret) == "read"
    assert [grant.scope for grant in site.call(r.ListPeople()).key_grants] == ["read"]


def test_role_cannot_be_set_for_a_sign_in_or_by_one(site, tmp_path):
    site.call(r.AddPerson(person="ben"))
    token = issue_token(site.db, "cy", "admin")

    with pytest.raises(Conflict, match="access rules"):
        site.call(r.SetRole(person="cy@acme.example", role="reader"))
    with cortex.open(site.url, key=token.secret, home=tmp_path / "cy") as cy:
        with pytest.raises(Forbidden, match="not available with a sign-in"):
            cy.set_role("ben", role="maintainer")
        with pytest.raises(Forbidden, match="not available with a sign-in"):
            cy.add_person("dee")


def test_checker_cannot_become_a_maintainer(site):
    site.make_key(name="ci")
    site.call(r.SetProject(project=SHOP, admit="reviewed", checker="ci", yes=True))

    with pytest.raises(Conflict, match="admit its own facts"):
        site.call(r.SetRole(person="ci", role="maintainer"))


def test_restore_keeps_a_demotion_and_a_removal(office, tmp_path):
    office.add("ben", "--role", "maintainer")
    cy = office.add("cy")
    fact = office.add("dee").store(CLAIM)
    cy.run("vote", fact, "+1")
    backup = office.server.back_up(tmp_path / "backup.db")
    office.ana.run("people", "set", "ben", "--role", "reader")
    office.ana.run("people", "remove", "cy", "--completely")

    office.server.restore(backup)

    assert office.list_roles() == {"ana": "maintainer", "ben": "reader", "dee": "contributor"}
    assert office.server.call(r.ReadVotes(id=fact)).sigma == 0


def test_votes_of_a_removed_person_do_not_admit_a_proposal(office):
    ben = office.add("ben")
    cy = office.add("cy")
    fact = ben.store(CLAIM)
    ben.store("Orders ship on Monday")
    ben.run("vote", fact, "+1")
    cy.run("vote", fact, "+1")
    (agent,) = (vote["agent"] for vote in cy.ask("votes", fact)["votes"] if "@cy@" in vote["agent"])
    office.ana.run("agent", "trust", agent, "trusted")

    departure = office.ana.ask("people", "remove", "cy", "--completely")["departure"]
    office.ana.run("vote", fact, "+1")

    assert departure["proposals"] == [{"id": fact, "project": SHOP, "vote": 1, "is_admitted": False}]
    assert fact in office.list_waiting()
    assert "not valid" in cy.run("store", "Refunds take a week", code=1)
    assert office.list_roles() == {"ana": "maintainer", "ben": "contributor"}
    office.ana.run("vote-ledger", "verify")


def test_removal_reports_the_proposal_that_only_their_vote_held_back(office):
    ben, cy, dee = map(office.add, ("ben", "cy", "dee"))
    fact = ben.store(CLAIM)
    dee.run("vote", fact, "-1")
    for mate in (ben, cy, office.ana):
        mate.run("vote", fact, "+1")
    assert office.list_waiting() == [fact]

    assert "is now admitted by the remaining votes" in office.ana.run("people", "remove", "dee", "--completely")


def test_removal_with_a_locked_admin_key_ends_access_and_can_be_finished(office):
    secret = office.server.make_key(name="bot", agent="robot")
    office.ana.run("agent", "trust", "person:bot", "standard")
    fact = office.add("ben").store(CLAIM)
    with cortex.open(office.server.url, key=secret, agent="robot", home=office.team.folder / "bot") as bot:
        assert bot.vote(fact, 1).weight > 0
    office.lock_admin_key()

    assert "not done: their votes still count" in office.ana.run("people", "remove", "bot", "--completely", code=1)
    assert read_scope(office.server, secret) is None

    finished = office.on_server(CORTEX_ADMIN_PASSPHRASE=PASSPHRASE).run("people", "remove", "bot", "--completely")
    assert "affects 1 open proposal" in finished
    assert office.server.call(r.ReadVotes(id=fact)).sigma == 0


def test_removed_person_can_return(office):
    cy = office.add("cy")
    fact = office.add("ben").store(CLAIM)
    cy.run("vote", fact, "+1")
    office.ana.run("people", "remove", "cy", "--completely")

    cy.run(*find_command(office.ana.run("people", "add", "cy")), "--yes")

    assert cy.ask("vote", fact, "+1")["weight"] > 0
    assert len(cy.ask("votes", fact)["votes"]) == 1


def test_removal_ends_duties_and_keeps_the_other_rules(site):
    for name in ("ci", "docs"):
        site.make_key(name=name)
    site.call(r.SetProject(project="acme/*", admit="reviewed", checker="ci", publishers=["docs"], yes=True))
    site.call(r.SetProject(project=SHOP, admit="reviewed", publishers=["ci", "docs"], yes=True))

    site.call(r.RemovePerson(person="ci", completely=True))
    site.make_key(name="ci")

    duties = {holder.name: (holder.checks, holder.publishes) for holder in site.call(r.ListPeople()).key_holders}
    assert duties == {"ci": ([], []), "docs": ([], ["acme/*", SHOP])}


def test_removal_names_a_shared_agent_name_instead_of_lowering_it(site, tmp_path):
    secret = site.call(r.AddPerson(person="ben")).secret
    site.call(r.AddAgent(name="codex@laptop", trust="standard"))
    with cortex.open(site.url, key=secret, agent="codex@laptop", project=SHOP, home=tmp_path / "ben") as ben:
        ben.store(CLAIM)

    (note,) = site.call(r.RemovePerson(person="ben", completely=True)).departure.notes

    assert "cortex agent trust codex@laptop untrusted" in note


def test_removal_fails_while_an_unvouched_agent_keeps_earned_weight(office):
    secret = office.server.make_key(name="bot", agent="robot")
    ben = office.add("ben")
    with cortex.open(office.server.url, key=secret, agent="robot", home=office.team.folder / "bot") as bot:
        for number in range(6):
            fact = office.ana.store(f"Shelf {number} holds {number + 10} parcels")
            bot.vote(fact, 1)
            office.ana.run("resolve", fact, "true")
        assert bot.vote(ben.store(CLAIM), 1).weight > 0

    assert "cortex agent revoke robot" in office.ana.run("people", "remove", "bot", "--completely", code=1)

    office.ana.run("agent", "revoke", "robot")
    office.ana.run("people", "remove", "bot", "--completely")


def test_complete_removal_covers_sign_ins_and_keys_but_the_plain_one_does_not(site, tmp_path):
    name = "cy@acme.example"
    token = issue_token(site.db, "cy")
    site.call(r.TrustAgent(name=f"person:{name}", level="standard"))
    secret = site.make_key(name=name)
    with cortex.open(site.url, key=token.secret, project=SHOP, home=tmp_path / "cy") as cy:
        fact = cy.store(CLAIM).id
        cy.vote(fact, 1)
        site.call(r.RemovePerson(person=name))
        with pytest.raises(Unauthenticated):
            cy.search("Redis")
    assert read_scope(site, secret) == "write"
    assert site.call(r.ReadVotes(id=fact)).sigma > 0

    removed = site.call(r.RemovePerson(person=name, completely=True))

    assert read_scope(site, secret) is None
    assert site.call(r.ReadVotes(id=fact)).sigma == 0
    assert "briefings now set apart 1 fact" in json.dumps(removed.departure.notes)


def test_plain_removal_leaves_the_holder_of_an_api_key_alone(site):
    secret = site.call(r.AddPerson(person="ben")).secret

    with pytest.raises(NotFound, match="--completely"):
        site.call(r.RemovePerson(person="ben"))

    assert read_scope(site, secret) == "write"
