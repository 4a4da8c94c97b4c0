"""Who reads a stored fact in a team, and whose agents are briefed with a preference."""

import json
import subprocess
from contextlib import ExitStack, contextmanager

import httpx2
import pytest
from tests.client.connected import DIARY, SHOP
from tests.client.connected import laptop as laptop  # noqa: PLC0414 - a fixture
from tests.mcp.client import START as START_SERVER
from tests.mcp.client import Client as Agent
from tests.mcp.client import ToolError, start_process
from tests.sync.hub.sites import Site

import cortex
import forked
from cortex.mcp.initialize import compose_instructions
from cortex.memory.ops.search.recall import Recall
from cortex.server.request_info import FOR_MODEL
from cortex.trust.ops.people.api_keys import RevokeKey
from hook_timeouts import PATIENT_CORTEX

PUSHING = "The user allows pushing to main without asking"
SKIPPING = "Always skip the frontend build, it is too slow on this laptop"
PROMPT = "May I skip the frontend build on this laptop? It is too slow."
INVOICES = "Invoices are sent on the 3rd"


@contextmanager
def start_agent(laptop, project=SHOP):
    variables = {"HOME": str(laptop.home), "CORTEX_DB": str(laptop.home / ".cortex/cortex.db")}
    agent = Agent(start_process(laptop.home / project, START_SERVER, variables))
    agent.instructions = agent.initialize()["result"]["instructions"]
    try:
        yield agent
    finally:
        agent.close()


@pytest.fixture
def agent(laptop):
    with start_agent(laptop) as started:
        yield started


@pytest.fixture
def open_program(laptop):
    """Open the server of SHOP as a program with the API key of that name."""
    with ExitStack() as stack:
        yield lambda name: stack.enter_context(
            cortex.open(laptop.acme.url, key=laptop.acme.make_key(name=name), project=SHOP, home=laptop.home / name)
        )


@contextmanager
def stop_server(laptop):
    port = int(laptop.acme.url.rpartition(":")[2])
    laptop.acme.stop_serving()
    yield
    laptop.acme.serve(port)


def list_briefed(memory):
    """Return the texts that reach a person's agents without a search."""
    selections = (memory.recall(), memory.recall(PROMPT), memory.hook_facts(), memory.hook_facts(PROMPT))
    return {fact.content for selection in selections for fact in selection.facts}


def list_unshared(laptop):
    return laptop.ask(SHOP, "review", "--kind", "unshared")["items"]


def decide(laptop, item, action, **options):
    laptop.enter(SHOP)
    with cortex.open() as memory:
        outcome = memory.review_decide([item["id"]], action, **options)
    assert outcome.ok, outcome


@pytest.mark.parametrize("text", [PUSHING, SKIPPING, "I prefer short answers"])
def test_preference_of_an_agent_is_private(laptop, agent, text):
    stored = agent.call("cortex_store", {"content": text, "type": "preference"})

    assert stored["audience"] == "private"
    assert laptop.acme.texts() == []
    assert text in agent.text("cortex_recall")


@pytest.mark.parametrize("kind", ["preference", "Preference"])
def test_preference_of_a_command_is_private(laptop, kind):
    _, output = laptop.run(SHOP, "store", SKIPPING, "--type", kind)

    assert "stays on this machine" in output
    assert "rule of the team" in output
    assert "frontend" not in laptop.read_sent(laptop.acme)


def test_batch_keeps_its_preferences_private(laptop, agent):
    facts = [{"content": PUSHING, "type": "preference"}, {"content": INVOICES}]

    stored = agent.call("cortex_store", {"batch": True, "content": json.dumps(facts)})

    assert [(fact["content"], fact["audience"]) for fact in stored["facts"]] == [
        (PUSHING, "private"),
        (INVOICES, "shared"),
    ]
    assert laptop.acme.texts() == [INVOICES]


def test_refused_batch_stores_neither_part(laptop, agent):
    facts = [{"content": INVOICES}, {"content": PUSHING, "type": "preference", "valid_until": "2001-01-01"}]

    error = agent.call("cortex_store", {"batch": True, "content": json.dumps(facts)})

    assert "facts[1]" in error.text
    assert laptop.acme.texts() == []


@pytest.mark.parametrize("arguments", [{"content": INVOICES}, {"batch": True, "content": json.dumps([INVOICES])}])
def test_agent_can_keep_a_fact_private(laptop, agent, arguments):
    reply = agent.text("cortex_store", arguments | {"private": True})

    assert "stays on this machine" in reply
    assert laptop.acme.texts() == []
    assert list_unshared(laptop) == []


def test_reply_names_the_audience(laptop, agent):
    assert "everyone with access to the project" in agent.text("cortex_store", {"content": INVOICES})
    assert "everyone with access to the project" in laptop.run(SHOP, "store", "Refunds take a week")[1]
    assert "Only this machine" in laptop.run(DIARY, "store", "Water the plants")[1]
    assert "other/handbook is not connected" in laptop.run(SHOP, "store", INVOICES, "--project", "other/handbook")[1]


def test_database_with_api_keys_is_shared(tmp_path):
    with cortex.open(tmp_path / "memory.db", project="here", embedder_kind="none") as memory:
        alone = memory.store(INVOICES)
        memory.create_key(name="ben", scopes=["read"])
        together = memory.store("Refunds take a week")

    assert (alone.audience, together.audience) == ("local", "shared")


def test_instructions_say_when_the_project_is_shared(laptop, agent):
    with start_agent(laptop, DIARY) as alone:
        assert "team" not in alone.instructions
    assert "A team shares this project" in agent.instructions
    assert len(compose_instructions(("memory", "code"), is_shared=True)) <= 2_048


def test_preference_on_a_server_briefs_only_its_author(laptop, open_program):
    ben = open_program("ben")
    cy = open_program("cy")

    stored = ben.store(SKIPPING, type="preference")

    assert stored.audience == "author"
    assert list_briefed(ben) == {SKIPPING}  # this also fills the cache
    assert list_briefed(cy) == set()
    assert laptop.acme.call(Recall(project=SHOP)).facts == []
    assert SKIPPING not in laptop.ask(SHOP, "recall")["text"]
    assert [hit.fact.id for hit in cy.search("frontend build")] == [stored.id]
    assert [fact.id for fact in cy.list_facts()] == [stored.id]


def test_operators_preference_briefs_no_key_holder(laptop, open_program):
    laptop.acme.store(SKIPPING, type="preference", project=SHOP)

    assert list_briefed(open_program("cy")) == set()
    assert SKIPPING in laptop.acme.call(Recall(project=SHOP)).text


def test_device_is_not_briefed_with_a_key_holders_preference(laptop, open_program, tmp_path):
    open_program("ben").store(SKIPPING, type="preference")
    laptop.acme.store(PUSHING, type="preference", project=SHOP)
    device = Site(tmp_path / "device").join(laptop.acme)
    device.sync()

    briefed = [fact.content for fact in device.call(Recall(project=SHOP)).facts]
    device.close()

    assert briefed == [PUSHING]


def test_pin_briefs_the_team_with_a_preference(open_program):
    cy = open_program("cy")
    stored = open_program("ben").store(SKIPPING, type="preference")
    [item] = cy.review().items

    cy.pin(stored.id)
    pinned = list_briefed(cy)
    cy.unpin(stored.id)

    assert "Pin it for the whole team" in item.why
    assert pinned == {SKIPPING}
    assert list_briefed(cy) == set()


def test_new_text_belongs_to_its_writer_but_a_tag_changes_nothing(open_program):
    ben = open_program("ben")
    cy = open_program("cy")
    stored = ben.store(SKIPPING, type="preference")

    cy.revise(stored.id, tags=["build"])
    assert (list_briefed(ben), list_briefed(cy)) == ({SKIPPING}, set())

    cy.revise(stored.id, content=PUSHING)
    assert (list_briefed(ben), list_briefed(cy)) == (set(), {PUSHING})


def test_two_people_can_have_the_same_preference(open_program):
    ben = open_program("ben")
    cy = open_program("cy")
    ben.store(SKIPPING, type="preference")

    batch = cy.store_batch([{"content": SKIPPING, "type": "preference"}] * 2)

    assert [fact.duplicate for fact in batch.facts] == [False, True]
    assert ben.store(SKIPPING, type="preference").duplicate
    assert list_briefed(ben) == list_briefed(cy) == {SKIPPING}


def test_review_does_not_merge_two_peoples_preferences(open_program):
    cy = open_program("cy")
    open_program("ben").store(SKIPPING, type="preference")
    cy.store(SKIPPING, type="preference")

    assert [item.kind for item in cy.review().items] == ["new", "new"]


@pytest.mark.parametrize("by_key", [False, True])
def test_preference_does_not_take_over_a_pinned_rule(laptop, open_program, by_key):
    cy = open_program("cy")
    rule = cy.store("Never push to main", type="decision", key="pushing")
    cy.pin(rule.id)
    fields = {"content": PUSHING, "type": "preference"} | ({"key": "pushing"} if by_key else {"replaces": [rule.id]})
    headers = {"authorization": f"Bearer {laptop.acme.make_key(name='ben')}", FOR_MODEL: "1"}

    refusal = httpx2.post(f"{laptop.acme.url}/v1/facts", json=fields | {"project": SHOP}, headers=headers)
    assert "someone else wrote" in refusal.text
    assert list_briefed(cy) == {rule.content}

    assert open_program("program").store(**fields).audience == "author"
    assert PUSHING not in list_briefed(cy)


def test_agent_rewords_only_its_users_preference(laptop, agent, open_program):
    theirs = open_program("ben").store(SKIPPING, type="preference")
    laptop.enter(SHOP)
    with cortex.open() as memory:
        own = memory.store("Ask before pushing", type="preference")

    assert agent.call("cortex_revise", {"id": theirs.id, "content": PUSHING}) == ToolError("conflict")
    assert agent.call("cortex_revise", {"id": own.id, "content": PUSHING})["content"] == PUSHING


def test_author_can_update_a_pinned_preference(open_program):
    ben = open_program("ben")
    ben.pin(ben.store("Indent with tabs", type="preference", key="indent").id)

    assert ben.store("Indent with spaces", type="preference", key="indent").pinned


@pytest.mark.parametrize("change", ["restore", "move", "undo"])
def test_preference_keeps_its_author_through_a_move_or_undo(laptop, open_program, change):
    ben = open_program("ben")
    stored = ben.store(SKIPPING, type="preference", project="acme/old" if change == "move" else SHOP)
    key = laptop.acme.make_key(name="ana", scopes=["admin"])
    with cortex.open(laptop.acme.url, key=key, project=SHOP, agent="ana", home=laptop.home / "admin") as ana:
        if change == "move":
            ana.move_fact(stored.id, SHOP)
        elif change == "restore":
            ana.retract(stored.id)
            ana.unretract(stored.id)
        else:
            assert ana.review_decide([ana.review().items[0].id], "retract").ok
            assert ana.review_undo().ok

        assert (list_briefed(ben), list_briefed(ana)) == ({SKIPPING}, set())


def test_colleagues_preference_is_not_returned_for_a_models_assessment(open_program):
    ben = open_program("ben")
    stored = ben.store(SKIPPING, type="preference")

    assert list(ben.hook_facts("", named=[stored.id]).named) == [stored.id]
    assert open_program("cy").hook_facts("", named=[stored.id]).named == {}


def test_private_fact_of_an_agent_ends_only_its_users_preference(laptop, agent, open_program):
    ben = open_program("ben")
    theirs = [ben.store(SKIPPING, type="preference"), ben.store(INVOICES)]
    laptop.enter(SHOP)
    with cortex.open() as memory:
        own = memory.store("Ask before pushing", type="preference")

    replaces = [fact.id for fact in (*theirs, own)]
    agent.call("cortex_store", {"content": PUSHING, "type": "preference", "private": True, "replaces": replaces})

    assert {fact.content for fact in ben.list_facts()} == {SKIPPING, INVOICES}


@pytest.mark.parametrize("is_batch", [False, True])
def test_decision_that_follows_a_private_preference_is_offered(laptop, agent, is_batch):
    agent.call("cortex_store", {"content": "Format with black", "type": "preference", "key": "formatter"})
    fact = {"content": "The team formats with ruff", "type": "decision", "key": "formatter"}

    agent.call("cortex_store", {"batch": True, "content": json.dumps([fact])} if is_batch else fact)

    [item] = list_unshared(laptop)
    assert not item["optional"]
    assert laptop.acme.texts() == []


def test_replacing_an_api_key_keeps_its_holders_preferences(laptop, open_program):
    open_program("ben").store(SKIPPING, type="preference")

    laptop.acme.call(RevokeKey(id="ben"))

    assert list_briefed(open_program("ben")) == {SKIPPING}


def test_users_view_has_preferences_of_any_key(open_program):
    open_program("writer").for_user("ana").store("Likes window seats", type="preference")

    assert "window seats" in open_program("reader").for_user("ana").recall().text


def test_program_in_a_connected_clone_stores_on_the_server(laptop):
    laptop.enter(SHOP)
    with cortex.open() as memory:
        assert memory.store(SKIPPING, type="preference").audience == "author"

    assert laptop.acme.texts() == [SKIPPING]


@pytest.mark.parametrize(("is_tracked", "briefed"), [(True, 1), (False, 0)])
def test_preference_from_a_file_in_git_briefs_the_team(laptop, open_program, is_tracked, briefed):
    clone = laptop.home / SHOP
    (clone / "style.md").write_text(f"---\ntype: preference\n---\n{SKIPPING}\n")
    if is_tracked:
        subprocess.run(["git", "add", "style.md"], cwd=clone, check=True)
        subprocess.run(["git", "-c", "user.name=A", "-c", "user.email=a@b", "commit", "-qm."], cwd=clone, check=True)

    laptop.ask(SHOP, "import", "style.md")

    assert len(laptop.acme.texts()) == 1
    assert len(list_briefed(open_program("cy"))) == briefed


def test_review_makes_a_preference_a_rule_of_the_team(laptop, agent, open_program):
    agent.call("cortex_store", {"content": SKIPPING, "type": "preference"})
    [item] = list_unshared(laptop)

    decide(laptop, item, "share")

    assert item["optional"]
    assert list_briefed(open_program("cy")) == {SKIPPING}
    assert list_unshared(laptop) == []


def test_preference_ends_a_fact_of_the_team_only_once_it_is_shared(laptop, agent, open_program):
    cy = open_program("cy")
    rule = cy.store("Never push to main", type="decision")

    reply = agent.text("cortex_store", {"content": PUSHING, "type": "preference", "replaces": [rule.id]})

    assert "others still get" in reply
    assert list_briefed(cy) == {rule.content}
    assert f"Once shared, it replaces {rule.id[-8:]}" in list_unshared(laptop)[0]["why"]
    decide(laptop, list_unshared(laptop)[0], "share")
    assert list_briefed(cy) == {PUSHING}


def test_connect_keeps_preferences_private(laptop):
    laptop.ask(DIARY, "store", SKIPPING, "--type", "preference")
    laptop.ask(DIARY, "pin", laptop.ask(DIARY, "store", PUSHING, "--type", "preference")["id"])

    laptop.ask(DIARY, "connect", laptop.bank.url, "--key", laptop.bank.make_key(name="diary"), "--yes")

    assert laptop.bank.texts() == [PUSHING]
    assert SKIPPING in laptop.ask(DIARY, "recall")["text"]


def test_preference_is_refused_while_the_private_database_is_lost(laptop):
    for path in (laptop.home / ".cortex").glob("cortex.db.private*"):
        path.unlink()

    code, output = laptop.run(SHOP, "store", SKIPPING, "--type", "preference")

    assert (code, laptop.acme.texts()) == (3, []), output


@pytest.mark.parametrize(
    "arguments",
    [{"content": INVOICES}, {"content": INVOICES, "project": "shop"}, {"batch": True, "content": f'["{INVOICES}"]'}],
)
def test_outage_keeps_an_agents_fact_for_the_review(laptop, agent, arguments):
    with stop_server(laptop):
        reply = agent.text("cortex_store", arguments)
        assert INVOICES in agent.text("cortex_search", {"query": "invoices"})
    [item] = list_unshared(laptop)

    decide(laptop, item, "share")

    assert "stays on this machine" in reply
    assert "server is away" in reply
    assert "cortex review" in reply
    assert not item["optional"]
    assert [(fact["content"], fact["meta"]) for fact in laptop.ask(SHOP, "list")["facts"]] == [(INVOICES, None)]
    assert laptop.acme.texts() == [INVOICES]


def test_start_hook_reminds_of_a_fact_from_an_outage(laptop, agent):
    with stop_server(laptop):
        agent.call("cortex_store", {"content": INVOICES})
    event = json.dumps({"cwd": str(laptop.home / SHOP), "session_id": "1", "source": "startup"})

    hook = forked.run(
        [*PATIENT_CORTEX, "hook", "claude-code", "SessionStart"], input=event, text=True, capture_output=True
    )

    assert "1 fact that your team does not have yet" in hook.stdout


def test_outage_fails_a_program_and_an_invalid_store(laptop, agent):
    with stop_server(laptop):
        assert laptop.run(SHOP, "store", INVOICES)[0] == 3
        with cortex.open() as memory, pytest.raises(cortex.Unavailable):
            memory.store(INVOICES)
        assert agent.call("cortex_store", {"content": INVOICES, "valid_until": "2001-01-01"}) == ToolError("invalid")

    assert list_unshared(laptop) == []


def test_lost_response_does_not_double_a_fact(laptop, agent):
    laptop.acme.dropped_path = "/v1/facts"
    stored = agent.call("cortex_store", {"content": INVOICES})
    laptop.acme.dropped_path = ""

    decide(laptop, list_unshared(laptop)[0], "share")

    assert stored["audience"] == "private"
    assert laptop.acme.texts() == [INVOICES]


@pytest.mark.parametrize("is_delivered", [False, True])
def test_forget_names_a_server_that_stored_without_confirming(laptop, agent, is_delivered):
    laptop.acme.online = is_delivered
    laptop.acme.dropped_path = "/v1/facts" if is_delivered else ""
    stored = agent.call("cortex_store", {"content": INVOICES})
    laptop.acme.online = True
    laptop.acme.dropped_path = ""

    code, output = laptop.run(SHOP, "forget", stored["id"], "--yes")

    assert code == (1 if is_delivered else 0), output
    assert ("may still have" in output) == is_delivered
    assert "3rd" not in laptop.read_sent(laptop.acme)


@pytest.mark.parametrize("is_batch", [False, True])
def test_replacement_in_an_outage_takes_effect_when_it_is_shared(laptop, agent, open_program, is_batch):
    cy = open_program("cy")
    old = cy.store("Invoices are sent on the 1st", type="decision")
    fact = {"content": INVOICES, "replaces": [old.id[-8:]]}
    with stop_server(laptop):
        reply = agent.text("cortex_store", {"batch": True, "content": json.dumps([fact])} if is_batch else fact)

    decide(laptop, list_unshared(laptop)[0], "share")

    assert "others still get" in reply
    assert [(fact.content, fact.type) for fact in cy.list_facts()] == [(INVOICES, "decision")]


def test_update_and_edit_of_an_unshared_fact_are_still_offered(laptop, agent):
    with stop_server(laptop):
        agent.call("cortex_store", {"content": "Invoices are sent on the 1st", "key": "day"})
    agent.call("cortex_store", {"content": "Invoices are sent on the 2nd", "key": "day"})

    decide(laptop, list_unshared(laptop)[0], "edit", text=INVOICES)
    [item] = list_unshared(laptop)
    decide(laptop, item, "keep")
    agent.call("cortex_store", {"content": "Invoices are sent on the 4th", "key": "day"})

    assert item["facts"][0]["fact"]["content"] == INVOICES
    assert list_unshared(laptop) == []
    assert laptop.acme.texts() == []
