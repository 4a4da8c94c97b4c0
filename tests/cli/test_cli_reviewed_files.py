"""Team files, followed files, `private share` and `connect` in a reviewed project."""

import pytest
from tests.cli.teams import Teammate
from tests.cli.test_cli_project_documents import REFRESH, SHOP, Company, brief, read
from tests.cli.test_cli_project_documents import ana as ana  # noqa: PLC0414 - a fixture
from tests.cli.test_cli_project_documents import company as company  # noqa: PLC0414 - a fixture
from tests.cli.test_cli_published import NEW, publish

from cortex.memory.ops.facts.read import ListFacts
from cortex.trust.ops.admission.project_policy import SetProject

TUESDAY = "We deploy on Tuesdays"
THURSDAY = "We deploy on Thursdays"
REFUNDS = "Refunds need the approval of a second person"
TABS = "Indent with tabs in all scripts"


def require_review(company: Company) -> None:
    company.server.call(SetProject(project=SHOP, admit="reviewed", publishers=["ci"], yes=True))


def run_job(company: Company, name: str = "job", *options: str, code: int = 0) -> str:
    return company.check_out(name, "+HEAD:refs/remotes/origin/main").run(*REFRESH, *options, code=code)


def list_facts(company: Company) -> list[tuple[str, list[str]]]:
    return sorted((fact.content, fact.caveats) for fact in company.server.call(ListFacts(project=SHOP)).facts)


def join_as_maintainer(company: Company) -> Teammate:
    company.keys["dee"] = company.server.make_key(name="dee", scopes=["admin"])
    return company.join("dee")


@pytest.fixture
def ben(company: Company) -> Teammate:
    """A contributor who has followed the team's files since before the project was reviewed."""
    mate = company.join("ben")
    mate.write("deploy.md", TUESDAY)
    mate.push()
    mate.run("share", "--follow")
    require_review(company)
    return mate


def test_refresh_publishes_merged_team_files(company: Company, ben: Teammate) -> None:
    ben.edit("Tuesdays", "Thursdays")
    ben.push()

    assert "1 team file up to date" in run_job(company)
    assert list_facts(company) == [(THURSDAY, [])]


def test_refresh_reports_team_files_that_it_cannot_publish(company: Company, ben: Teammate) -> None:
    ben.edit("Tuesdays", "Thursdays")
    ben.git("commit", "--amend", "-am", "Rewrite")
    ben.git("push", "--force", "origin", "HEAD")

    assert "force-push" in run_job(company, code=1)
    assert list_facts(company) == [(TUESDAY, [])]
    run_job(company, "repair", "--replace")
    assert list_facts(company) == [(THURSDAY, [])]


def test_refresh_repairs_team_facts_after_a_restore(company: Company, ben: Teammate) -> None:
    dee = join_as_maintainer(company)
    backup = company.server.back_up(company.team.folder / "backup.db")
    ben.edit("Tuesdays", "Thursdays")
    ben.push()
    dee.run("share", "--follow")
    company.server.restore(backup)
    assert list_facts(company) == [(TUESDAY, [])]

    dee.run(*REFRESH)

    assert list_facts(company) == [(THURSDAY, [])]


def test_refresh_names_team_files_that_nobody_follows(company: Company, ana: Teammate) -> None:
    assert "cortex share --follow" not in run_job(company, "before")
    ana.write("deploy.md", TUESDAY)
    ana.push()

    assert "cortex share --follow" in run_job(company)
    assert (TUESDAY, []) not in list_facts(company)


def test_published_file_replaces_the_proposal_with_its_text(company: Company, ben: Teammate) -> None:
    ben.share(ben.store(REFUNDS))
    ben.store(TABS)
    ben.push()

    run_job(company)

    assert list_facts(company) == [(TABS, ["proposed, not admitted"]), (REFUNDS, []), (TUESDAY, [])]
    ben.edit("second", "third")
    ben.push()
    run_job(company, "later")
    assert [text for text, _ in list_facts(company)] == [TABS, REFUNDS.replace("second", "third"), TUESDAY]


def test_published_proposal_waits_if_it_would_end_another_fact(company: Company, ben: Teammate) -> None:
    old = join_as_maintainer(company).store("Refunds need no approval")
    ben.share(ben.store(REFUNDS, "--replaces", old))
    ben.store(THURSDAY, "--replaces", ben.ask("search", "deploy")["hits"][0]["fact"]["id"])
    ben.edit("Tuesdays", "Thursdays")
    ben.push()

    run_job(company)

    assert [text for text, caveats in list_facts(company) if caveats] == [REFUNDS]


def test_shared_preference_waits_and_is_pinned_on_admission(company: Company, ben: Teammate) -> None:
    dee = join_as_maintainer(company)

    output = ben.run("private", "share", ben.store(TABS, "--type", "preference"))

    assert "proposal" in output
    assert "is pinned" not in output
    assert ben.list_texts() == [TABS, TUESDAY]
    assert "1 proposal to decide" in brief(dee, "first")
    assert TABS not in dee.run("recall")
    assert "Accepting it also pins it" in dee.run("review", "--kind", "unconfirmed")
    dee.run("review", "--kind", "unconfirmed", "--decide", "accept", "--yes")
    assert TABS in dee.run("recall")


def test_sharing_in_the_review_says_that_it_proposes(ben: Teammate) -> None:
    ben.store(TABS, "--type", "preference")
    [item] = ben.ask("review", "--kind", "unshared")["items"]

    assert "proposal" in ben.run("review", item["id"], "--decide", "share")


def test_shared_fact_is_proposed_without_its_pin(company: Company, ben: Teammate) -> None:
    fact_id = ben.store(REFUNDS, "--private")
    ben.run("pin", fact_id)

    output = ben.run("private", "share", fact_id)

    assert "proposal" in output
    assert "pin is left out" in output
    assert ben.list_texts() == [REFUNDS, TUESDAY]


@pytest.mark.parametrize("is_reviewed", [True, False])
def test_connect_says_what_review_changes(company: Company, is_reviewed: bool) -> None:
    if is_reviewed:
        require_review(company)
    cy = company.team.join("cy", follow=False, CORTEX_AGENT="cy")
    cy.run("pin", cy.store(REFUNDS))
    connect = ("connect", company.server.url, "--key", company.keys["cy"])

    for output in (cy.run(*connect, code=1), cy.run(*connect, "--yes")):
        assert ("proposals" in output) == is_reviewed
        assert ("discards" in output) == is_reviewed
        assert ("your clone updates" in output) != is_reviewed
    [fact] = company.server.call(ListFacts(project=SHOP)).facts
    assert fact.pinned != is_reviewed


def test_contributor_is_told_why_files_are_not_updated(company: Company, ana: Teammate) -> None:
    require_review(company)
    assert "may not publish" not in ana.run("document", "list")
    publish(ana, NEW)

    assert "`cortex document list` says why" in read(ana)
    assert "may not publish" in ana.run("document", "list")
    assert "`write` key" not in ana.run(*REFRESH, code=1)
    ana.run("doctor")


def test_contributors_start_hook_repeats_no_import(company: Company, ana: Teammate, ben: Teammate) -> None:
    ana.pull()
    publish(ana, NEW)
    ben.pull()
    for member in (ana, ben):  # one follows the rules, the other the team's files
        read(member)
        read(member)
        company.server.paths.clear()
        brief(member, "first")
        assert set(company.server.paths) <= {"/v1/hook-facts", "/v1/review"}
