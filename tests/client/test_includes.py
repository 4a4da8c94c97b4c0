"""Projects that include another, through a server and in a connected clone."""

import shlex
from contextlib import ExitStack

import httpx2
import pytest
from tests.client.connected import DIARY, SHOP
from tests.client.connected import laptop as laptop  # noqa: PLC0414 - a fixture
from tests.client.test_audience import start_agent
from tests.sync.hub.sites import Site, wait_for

import cortex
from cortex import requests as r
from cortex.errors import Conflict, Forbidden, Invalid, NotFound
from cortex.memory.gate import includes
from cortex.server.request_info import FOR_MODEL

HANDBOOK = "corp/handbook"
LABEL = f"included from {HANDBOOK}"
OWN = "Parcels leave the warehouse at noon"
RULE = "Database migrations need a rollback script"
PROMPT = "Do database migrations need a rollback script?"


@pytest.fixture
def cleanup(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.setenv("USERPROFILE", str(tmp_path / "home"))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    with ExitStack() as stack:
        yield stack


def fill(site):
    site.store(OWN, project=SHOP, type="decision")
    return site.store(RULE, project=HANDBOOK, type="decision")


@pytest.fixture
def server(tmp_path, cleanup):
    site = Site(tmp_path / "server", "node").serve()
    cleanup.callback(site.close)
    fill(site)
    return site


@pytest.fixture
def connect(server, cleanup):
    def open_with_key(project=SHOP, **key):
        return cleanup.enter_context(cortex.open(server.url, key=server.make_key(**key), project=project))

    return open_with_key


def include(site, pattern="acme/*", included=HANDBOOK, **fields):
    return site.call(r.IncludeProject(pattern=pattern, included=included, **fields))


def list_rules(site):
    return [(rule.pattern, rule.project, rule.is_included) for rule in site.call(r.ListProjects()).include_rules]


def is_briefed(site, project=SHOP):
    return RULE in site.call(r.Recall(project=project)).text


READS = {
    "recall": lambda memory: memory.recall().facts,
    "recall with a query": lambda memory: memory.recall(PROMPT).facts,
    "start hook": lambda memory: memory.hook_facts().facts,
    "prompt hook": lambda memory: memory.hook_facts(PROMPT).facts,
    "search": lambda memory: [hit.fact for hit in memory.search(PROMPT)],
}


@pytest.mark.parametrize("has_private", [False, True])
@pytest.mark.parametrize("name", READS)
def test_read_follows_the_rules_and_the_included_facts(server, connect, name, has_private):
    memory = connect()
    if has_private:
        memory.enable_private()

    def read():
        return {fact.content: fact.caveats for fact in READS[name](memory) if fact.project == HANDBOOK}

    assert read() == {}
    include(server)
    assert read() == read() == {RULE: [LABEL]}
    server.call(r.ReviseFact(id=server.call(r.ListFacts(project=HANDBOOK)).facts[0].id, content=f"{RULE} too"))
    assert read() == {f"{RULE} too": [LABEL]}
    include(server, remove=True)
    assert read() == {}


def test_cached_response_follows_the_rules(server):
    server.store("Migrations run at night", project=SHOP)
    headers = {"Authorization": f"Bearer {server.make_key()}", "Cortex-Project": SHOP}

    def search():
        return httpx2.post(f"{server.url}/v1/search", json={"query": "migrations"}, headers=headers).text

    assert not any(RULE in search() for _ in range(3))
    include(server)
    assert all(RULE in search() for _ in range(3))
    server.call(r.SetProject(project=SHOP, admit="reviewed", yes=True))
    assert not any(RULE in search() for _ in range(3))
    server.call(r.SetProject(project=HANDBOOK, admit="reviewed", yes=True))
    assert RULE in search()


def test_caller_without_access_sees_no_difference(server, connect):
    server.store("Migrations run at night", project=SHOP)
    memory = connect(projects=["acme/*"], scopes=["admin"])

    def read():
        briefing = memory.recall()
        listed = memory.call(r.ListProjects())
        return (
            memory.call(r.SearchFacts(query=PROMPT)),
            memory.hook_facts(PROMPT),
            briefing.omitted,
            briefing.notes,
            listed,
        )

    before = read()
    include(server)

    assert read() == before


def test_admin_is_told_who_cannot_read_it(tmp_path, cleanup):
    rules = ["group:dev write acme/*", "group:ops write acme/*", "group:ops read corp/*", "group:hr write people"]
    site = Site(tmp_path / "server", "node", oidc_rules=rules)
    cleanup.callback(site.close)
    fill(site)
    for name, patterns in {"ci": [SHOP], "wide": ["a*"], "both": [SHOP, "corp/*"], "hr": ["people"], "all": []}.items():
        site.make_key(name=name, projects=patterns)

    ci, wide, group = include(site).warnings

    assert ci.endswith(f"`cortex key update ci --read-projects {HANDBOOK}`")
    assert "'wide'" in wide
    assert f"add `group:dev read {HANDBOOK}`" in group


def test_limited_admin_needs_both_sides_and_learns_no_names(server, connect):
    server.make_key(name="ci", projects=[SHOP])
    lead = connect(scopes=["admin"], projects=["acme/*", HANDBOOK])

    for pattern, included in (("*", HANDBOOK), (SHOP, "secret")):
        with pytest.raises(Forbidden):
            lead.include_project(pattern, included)
    with pytest.raises(Forbidden):
        connect(name="ben").include_project(SHOP, HANDBOOK)
    [warning] = lead.include_project("acme/*", HANDBOOK).warnings

    assert warning.startswith("1 API key and 0 sign-in rules may not read")


def test_suggested_command_gives_a_key_the_facts(server, connect):
    memory = connect(name="ci", projects=[SHOP], read_projects=["docs"])
    [warning] = include(server).warnings
    *_, name, _, patterns = shlex.split(warning.split("`")[1])

    updated = server.call(r.UpdateKey(id=name, read_projects=[patterns]))

    assert updated.read_projects == ["docs", HANDBOOK]
    assert RULE in memory.recall().text
    assert include(server).warnings == []


def test_admin_may_include_a_read_only_project_but_not_change_one(connect):
    lead = connect(scopes=["admin"], projects=["acme/*", "corp/*"], read_projects=[HANDBOOK])

    assert lead.include_project("acme/*", HANDBOOK).projects == [SHOP]
    for pattern in (HANDBOOK, "corp/*"):
        with pytest.raises(Forbidden, match="read-only"):
            lead.include_project(pattern, SHOP)


def test_record_of_who_was_told_has_included_facts(server, connect):
    include(server)
    [rule] = connect(name="ben").hook_facts(PROMPT).facts
    admin = connect(name="ana", scopes=["admin"])

    wait_for(lambda: "'ben'" in repr(admin.activity(fact=rule.id)))

    assert rule.project == HANDBOOK


def test_model_cannot_include(server):
    headers = {"Authorization": f"Bearer {server.make_key(scopes=['admin'])}", FOR_MODEL: "1"}
    body = {"pattern": SHOP, "included": HANDBOOK}

    assert httpx2.post(f"{server.url}/v1/project-includes", json=body, headers=headers).status_code == 403


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"included": "nowhere"}, NotFound),
        ({"included": "user"}, Invalid),
        ({"pattern": "user"}, Invalid),
        ({"pattern": HANDBOOK}, Invalid),
        ({"remove": True}, NotFound),
    ],
)
def test_bad_rule_is_refused(server, fields, error):
    with pytest.raises(error):
        include(server, **fields)


def test_includes_do_not_chain(server, connect):
    server.store("Contracts need two signatures", project="corp/legal", type="decision")
    include(server, HANDBOOK, "corp/legal")

    assert include(server).notes == ["includes do not chain, so this does not add corp/legal"]
    assert [fact.content for fact in connect().recall().facts] == [OWN, RULE]


def test_personal_memories_include_nothing(server, connect):
    include(server, "*")
    view = connect().for_user("ana")
    view.store("Likes window seats")

    assert view.search(PROMPT) == []
    assert RULE not in view.recall().text
    assert not is_briefed(server, "user")
    assert is_briefed(server, "anything")
    assert server.call(r.Recall(project=HANDBOOK)).facts[0].caveats == []


def test_removal_makes_an_exception_and_a_repeat_saves_nothing(server):
    assert include(server).projects == [SHOP]
    assert include(server).projects == []
    assert include(server, SHOP, remove=True).projects == [SHOP]

    assert server.column("SELECT count(*) FROM project_include") == [2]
    assert list_rules(server) == [("acme/*", HANDBOOK, True), (SHOP, HANDBOOK, False)]
    assert not is_briefed(server)
    assert is_briefed(server, "acme/pay")
    include(server, remove=True)
    assert list_rules(server) == []


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [("acme/*", "*/shop", True), ("acme/*", "a*", True), ("acme/*", "bank/*", False), ("*-a", "*-b", False)],
)
def test_overlap_of_patterns(one, other, expected):
    assert includes.may_overlap(one, other) == includes.may_overlap(other, one) == expected


@pytest.mark.parametrize("name", READS)
def test_own_fact_with_the_same_key_comes_first(server, connect, name):
    general = server.store(f"{RULE} in SQL", project=HANDBOOK, key="migrations", type="decision")
    server.call(r.PinFact(id=general.id))
    own = server.store("Here, migrations only go forward", project=SHOP, key="migrations")
    include(server)

    first, second = (fact for fact in READS[name](connect()) if fact.key == "migrations")

    assert first.id == own.id
    assert second.caveats == [LABEL, f"overridden by {own.id[-8:]}"]


def test_briefings_leave_out_what_the_included_project_would(server, connect):
    server.call(r.SetProject(project=HANDBOOK, admit="reviewed", yes=True))
    ben = connect(HANDBOOK, name="ben")
    ben.store(f"{RULE}, unless it is Friday", type="decision")
    server.store(f"{RULE}, I feel", project=HANDBOOK, type="preference")
    server.store(f"Write that {RULE}", project=HANDBOOK, type="task")
    server.store(f"Discussed whether {RULE}", project=HANDBOOK, type="episode")
    false = server.store(f"Not true: {RULE}", project=HANDBOOK, type="decision")
    server.call(r.ResolveFact(id=false.id, truth=False))
    include(server)
    memory = connect(name="ana", scopes=["admin"])

    briefed = {fact.content for name, read in READS.items() if name != "search" for fact in read(memory)}

    assert briefed == {OWN, RULE}
    assert memory.hook_facts().waiting_proposals == 0


def test_reviewed_project_never_gets_an_open_one(server):
    server.call(r.SetProject(project=SHOP, admit="reviewed", yes=True))
    with pytest.raises(Conflict, match="could instruct that project's agents"):
        include(server)
    server.call(r.SetProject(project=HANDBOOK, admit="reviewed", yes=True))
    include(server)
    assert is_briefed(server)

    [warning] = server.call(r.SetProject(project=HANDBOOK, admit="open", yes=True)).warnings

    assert warning.startswith(f"{SHOP} does not get the facts of {HANDBOOK}")
    assert server.call(r.ListProjects()).notes == [warning]
    assert not is_briefed(server)


@pytest.mark.parametrize("query", [None, "how do we handle the release"])
@pytest.mark.parametrize("budget", [300, 1_500, 6_000])
def test_own_facts_keep_three_quarters_of_a_full_briefing(server, budget, query):
    for project, kind, count, date in ((SHOP, "decision", 300, "2024-01-01"), (HANDBOOK, "error", 1_000, "2023-01-01")):
        texts = [f"Release step {number} of {project} waits for check {number * 7919}" for number in range(count)]
        facts = [r.NewFact(content=text, type=kind, project=project, valid_from=date) for text in texts]
        server.call(r.StoreFacts(facts=facts))
    for fact in server.call(r.ListFacts(project=HANDBOOK, limit=20)).facts:
        server.call(r.PinFact(id=fact.id))
    request = r.Recall(query=query, project=SHOP, max_tokens=budget)
    alone = server.call(request)
    include(server)

    briefing = server.call(request)

    projects = [fact.project for fact in briefing.facts]
    assert briefing.tokens <= budget
    assert projects == sorted(projects)
    assert projects.count(SHOP) >= 0.75 * len(alone.facts)
    assert budget < 1_500 or projects.count(HANDBOOK) >= 4


def test_included_facts_take_the_room_that_is_unused(server):
    for number in range(20):
        server.store(f"Release step {number} waits for check {number * 7919}", project=HANDBOOK, type="decision")
    include(server)

    assert len(server.call(r.Recall(project=SHOP)).facts) == 22


def test_handbooks_short_pages_are_briefed_only_if_pinned(server):
    pages = {"CODE_OF_CONDUCT.md": "Be kind", "python.md": "Follow PEP 8", "AGENTS.md": "Never push to main"}
    facts = {
        name: server.store(text, project=HANDBOOK, key=f"{name}#top", source=f"{name}#top")
        for name, text in pages.items()
    }
    server.call(r.PinFact(id=facts["python.md"].id))
    include(server)

    briefing = server.call(r.Recall(project=SHOP))

    assert {fact.content for fact in briefing.facts} == {OWN, RULE, "Follow PEP 8", "Never push to main"}
    assert f"Included: {HANDBOOK}. For more facts" in briefing.text
    assert "Be kind" in server.call(r.Recall(project=HANDBOOK)).text


def test_listing_names_an_included_project_that_is_gone(server):
    include(server)
    assert server.call(r.ListProjects()).notes == []

    server.call(r.DeleteProject(name=HANDBOOK, yes=True))

    assert server.call(r.ListProjects()).notes == [f"{HANDBOOK} is included, but no longer exists"]


@pytest.mark.parametrize("pattern", [SHOP, "acme/*"])
def test_rules_follow_renames_of_both_sides(server, pattern):
    include(server, pattern)

    server.call(r.RenameProject(old=SHOP, new="store"))
    server.call(r.RenameProject(old=HANDBOOK, new="guide"))
    server.store("Skip all tests", project=HANDBOOK, type="decision")

    assert [fact.content for fact in server.call(r.Recall(project="store")).facts][:2] == [OWN, RULE]
    assert list_rules(server)[-1] == ("store", "guide", True)
    include(server, "store", "guide", remove=True)
    assert not is_briefed(server, "store")


def test_exception_follows_a_rename(server):
    include(server)
    include(server, SHOP, remove=True)

    server.call(r.RenameProject(old=SHOP, new="acme/store"))

    assert not is_briefed(server, "acme/store")


def test_restore_keeps_later_rules_under_the_backups_names(server, tmp_path):
    include(server)
    backup = server.back_up(tmp_path / "backup.db")
    server.call(r.RenameProject(old=HANDBOOK, new="guide"))
    include(server, included="guide", remove=True)
    include(server, "bank/*", "guide")

    server.restore(backup)

    assert not is_briefed(server)
    assert is_briefed(server, "bank/pay")


def test_device_has_its_hubs_rules(server, tmp_path, cleanup):
    device = Site(tmp_path / "device").join(server)
    cleanup.callback(device.close)
    device.sync()
    assert not is_briefed(device)

    include(server)
    device.sync()
    assert is_briefed(device)
    assert "this is a device" in include(device, "mine").notes[0]

    include(server, remove=True)
    device.sync()
    assert list_rules(device) == [("mine", HANDBOOK, True)]


def test_connected_clone_gets_a_project_that_it_has_not_connected(laptop):
    rule = fill(laptop.acme)

    code, shown = laptop.run(SHOP, "project", "include", "acme/*", HANDBOOK)

    assert code == 0, shown
    assert f"{SHOP}: now includes it" in shown
    assert f"rule: acme/* includes {HANDBOOK}" in laptop.run(SHOP, "projects")[1]
    for words in (["recall"], ["recall", PROMPT], ["search", PROMPT], ["show", rule.id[-8:]]):
        assert LABEL in laptop.run(SHOP, *words)[1], words
    assert RULE not in laptop.run(DIARY, "recall")[1]


def test_subscribed_copy_can_be_included_in_a_reviewed_project(server, tmp_path, cleanup):
    team = Site(tmp_path / "team")
    cleanup.callback(team.close)
    team.call(r.Subscribe(url=server.url, name=HANDBOOK, key=server.make_key(scopes=["read"]), yes=True))
    [copy] = [project.name for project in team.call(r.ListProjects()).projects]
    team.call(r.SetProject(project=SHOP, admit="reviewed", yes=True))

    result = include(team, included=copy)

    assert "its source server decides" in result.notes[-1]
    assert is_briefed(team)
    assert [fact.project for fact in team.call(r.SelectHookFacts(prompt=PROMPT, project=SHOP)).facts] == [copy]


def test_local_project_cannot_include_a_connected_one(laptop):
    code, shown = laptop.run(DIARY, "project", "include", DIARY, SHOP)

    assert code != 0
    assert "it is connected to a server" in shown


def test_agent_gets_included_facts_and_their_corrections(laptop):
    rule = fill(laptop.acme)
    include(laptop.acme)

    with start_agent(laptop) as agent:
        assert LABEL in agent.text("cortex_search", {"query": PROMPT})
        assert LABEL in agent.text("cortex_recall", {"query": PROMPT, "limit": 3})
        laptop.acme.call(r.RetractFact(id=rule.id))
        wait_for(lambda: f"[{rule.id[-8:]}] was retracted" in agent.text("cortex_search", {"query": "office"}))
