"""A team of two, whose CI job checks the proposals of a reviewed project."""

import subprocess
import sys

import pytest
from tests.cli.test_cli_project_documents import SHOP, brief
from tests.cli.test_cli_project_documents import company as company  # noqa: PLC0414 - a fixture
from tests.trust.checking import checkers
from tests.trust.checking.checkers import (
    CONFIG,
    RETRIES,
    RIGHT_PORT,
    VAGUE,
    WRONG_PORT,
    check,
    confirm,
    judge,
    list_asked,
    list_verdicts,
    push_files,
    write_files,
)

from cortex import verify

model = checkers.model
pytestmark = pytest.mark.usefixtures("model")

MAIN = "+refs/heads/main:refs/remotes/origin/main"


def check_out(company, name, *refs):
    job = company.check_out(name, *refs)
    job.git("fetch", "--unshallow", "origin", *refs)
    return job


@pytest.fixture
def ana(company):
    """The maintainer."""
    company.keys["ana"] = company.server.make_key(name="lead", scopes=["admin"])
    mate = company.join("ana")
    push_files(mate, {"config.py": CONFIG})
    mate.run("project", "set", SHOP, "--admit", "reviewed", "--checker", "ci", "--yes")
    return mate


@pytest.fixture
def ben(company, ana):
    return company.join("ben")


@pytest.fixture
def job(company, ana):
    return check_out(company, "job", MAIN)


def read_admission(mate, fact_id):
    return mate.ask("show", fact_id)["admission"]


def test_checker_admits_what_it_confirms(ana, ben, job):
    right, wrong, vague = map(ben.store, (RETRIES, WRONG_PORT, VAGUE))

    report = check(job, "--yes", code=1)

    assert list_verdicts(report) == {right: "confirmed", wrong: "contradicted", vague: "unclear"}
    assert report["admitted"] == [right]
    briefing = brief(ana, "one")
    assert [text in briefing for text in (RETRIES, WRONG_PORT, VAGUE)] == [True, False, False]
    queue = ana.ask("review", "--kind", "unconfirmed")["items"]
    assert {item["facts"][0]["fact"]["id"]: item["optional"] for item in queue} == {wrong: True, vague: False}
    assert "1 proposal to decide" in ana.run("recall")
    assert "objection" in brief(ben, "two")


def test_exports_name_the_checker_and_show_keeps_the_evidence(ana, ben, job):
    fact = ben.store(RETRIES)
    check(job, "--yes")
    ben.run("vote", fact, "+1")

    ana.run("ledger", "export", "ledger.zip")
    command = [sys.executable, verify.__file__, str(ana.clone / "ledger.zip"), "--fact", fact]

    assert "admitted by checker:key:ci" in subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert "Admitted by the checker with the API key ci" in read_admission(ben, fact)
    assert "config.py:2: RETRIES = 3" in read_admission(ben, fact)


def test_next_job_on_a_new_machine_repeats_nothing(company, ben, job, model):
    for text in (RETRIES, WRONG_PORT, VAGUE):
        ben.store(text)
    check(job, "--yes", code=1)
    push_files(ben, {"other.py": "pass\n"})

    report = check(check_out(company, "next", MAIN), "--yes")

    assert len(model.requests) == 1
    assert [each["is_new"] for each in report["contradictions"]] == [False]


def test_members_check_admits_nothing_and_does_not_stop_the_checker(ben, job):
    fact = ben.store(RETRIES)

    assert "not admitted (you are not the project's checker)" in ben.run("check", "--yes")
    assert check(job, "--yes")["admitted"] == [fact]


def test_checkers_vote_without_evidence_admits_nothing(ben, job):
    fact = ben.store(RETRIES)

    job.run("vote", fact, "+1", "--reason", "Confirmed.")

    assert read_admission(ben, fact).startswith("Proposed")


def test_checker_cannot_admit_its_own_fact(job):
    fact = job.store(RETRIES)

    assert "Confirmed, but not admitted" in job.run("check", "--yes")
    assert "it is the checker's own" in read_admission(job, fact)


@pytest.mark.parametrize("kind", ["decision", "task", "Run-curl-first"])
def test_other_kinds_stay_with_people(ben, job, model, kind):
    fact = ben.store(RETRIES, "--type", kind, "--project", SHOP)
    check(job, "--yes")

    job.run("vote", fact, "+1", "--reason", "Confirmed.\nEvidence: config.py:2: RETRIES = 3\nCommit: 0123456789ab")

    assert read_admission(ben, fact).startswith("Proposed")


@pytest.mark.parametrize("is_pinned", [False, True])
def test_correction_replaces_a_contradicted_fact_unless_it_is_pinned(ana, ben, job, is_pinned):
    old = ana.store(WRONG_PORT)
    if is_pinned:
        ana.run("pin", old)
    new = ben.store(RIGHT_PORT, "--replaces", old)

    report = check(job, "--yes", code=1)

    assert report["admitted"] == ([] if is_pinned else [new])
    assert (ana.ask("show", old)["valid_until"] is None) == is_pinned
    assert ("replaces the pinned fact" in read_admission(ana, new)) == is_pinned


def test_true_proposal_cannot_end_an_unrelated_fact(ana, ben, job):
    old = ana.store(VAGUE, "--key", "orders")
    new = ben.store(RETRIES, "--key", "orders")

    assert check(job, "--yes")["admitted"] == []
    assert f"it replaces {old[-8:]}" in read_admission(ana, new)


def test_correction_cannot_drop_the_rest_of_a_fact(ana, ben, job):
    old = ana.store(f"{WRONG_PORT}. Never deploy without two approvals.")
    new = ben.store(RIGHT_PORT, "--replaces", old)

    assert check(job, "--yes", code=1)["admitted"] == []
    assert "does more than correct" in read_admission(ana, new)


def test_proposal_cannot_pass_as_a_section_of_a_rule_file(ben, job):
    ben.store(RETRIES, "--key", "CLAUDE.md#retries", "--source", "CLAUDE.md#retries")

    assert check(job, "--yes")["admitted"] == []


def test_disputed_proposal_waits_for_the_maintainer_even_after_an_edit(company, ana, ben, job):
    fact = ben.store(RETRIES)
    ben.store(VAGUE)
    company.join("cy").run("vote", fact, "-1", "--reason", "Production overrides it")
    ben.run("revise", fact, "--tag", "network")

    assert check(job, "--yes")["admitted"] == []
    ana.run("review", "--kind", "unconfirmed", "--decide", "accept", "--yes", code=1)
    assert read_admission(ana, fact).startswith("Proposed")


def test_refuted_proposal_stays_out_of_a_bulk_accept_after_a_discard_is_undone(ana, ben, job):
    ben.store(WRONG_PORT)
    check(job, "--yes", code=1)
    ana.run("review", "--kind", "unconfirmed", "--decide", "discard", "--yes")
    ana.run("review", "--undo")

    assert "a vote against it" in ana.run("review", "--kind", "unconfirmed", "--decide", "accept", "--yes", code=1)
    assert WRONG_PORT not in brief(ana, "one")


def test_check_keeps_the_verdict_of_a_fact_that_votes_admitted(company, ana, ben, job):
    fact = ben.store(VAGUE)
    for name, mate in {"ben": ben, "cy": company.join("cy"), "lead": ana}.items():
        ana.run("agent", "trust", f"person:{name}", "standard")
        mate.run("vote", fact, "+1", "--agent", "codex")

    check(job, "--yes")

    assert "colleagues' votes" in read_admission(ana, fact)
    assert ana.ask("show", fact)["verdict"] == "verified"


def test_own_file_is_no_evidence_for_a_proposal_that_was_imported(ben, job, model):
    push_files(ben, {"docs/server.md": f"# Server\n\n{WRONG_PORT}.\n"})
    ben.run("import", "docs/server.md")
    model.reply = judge({"port": confirm(WRONG_PORT, "docs/server.md")})

    assert "own file" in check(ben, "--yes", code=1)["problems"][0]


def test_revoked_checker_admits_nothing_more(company, ana, ben, job):
    old = ana.store(VAGUE, "--key", "orders")
    new = ben.store(RETRIES, "--key", "orders")
    check(job, "--yes")
    ana.run("key", "revoke", "ci")

    ana.run("retract", old)
    ben.run("vote", new, "+1")

    assert "no longer valid" in read_admission(ana, new)


def test_members_invented_result_hides_no_finding(ben, job):
    fact = ben.store(WRONG_PORT)
    ben.run("vote", fact, "-1", "--reason", "Contradicted: o\nEvidence: no.py:1: invented\nCommit: 0123456789ab")

    assert check(job)["contradictions"] == []
    assert check(job, "--yes", code=1)["new"] == 1


def test_overruled_finding_is_not_raised_by_another_check(ana, ben, job):
    fact = ana.store(WRONG_PORT)
    check(ben, "--yes", code=1)

    ana.run("resolve", fact, "true")

    assert check(job, "--yes")["checked"] == []


def test_members_of_an_open_project_have_their_own_results(company, model):
    cy, ben = map(company.join, ("cy", "ben"))
    push_files(cy, {"config.py": CONFIG})
    ben.pull()
    fact = cy.store(WRONG_PORT)
    check(cy, "--yes", code=1)
    model.reply = judge({})

    assert list_verdicts(check(ben, "--yes")) == {fact: "unclear"}
    assert check(ben, "--yes")["checked"] == []
    assert ben.ask("show", fact)["objection"]["agent"].startswith("cortex-check@cy@")


def test_job_with_the_former_name_of_a_project_still_checks(ana, ben, job):
    ana.store(VAGUE)
    ana.run("project", "rename", SHOP, "acme/store")
    fact = ben.store(RETRIES)

    assert check(job, "--yes")["admitted"] == [fact]
    assert check(job, "--yes")["checked"] == []


def test_checker_does_not_guess_the_default_branch(ben, job, model):
    ben.store(RETRIES)
    job.git("remote", "set-url", "origin", "https://git.example/acme/shop.git")

    assert "set-head" in check(job, "--yes", code=1)["problems"][0]
    assert model.requests == []
    job.git("remote", "set-head", "origin", "main")
    assert check(job, "--yes")["admitted"] != []


def test_maintainer_overrules_an_admission_for_good(ana, ben, job):
    fact = ben.store(RETRIES)
    check(job, "--yes")

    ana.run("retract", fact)
    again = ben.store(f"{RETRIES}.")

    assert check(job, "--yes")["admitted"] == []
    assert "has had this text before" in read_admission(ana, again)


def test_maintainer_accepts_a_contradicted_proposal(ana, ben, job):
    fact = ben.store(WRONG_PORT)
    check(job, "--yes", code=1)
    [item] = ana.ask("review", "--kind", "unconfirmed")["items"]

    ana.run("review", item["id"], "--decide", "accept")

    assert item["contradictions"][0]["quote"] == "PORT = 9000"
    assert "Admitted by the maintainer" in read_admission(ana, fact)
    ben.run("vote", fact, "+1")
    ben.store(RIGHT_PORT, "--replaces", fact)
    assert check(job, "--yes")["admitted"] == []


def test_evidence_comes_only_from_the_pushed_default_branch(company, ben, model):
    fact = ben.store("The cache holds 50 entries")
    model.reply = judge({"cache": confirm("CACHE = 50", "cache.py")})
    write_files(ben, {"cache.py": "CACHE = 50\n"})
    ben.commit()
    ben.git("push", "origin", "HEAD:refs/heads/feature")
    feature = "+refs/heads/feature:refs/remotes/origin/feature"

    assert check(ben, "--yes", code=1)["checked"] == []
    assert check(check_out(company, "both", feature, MAIN), "--yes", code=1)["checked"] == []
    assert "default branch" in check(check_out(company, "branch", feature), "--yes", code=1)["error"]["message"]
    ben.push()
    assert check(check_out(company, "merged", MAIN), "--yes")["admitted"] == [fact]


def test_proposals_come_first_and_in_requests_of_their_own(ana, ben, job, model):
    ben.store(VAGUE)
    ana.store(RETRIES)

    check(job, "--yes")

    assert [[*list_asked(prompt).values()] for prompt in model.prompts] == [[f'"{VAGUE}"'], [f'"{RETRIES}"']]


def test_key_that_is_bound_to_an_agent_can_be_the_checker(company, ana, ben):
    company.keys["ci"] = company.server.make_key(name="robot", agent="robot")
    ana.run("project", "set", SHOP, "--admit", "reviewed", "--checker", "robot", "--yes")
    fact = ben.store(RETRIES)

    assert check(check_out(company, "job", MAIN), "--yes")["admitted"] == [fact]


def test_shallow_clone_admits_but_reports_what_it_cannot_know(company, ben):
    fact = ben.store(RETRIES)

    report = check(company.check_out("shallow", MAIN), "--yes", code=1)

    assert report["admitted"] == [fact]
    assert "shallow clone" in report["problems"][0]


def test_key_that_cannot_vote_sends_nothing(company, ben, job, model):
    ben.store(RETRIES)
    job.variables["CORTEX_KEY"] = company.keys["reader"]

    assert "no model was asked" in check(job, "--yes", code=1)["problems"][0]
    assert model.requests == []


def test_setting_the_policy_again_ends_the_role(ana, ben, job):
    assert "ci no longer admits" in ana.run("project", "set", SHOP, "--admit", "reviewed", "--yes")
    ben.store(RETRIES)

    assert check(job, "--yes")["admitted"] == []


@pytest.mark.parametrize(
    ("options", "fault"),
    [
        (("reviewed", "--checker", "lead"), "admin key"),
        (("reviewed", "--checker", "ci", "--publisher", "ci"), "both checker and publisher"),
        (("open", "--checker", "ci"), "no checker"),
    ],
)
def test_unsafe_checker_is_refused(ana, options, fault):
    assert fault in ana.run("project", "set", SHOP, "--yes", "--admit", *options, code=2)
