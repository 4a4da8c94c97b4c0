"""Runs of `learn` together with stored secrets, other runs, undo, sharing and wrong clocks."""

import subprocess
from functools import partial

import pytest
from tests.sessions.learning.scripted_model import cite, propose, write_reply
from tests.sessions.learning.test_runs import NEW, QUESTION, RULE, call, store_cache_facts
from tests.sessions.learning.test_runs import project as project  # noqa: PLC0414  # a fixture

from cortex.errors import Conflict, Invalid
from cortex.sessions.learning import planning, printing, runs, undoing
from cortex.sessions.learning.model import Digests
from cortex.sessions.learning.models.function import FunctionModel

SECRET = "hunter2-Xk9!pq"
INVENTED = propose("Deploy on Fridays.", QUESTION) | {"quote": "invented words"}


def read_sent(project):
    assert project.learn().problems == []
    return "".join(project.prompts)


def print_request(project):
    return call(project, printing.print_request, project.folder).text


def apply_facts(project, request, *facts):
    return call(project, printing.apply_reply, project.folder, write_reply(request, facts=facts))


@pytest.mark.parametrize("is_retracted", [False, True])
@pytest.mark.parametrize(("content", "key"), [(f"The database password is {SECRET}", None), (SECRET, "db.password")])
def test_stored_secret_is_not_sent_where_it_has_no_cue(project, content, key, is_retracted):
    fact = project.memory.store(content, key=key, allow_secret=True)
    if is_retracted:
        project.memory.retract(fact.id)
    project.memory.store(f"The replica also takes {SECRET} for now.")
    project.say((f"try {SECRET} on the replica", f"I connected with {SECRET} as you said."))
    sent = read_sent(project)
    assert "I connected with" in sent
    assert "hunter2" not in sent


@pytest.mark.parametrize("private", [False, True])
def test_secrets_of_other_projects_and_of_history_are_not_sent(project, private):
    store = partial(project.memory.store, allow_secret=True, private=private)
    store(f"The password is {SECRET}1", project="mall")
    store(f"{SECRET}2", key="db.password")
    store("It is in the vault.", key="db.password")
    project.memory.revise(store(f"The cache password is {SECRET}3").id, content="The cache is open.")
    store("The queue needs a login.", meta={"password": f"{SECRET}4"})
    store("correcthorsebattery", key="mail.password")
    store("postgres", key="local.password")
    project.say(f"try {SECRET}1 or {SECRET}2 or {SECRET}3 or {SECRET}4 or correcthorsebattery on postgres")
    sent = read_sent(project)
    assert "on postgres" in sent
    assert "hunter2" not in sent
    assert "horse" not in sent


def test_secret_from_one_session_is_removed_from_the_others(project):
    project.say(f"try {SECRET} on the replica", days_ago=3)
    project.say(f"the database password is {SECRET}", days_ago=2)
    project.say(("connect again", f"I connected with {SECRET} as before."))
    assert "hunter2" not in read_sent(project)


@pytest.mark.parametrize("fields", [{"thread": "customer-7"}, {"type": "episode"}])
def test_retraction_does_not_make_a_fact_sendable(project, fields):
    project.memory.retract(project.memory.store("We buy Initech.", **fields).id)
    project.say(QUESTION)
    assert "Initech" not in read_sent(project)


def test_earlier_revision_of_private_text_is_not_sent(project):
    fact = project.memory.store("We buy Initech.")
    project.memory.revise(fact.id, content="We buy <private>Initech</private>.", allow_secret=True)
    project.say(QUESTION)
    assert "Initech" not in read_sent(project)


def test_unsure_wording_of_a_forgotten_fact_is_named_and_not_sent(project):
    project.say(QUESTION, days_ago=3)
    (unsure,) = project.learn(propose(RULE, QUESTION, sure=False)).learned
    project.say("never boot anything for a check")
    (sure,) = project.learn(propose("Checks boot nothing.", "never boot anything", replaces="K:must not start")).learned
    assert project.memory.forget(sure.id).copies == [unsure.id]
    project.prompts.clear()
    project.say("rename the helper")
    assert RULE not in read_sent(project)


def test_agreed_size_holds_if_the_memory_changes_after_the_plan(project):
    project.say(QUESTION)
    plan = call(project, planning.plan_run, call(project, planning.read_unread, project.folder))
    for number in range(10):
        project.memory.retract(project.memory.store(f"Warehouse {number} ships on weekdays.").id)
    report = call(project, runs.execute_run, plan, {"claude-code": FunctionModel(write_reply)})
    assert 0 < report.tokens <= plan.sizes["claude-code"].tokens


def test_printed_requests_fit_in_a_tool_result(project):
    project.say(*["make sure that this test runs well " * 15] * 60)
    while request := print_request(project):
        assert len(request) < 30_000
        assert apply_facts(project, request).problems == []


def test_request_is_not_taken_for_its_reply(project):
    for number in range(8):
        project.memory.store(f"Warehouse {number} ships on weekdays.")
    with pytest.raises(Invalid, match="example"):
        call(project, printing.apply_reply, project.folder, print_request(project))


def test_reply_is_refused_after_another_run_read_its_turns(project):
    project.say(QUESTION)
    request = print_request(project)
    project.learn(propose(RULE, "starting a server"))
    with pytest.raises(Conflict, match="another run"):
        apply_facts(project, request, propose("Run checks in the same process.", "for this test"))
    assert project.brief() == [RULE]


def test_corrected_reply_adds_a_second_fact_from_the_same_words(project):
    project.say(QUESTION)
    request = print_request(project)
    first = apply_facts(project, request, propose(RULE, QUESTION), INVENTED)
    apply_facts(project, request, propose("Explain slow fixtures.", QUESTION))
    assert len(project.brief()) == 2
    run = project.memory.status().learning.last_run
    assert run.sessions == 1
    assert run.tokens == first.tokens


@pytest.mark.parametrize("change", ["share", "overturn"])
def test_turn_that_is_read_again_doubles_nothing(project, change):
    project.say(QUESTION, days_ago=3)
    (fact,) = project.learn(propose(RULE, QUESTION), INVENTED).learned
    if change == "share":
        project.memory.share_private([fact.id])
    else:
        project.say("servers are fine now")
        project.learn(propose("Servers are fine.", "servers are fine", replaces="K:must not start"), INVENTED)
    assert project.learn(propose("Start no server in tests.", QUESTION)).learned == []


def test_undo_frees_the_turns_that_a_later_run_read_for_its_facts(project):
    project.say(QUESTION, days_ago=3)
    first = project.learn(propose(RULE, QUESTION), INVENTED)
    project.say("I said no server in tests")
    project.learn(repeats=[cite("no server in tests", fact="K:must not start")])
    call(project, undoing.undo_run, first.run)
    assert project.learn().sessions == 2
    assert project.memory.status().learning.repeats == 0


def test_backward_mark_is_not_asked_for_again(project):
    store_cache_facts(project)
    report = project.tidy(outdated=[{"fact": f"K:{NEW}", "by": "K:Redis"}])
    assert "is older" in report.notes[0]
    assert report.facts_left == 0


def test_run_that_only_judged_facts_can_be_incomplete(project):
    store_cache_facts(project)
    plan = call(project, planning.plan_run, Digests(sessions=[], problems=["skipped 1 session of gemini"]))
    call(project, runs.execute_run, plan, {None: FunctionModel(write_reply)})
    assert project.memory.status().learning.last_run.state == "incomplete"


def test_turn_from_the_future_waits(project):
    project.say(QUESTION, days_ago=-2)
    report = project.learn()
    assert report.sessions == 0
    assert "future" in report.notes[0]


def test_folder_of_another_project_is_refused(project):
    project.folder = project.folder.with_name("mall")
    subprocess.run(["git", "init", "-q", str(project.folder)], check=True)
    project.say(QUESTION)
    with pytest.raises(Invalid, match="mall"):
        project.learn(propose(RULE, QUESTION))
