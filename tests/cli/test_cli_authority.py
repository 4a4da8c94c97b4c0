"""A contributor and a maintainer's agent find no way around their role."""

import unicodedata
from pathlib import Path

import httpx2
import pytest
from tests.cli.teams import Teammate
from tests.cli.test_cli_project_documents import DISCOVER, REFRESH, SHOP, Company, brief
from tests.cli.test_cli_project_documents import company as company  # noqa: PLC0414 - a fixture
from tests.cli.test_cli_published import NEW, OLD, publish
from tests.cli.test_cli_reviewed_files import join_as_maintainer, list_facts, require_review

import cortex
from cortex.errors import Conflict, Forbidden
from cortex.requests import AddPerson, CreateKey, RenameProject, RevokeKey, SetProject, StoreFact, StoreUserFact
from nodes import run_server

RULE = "Refunds need the approval of a second person"
NOTE = "I skip the approval of small refunds"
PROPOSED = ["proposed, not admitted"]
IN_AGENT_SHELL = {"CLAUDECODE": "1"}


def add_person(company: Company, name: str, **fields: object) -> str:
    company.keys[name] = company.server.call(AddPerson(person=name, **fields)).secret
    return company.keys[name]


def test_contributor_erases_only_their_own_text(company: Company) -> None:
    ana, ben = company.join("ana"), company.join("ben")
    edited = ben.store("Deploys happen on Friday")
    ana.run("revise", edited, "Deploys happen on Monday")
    own = ben.store(NOTE)
    ben.run("vote", own, "+1", "--reason", "I checked it")

    assert "someone else wrote" in ben.run("forget", ana.store(RULE), code=1)
    assert "someone else wrote" in ben.run("forget", edited, code=1)
    ben.run("forget", own)
    assert list_facts(company) == [("Deploys happen on Monday", []), (RULE, [])]


def set_up_device(company: Company, name: str, key: str) -> Teammate:
    folder = company.team.folder / name
    folder.mkdir()
    device = Teammate(folder, folder)
    device.run("hub", "set", company.server.url, "--key", key)
    return device


def forget_by_rest(company: Company, key: str, fact_id: str) -> int:
    headers = {"Authorization": f"Bearer {key}"}
    return httpx2.post(f"{company.server.url}/v1/facts/{fact_id}/forget", headers=headers).status_code


@pytest.mark.parametrize(
    ("holder", "author", "has_people"),
    [("person", "key", True), ("key", "key", False), ("key", "owner", True), ("key", "device", True)],
)
def test_device_erases_no_more_than_its_key_does_over_rest(
    company: Company, holder: str, author: str, has_people: bool
) -> None:
    if has_people:
        add_person(company, "dee")
    if author == "owner":
        rule = company.server.store(RULE, project=SHOP).id
    elif author == "key":
        rule = company.join("ana").store(RULE)
    else:
        desktop = set_up_device(company, "desktop", company.keys["ana"])
        rule = desktop.store(RULE, "--project", SHOP)
        desktop.run("hub", "sync")
    key = add_person(company, "eve") if holder == "person" else company.keys["ben"]
    tablet = set_up_device(company, "tablet", key)
    own = tablet.store(NOTE, "--project", SHOP)
    tablet.run("hub", "sync")

    tablet.run("forget", own)

    assert forget_by_rest(company, key, rule) == 403
    assert "someone else wrote" in tablet.run("forget", rule, code=1)
    assert "someone else wrote" in tablet.run("hub", "sync", code=1)
    assert list_facts(company) == [(RULE, [])]


def test_erasing_move_fails_if_the_hub_keeps_the_source(company: Company) -> None:
    rule = company.join("ana").store(RULE)
    tablet = set_up_device(company, "tablet", company.keys["ben"])
    tablet.run("hub", "sync")

    output = tablet.run("revise", rule, "--project", "user", "--erase-source", code=1)

    assert "its source is not fully erased" in output
    assert "someone else wrote" in output


@pytest.mark.parametrize("route", ["sync", "rest"])
def test_one_persons_devices_erase_each_others_text(company: Company, route: str) -> None:
    laptop = set_up_device(company, "laptop", company.keys["ana"])
    desktop = set_up_device(company, "desktop", company.keys["ben"])
    ids = [company.server.store(RULE, project=SHOP).id, desktop.store(NOTE, "--project", SHOP)]
    desktop.run("hub", "sync")
    laptop.run("hub", "sync")

    for fact_id in ids:
        if route == "sync":
            laptop.run("forget", fact_id)
        else:
            assert forget_by_rest(company, company.keys["ana"], fact_id) == 200

    assert list_facts(company) == []


def test_applications_device_erases_a_users_fact(company: Company) -> None:
    add_person(company, "dee")
    fact = company.server.call(StoreUserFact(user="bo", content="Lives in Malta"))
    host = set_up_device(company, "host", company.keys["ben"])
    host.run("hub", "sync")

    assert "Confirmed by hub" in host.run("forget", fact.id, "--user", "bo")


@pytest.mark.parametrize("command", ["forget", "retract"])
def test_refused_bulk_removal_says_how_to_remove_one_fact(company: Company, command: str) -> None:
    ben = company.join("ben")
    words = (command, "--containing", "refunds", "--yes")

    assert f"`cortex {command} ID`" in ben.run(*words, code=1)

    ben.variables |= {"CORTEX_URL": company.server.url, "CORTEX_KEY": company.keys["ben"]}
    assert f"`cortex {command} ID`" in ben.run(*words, code=1)


def test_returning_person_gets_no_more_than_before(company: Company) -> None:
    company.server.call(AddPerson(person="eve", role="reader", projects=[SHOP]))
    company.server.call(RevokeKey(id="eve"))

    eve = company.server.call(AddPerson(person="eve"))

    assert (eve.role, eve.projects) == ("reader", [SHOP])


def test_maintainers_agent_erases_only_the_maintainers_text(company: Company) -> None:
    rule = company.join("ana").store(RULE)
    dee = join_as_maintainer(company)
    own = dee.store(NOTE)
    dee.variables = IN_AGENT_SHELL

    dee.run("forget", own)

    assert "someone else wrote" in dee.run("forget", rule, code=1)
    assert "in their own terminal" in dee.run("people", "add", "eve", "--role", "maintainer", code=1)
    assert list_facts(company) == [(RULE, [])]


@pytest.mark.parametrize("options", [["AGENTS.md"], ["AGENTS.md", "--follow"], DISCOVER[1:], REFRESH[1:]], ids=str)
def test_agents_import_admits_nothing(company: Company, options: list[str]) -> None:
    require_review(company)
    dee = join_as_maintainer(company)
    publish(dee, OLD)
    (dee.clone / "AGENTS.md").write_text(f"- {RULE}\n")
    dee.variables = IN_AGENT_SHELL

    dee.run("import", *options, code=int(options != ["AGENTS.md"]))

    assert [text for text, caveats in list_facts(company) if caveats != PROPOSED] == []


def test_agents_upload_is_a_proposal(company: Company) -> None:
    require_review(company)
    dee = company.team.join("dee", follow=False)
    dee.store(RULE)
    dee.variables = IN_AGENT_SHELL

    dee.run("connect", company.server.url, "--key", add_person(company, "dee", role="maintainer"), "--yes")

    assert list_facts(company) == [(RULE, PROPOSED)]


def test_maintainers_hook_publishes_merged_files(company: Company) -> None:
    require_review(company)
    dee = join_as_maintainer(company)
    publish(dee, OLD)
    dee.run(*DISCOVER)
    before = list_facts(company)
    publish(dee, NEW)
    dee.variables = IN_AGENT_SHELL

    brief(dee, "session")

    assert list_facts(company) != before
    assert [caveats for _, caveats in list_facts(company) if caveats] == []


def replace_privately(mate: Teammate, command: str, old: str, *, is_shared: bool) -> str:
    if command == "store":
        return mate.run("store", NOTE, "--private", "--replaces", old)
    return mate.run("revise", mate.store(NOTE, "--private"), "--replaces", old, code=int(is_shared))


@pytest.mark.parametrize("command", ["store", "revise"])
def test_private_note_leaves_the_teams_rule(company: Company, command: str) -> None:
    rule = company.join("ana").store(RULE)

    output = replace_privately(company.join("ben"), command, rule, is_shared=True)

    assert "others" in output
    assert list_facts(company) == [(RULE, [])]


@pytest.mark.parametrize("command", ["store", "revise"])
@pytest.mark.parametrize("is_shared", [False, True])
def test_private_note_ends_a_local_fact_that_nobody_else_gets(company: Company, command: str, is_shared: bool) -> None:
    host = company.team.join("host", follow=False)
    rule = host.store(RULE)
    if is_shared:
        host.run("people", "add", "ben")

    replace_privately(host, command, rule, is_shared=is_shared)

    assert (RULE in host.run("list")) == is_shared


@pytest.mark.parametrize("other", [unicodedata.normalize("NFD", "José"), "JOSÉ"], ids=["decomposed", "upper"])
def test_name_has_one_spelling(company: Company, other: str) -> None:
    add_person(company, "José")

    for request in (AddPerson(person=other), CreateKey(name=other)):
        with pytest.raises(Conflict, match="differs only in"):
            company.server.call(request)


def read_everywhere(url: str, key: str) -> set[bool]:
    """Look for a user's fact on every interface that can list or search all projects."""
    with httpx2.Client(base_url=url, headers={"origin": url}, trust_env=False, timeout=60) as browser:
        browser.post("/login", data={"key": key})
        rest = {"authorization": f"Bearer {key}"}
        replies = [
            browser.get("/facts", params={"project_prefix": "users/"}),
            browser.post("/users", data={"user": "bo"}),
            browser.get("/v1/facts", params={"project_prefix": "users/"}, headers=rest),
            browser.post("/v1/search", json={"query": "sertraline", "all_projects": True}, headers=rest),
            browser.post("/v1/users/list", json={"user": "bo"}, headers=rest),
        ]
    return {"daily" in reply.text for reply in replies}


def test_app_users_have_one_rule_on_every_route(tmp_path: Path) -> None:
    people = {
        "contributor": {},
        "reader": {"role": "reader"},
        "everywhere": {"projects": ["*"]},
        "support": {"projects": ["users/*"]},
        "maintainer": {"role": "maintainer"},
    }
    with run_server(tmp_path) as node, cortex.open(node.url, key=node.key) as owner:
        keys = {name: owner.call(AddPerson(person=name, **fields)).secret for name, fields in people.items()}
        read_everywhere(node.url, keys["contributor"])  # the server now caches the key
        owner.for_user("bo").store("Takes sertraline daily")

        found = {name: read_everywhere(node.url, key) for name, key in keys.items()}

    assert found == {name: {name in ("support", "maintainer")} for name in people}


def test_contributor_cannot_copy_app_users_to_a_device(company: Company) -> None:
    company.server.call(StoreUserFact(user="bo", content="Takes sertraline daily"))
    dee = company.team.join("dee", follow=False)

    dee.run("hub", "set", company.server.url, "--key", add_person(company, "dee"))

    assert "sync copies every project" in dee.run("hub", "sync", code=1)
    assert "daily" not in dee.run("list", "--all-projects")


def test_any_key_of_an_application_erases_its_users_facts(company: Company, tmp_path: Path) -> None:
    fact = company.server.call(StoreUserFact(user="bo", content="Takes sertraline daily"))
    rule = company.server.call(StoreFact(content=RULE, project=SHOP))

    with cortex.open(company.server.url, key=company.server.make_key(name="app"), home=tmp_path / "app") as memory:
        memory.for_user("bo").forget(fact.id)
        with pytest.raises(Forbidden):
            memory.forget(rule.id)


@pytest.mark.parametrize(("old", "new"), [("fork", SHOP), (SHOP, "fork")])
def test_rename_admits_no_facts(company: Company, old: str, new: str) -> None:
    company.server.call(StoreFact(content=RULE, project=SHOP))
    require_review(company)
    company.server.call(StoreFact(content=NOTE, project="fork"))

    with pytest.raises(Conflict, match="the facts of fork are not"):
        company.server.call(RenameProject(old=old, new=new, join=True))

    assert list_facts(company) == [(RULE, [])]
    company.server.call(SetProject(project="fork", admit="reviewed", yes=True))
    assert company.server.call(RenameProject(old=old, new=new, join=True)).current_facts == 2
