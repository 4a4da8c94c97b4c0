"""Each request goes to the server that its project is bound to, and to no other."""

import asyncio
import csv
from contextlib import closing

import pytest
from tests.client.connected import DIARY, PAY, SHOP, laptop

import cortex
from cortex import settings
from cortex.app import open_app
from cortex.client.client import Client
from cortex.client.opening import open_routed_app
from cortex.errors import Forbidden, Internal, Invalid
from cortex.memory.ops.facts.write import NewFact, StoreFact, StoreFacts
from cortex.settings.connections import bind_settings, locate_connections

__all__ = ["laptop"]

TEAM = "Team parcels ship on Monday"
OTHER_TEAM = "Bank parcels need a signature"
PERSONAL = "Gift parcels hide in the attic"
PRIVATE = "Test parcels use my own account"


@pytest.fixture
def ids(laptop):
    return {
        TEAM: laptop.ask(SHOP, "store", TEAM)["id"],
        OTHER_TEAM: laptop.ask(PAY, "store", OTHER_TEAM)["id"],
        PERSONAL: laptop.ask(DIARY, "store", PERSONAL)["id"],
        PRIVATE: laptop.ask(SHOP, "store", PRIVATE, "--private")["id"],
    }


def search(laptop, folder, *options):
    return sorted(hit["fact"]["content"] for hit in laptop.ask(folder, "search", "parcels", *options)["hits"])


@pytest.mark.usefixtures("ids")
def test_each_project_has_its_own_destination(laptop):
    laptop.ask(SHOP, "store", "I label parcels by hand", "--project", "user")
    assert laptop.acme.texts() == [TEAM]
    assert laptop.bank.texts() == [OTHER_TEAM]
    assert search(laptop, SHOP) == ["I label parcels by hand", TEAM, PRIVATE]
    assert search(laptop, DIARY) == [PERSONAL, "I label parcels by hand"]
    assert search(laptop, SHOP, "--project", DIARY) == search(laptop, DIARY)
    assert search(laptop, f"{DIARY}/secrets", "--project", "Acme/Shop") == search(laptop, SHOP)
    assert search(laptop, SHOP, "--project", PAY) == search(laptop, PAY)
    for word in ("diary", "secrets", PAY, "by hand"):
        assert word not in laptop.read_sent(laptop.acme)
    assert "acme" not in laptop.read_sent(laptop.bank)


def test_revision_from_another_folder_reaches_no_wrong_server(laptop, ids):
    assert laptop.ask(SHOP, "revise", ids[PERSONAL][-8:], "Gifts are in the cellar")["project"] == DIARY
    code, output = laptop.run(SHOP, "revise", ids[OTHER_TEAM], "The vault is in the cellar")
    assert code != 0
    assert "that project's folder" in output
    assert "cellar" not in laptop.read_sent(laptop.acme)
    laptop.ask(SHOP, "revise", ids[TEAM], "Team parcels ship on Friday")
    laptop.ask(PAY, "private", "share", ids[PRIVATE])
    assert laptop.acme.texts() == ["Team parcels ship on Friday", PRIVATE]
    assert laptop.bank.texts() == [OTHER_TEAM]


def test_few_digits_that_match_in_two_memories_are_refused(laptop, ids):
    laptop.ask(DIARY, "forget", ids[PRIVATE], "--yes")
    code, output = laptop.run(SHOP, "retract", ids[PERSONAL][:4])
    assert code != 0
    assert "ambiguous" in output


def test_request_for_two_destinations_is_refused(laptop, ids):
    for fact_id, project in ((ids[TEAM], DIARY), (ids[PERSONAL], SHOP)):
        code, output = laptop.run(SHOP, "move", fact_id, project)
        assert code != 0
        assert "two memories" in output
    assert "cannot rename" in laptop.run(DIARY, "project", "rename", DIARY, "acme/diary")[1]
    laptop.enter(SHOP)
    with cortex.open() as memory, pytest.raises(Invalid, match="two memories"):
        memory.call(StoreFacts(facts=[NewFact(content="One"), NewFact(content="Two", project=DIARY)]))
    assert "diary" not in laptop.read_sent(laptop.acme)
    assert laptop.ask(SHOP, "move", ids[TEAM], "acme/depot")["project"] == "acme/depot"


@pytest.mark.usefixtures("ids")
def test_all_projects_cover_this_machine_and_the_current_server(laptop):
    before = laptop.read_sent(laptop.bank)
    for command in (["search", "parcels"], ["recall", "parcels"], ["list"], ["export"]):
        for folder, expected in ((SHOP, [TEAM, PERSONAL, PRIVATE]), (DIARY, [PERSONAL, PRIVATE])):
            code, output = laptop.run(folder, *command, "--all-projects")
            assert code == 0, output
            assert [text for text in (TEAM, OTHER_TEAM, PERSONAL, PRIVATE, "Outdated") if text in output] == expected
    assert {project["name"]: project["facts"] for project in laptop.ask(SHOP, "projects")["projects"]} == {
        SHOP: 2,
        DIARY: 1,
    }
    assert laptop.ask(SHOP, "audit", "--all-projects")["facts"] == 3
    assert search(laptop, SHOP, "--project-prefix", "ana/") == [PERSONAL]
    assert laptop.read_sent(laptop.bank) == before
    assert "ana/diary" not in laptop.read_sent(laptop.acme)


def test_all_projects_name_the_servers_that_were_left_out(laptop):
    commands = ("search parcels", "recall", "list", "export", "audit", "review", "episode list", "pattern list")
    for command in ("projects", *(f"{command} --all-projects" for command in commands)):
        code, output = laptop.run(SHOP, *command.split())
        assert code == 0, output
        assert laptop.bank.url in output, command
        assert laptop.acme.url not in output.replace(f"target: {laptop.acme.url}", ""), command


@pytest.mark.usefixtures("ids")
def test_pages_and_exports_join_all_sources(laptop, tmp_path):
    page = laptop.ask(SHOP, "list", "--all-projects", "--limit", 1)
    facts = page["facts"]
    while page["next"]:
        page = laptop.ask(SHOP, "list", "--all-projects", "--limit", 1, f"--cursor={page['next']}")
        facts += page["facts"]
    assert [fact["content"] for fact in facts] == [PRIVATE, PERSONAL, TEAM]
    laptop.ask(SHOP, "export", "--all-projects", "--output", tmp_path / "all.csv")
    with (tmp_path / "all.csv").open(encoding="utf-8-sig") as file:
        assert [row["content"] for row in csv.DictReader(file)] == [PERSONAL, TEAM, PRIVATE]
    laptop.ask(SHOP, "export", "--all-projects", "--format", "markdown", "--output", tmp_path / "pages")
    assert len(list((tmp_path / "pages").iterdir())) == 3


@pytest.mark.usefixtures("ids")
@pytest.mark.parametrize(("command", "exit_code"), [("retract", 0), ("forget", 1)])
def test_bulk_removal_covers_this_machine_and_the_current_server(laptop, command, exit_code):
    code, output = laptop.run(SHOP, command, "--containing", "parcels ", "--all-projects", "--yes")
    assert code == exit_code
    assert laptop.bank.url in output
    assert search(laptop, SHOP, "--all-projects") == []
    assert laptop.bank.texts() == [OTHER_TEAM]


@pytest.mark.usefixtures("ids")
def test_program_that_opens_a_path_or_url_ignores_connections(laptop):
    path = settings.load().db
    with cortex.open(path) as memory:
        assert memory.search("outdated")
    with cortex.open(laptop.bank.url, key=laptop.bank.make_key(name="program")) as memory:
        assert memory.store("From a program").content in laptop.bank.texts()
    with cortex.open() as memory:
        assert memory.search("Monday")
        assert memory.for_user("ana", prefix="acme").add("A chat message")
    assert laptop.acme.texts() == [TEAM]
    assert search(laptop, SHOP, "--db", path) == ["Outdated copy about parcels", PRIVATE]


def test_connected_client_refuses_to_send_another_project(laptop):
    async def store():
        async with Client(bind_settings(settings.load(), SHOP)) as client:
            await client.call(StoreFact(content=PERSONAL, project=DIARY))

    with pytest.raises(Forbidden, match="nothing was sent"):
        asyncio.run(store())
    assert laptop.read_sent(laptop.acme) == ""


def test_damaged_connections_are_not_taken_for_none(laptop):
    locate_connections(settings.load()).write_text("[{")
    code, output = laptop.run(SHOP, "store", TEAM)
    assert code != 0
    assert "is damaged" in output


def test_removal_in_an_unconnected_project_of_a_server_fails(laptop):
    laptop.bank.store("Loans need a signature", project="bank/loans")
    code, output = laptop.run(PAY, "forget", "--containing", "signature", "--project", "bank/loans", "--yes")
    assert code != 0, output
    assert "neither on this machine nor connected" in output
    laptop.ask(DIARY, "store", PERSONAL)
    assert laptop.ask(PAY, "forget", "--containing", "attic", "--project", DIARY, "--yes")["facts"] == 1


def test_personal_fact_leaves_the_one_on_the_server(laptop):
    shared = laptop.ask(SHOP, "store", TEAM)["id"]
    laptop.ask(SHOP, "store", "I ship parcels whenever", "--project", "user", "--replaces", shared)
    assert sorted(search(laptop, SHOP)) == ["I ship parcels whenever", TEAM]
    assert "whenever" not in laptop.read_sent(laptop.acme)


def test_import_does_not_name_an_unconnected_repository(laptop):
    (laptop.home / DIARY / "plan.md").write_text(f"{TEAM}\n")
    for options in ([], ["--follow"]):
        code, output = laptop.run(DIARY, "import", "plan.md", "--project", SHOP, *options)
        assert code != 0
        assert "--name" in output
    assert laptop.ask(DIARY, "import", "plan.md", "--project", SHOP, "--name", "plan.md")["stored"] == 1
    assert "diary" not in laptop.read_sent(laptop.acme)


def test_a_context_without_routing_refuses_to_store(laptop):
    laptop.enter(SHOP)

    with closing(open_app(settings.load(), face="cli")) as app, pytest.raises(Internal, match="without routing"):
        asyncio.run(app.call(StoreFact(content=TEAM)))

    assert laptop.acme.texts() == []
    assert TEAM not in laptop.run(SHOP, "list", "--db", settings.load().db)[1]


def test_an_app_reopened_after_a_fork_still_routes(laptop):
    laptop.enter(SHOP)

    with (
        closing(open_routed_app(settings.load(), face="cli")) as parent,
        closing(parent.reopen_after_fork(None)) as app,
    ):
        asyncio.run(app.call(StoreFact(content=TEAM)))

    assert laptop.acme.texts() == [TEAM]
