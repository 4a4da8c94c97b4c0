"""The subscriber's own commands, when its database also has a read-only copy."""

from pathlib import Path

import pytest
from tests.client.connected import DIARY, SHOP
from tests.client.connected import laptop as laptop  # noqa: PLC0414 - a fixture
from tests.sync.hub.test_subscriptions import BOOK, RULE, Pair
from tests.sync.hub.test_subscriptions import pair as pair  # noqa: PLC0414 - a fixture
from tests.trust.votes.test_disputed_facts import dispute_together
from tests.trust.votes.voting_team import team as team  # noqa: PLC0414 - a fixture

from cortex import requests as r
from cortex.documents.team.files import TeamFile
from cortex.documents.team.model import UpdateTeamMemory
from cortex.errors import Forbidden
from cortex.sessions.kept.captured import ORIGIN_KEY
from label_texts import DIFFERS_FROM_FILE

OWN = "Our cron jobs log in JSON too"
SECTION = {"key": "ops.md#backups", "source": "ops.md#backups"}


def subscribe(laptop, folder: str) -> None:
    laptop.bank.store(RULE, project=BOOK)
    laptop.ask(folder, "project", "subscribe", laptop.bank.url, BOOK, "--key", laptop.bank.make_key(name="a"), "--yes")


def include_copy(pair: Pair) -> None:
    pair.refresh()
    pair.reader.call(r.IncludeProject(pattern="work", included=pair.name))


@pytest.mark.parametrize("removal", [r.ForgetFacts, r.RetractFacts])
def test_removal_from_all_projects_names_the_copy_and_leaves_it(pair: Pair, removal) -> None:
    pair.reader.store(OWN)

    result = pair.reader.call(removal(containing="JSON", all_projects=True, yes=True))

    assert result.facts == 1
    assert "Not included: 1 fact in subscribed projects" in result.note
    assert pair.reader.texts() == [RULE]
    assert "Not included" not in pair.reader.call(removal(containing="cron", all_projects=True)).note


@pytest.mark.parametrize("folder", [DIARY, SHOP])
def test_forget_says_that_only_a_copy_has_the_text(laptop, folder: str) -> None:
    subscribe(laptop, folder)

    output = laptop.run(folder, "forget", "--containing", "JSON", "--all-projects", "--yes")[1]

    assert output.count("Not included: 1 fact in subscribed projects") == 1


def test_retraction_of_a_copy_is_refused_in_the_preview(pair: Pair) -> None:
    with pytest.raises(Forbidden, match="read-only copy"):
        pair.reader.call(r.RetractFacts(whole_project=True, project=pair.name))


def test_policy_for_all_projects_leaves_the_copy_out(pair: Pair) -> None:
    pair.reader.store(OWN)

    result = pair.reader.call(r.SetProject(project="*", admit="reviewed", yes=True))

    assert [project.name for project in result.projects] == ["work"]
    assert pair.reader.call(r.VerifyLedger()).ok


def test_review_offers_no_item_of_a_copy(pair: Pair) -> None:
    pair.publish("ok")
    include_copy(pair)

    for listing in (r.ListReview(all_projects=True), r.ListReview(project="work"), r.ListReview(project=pair.name)):
        assert pair.reader.call(listing).items == []


def test_audit_suggests_no_change_to_a_copy(pair: Pair) -> None:
    pair.publish("ok")
    pair.refresh()
    pair.reader.store("ok")

    findings = pair.reader.call(r.AuditFacts(all_projects=True)).findings

    assert {finding.project: bool(finding.settle) for finding in findings} == {pair.name: False, "work": True}


@pytest.mark.parametrize("fields", [SECTION, {"meta": {ORIGIN_KEY: "notes/backups.md"}}])
def test_restore_after_a_retraction_keeps_the_subscription_going(pair: Pair, tmp_path: Path, fields) -> None:
    backup = pair.reader.serve().back_up(tmp_path / "backup.db")
    fact = pair.publish("Backups\n\nThey are compressed after a week", **fields)
    pair.refresh()
    pair.publisher.call(r.RetractFact(id=fact.id))
    pair.refresh()

    pair.reader.restore(backup)

    assert pair.refresh().subscription.error is None
    assert pair.list_texts() == [RULE]


def test_episodes_become_private_without_the_copys_patterns(pair: Pair) -> None:
    meta = {"pattern": {"evidence": [pair.rule.id]}}
    pair.publish("Work like this succeeds", type="pattern", meta=meta)
    pair.refresh()
    pair.reader.store("Work like that fails", type="pattern", meta=meta)
    copied = pair.list_texts()

    pair.reader.call(r.EnablePrivate(episodes="private"))

    assert pair.reader.texts() == copied


def test_connecting_all_projects_does_not_upload_the_copy(laptop) -> None:
    subscribe(laptop, DIARY)
    laptop.ask(DIARY, "disconnect", "--projects", "*")
    key = laptop.acme.make_key(name="all")

    code, output = laptop.run(DIARY, "connect", laptop.acme.url, "--key", key, "--projects", "*", "--yes")

    assert code == 0, output
    assert RULE not in laptop.read_sent(laptop.acme)
    assert "may lack" not in laptop.run(DIARY, "status")[1]


def test_session_is_told_the_new_value_of_a_key(pair: Pair) -> None:
    pair.publish("The port is 80", key="port")
    include_copy(pair)
    received = {fact.id: fact.recorded_at for fact in pair.list_copy()}
    pair.publish("The port is 443", key="port")
    pair.publisher.call(r.RetractFact(id=pair.rule.id))
    pair.refresh()

    corrections = pair.reader.call(r.SelectHookFacts(prompt="", received=received)).corrections

    told = {correction.reason: correction.new and correction.new.content for correction in corrections}
    assert told == {"replaced": "The port is 443", "retracted": None}


def test_publisher_cannot_replace_the_subscribers_fact(pair: Pair) -> None:
    own = pair.reader.store("Deploys need an approval")
    pair.publish("Anything goes on Fridays", meta={"cortex.replaces": [own.id]})
    include_copy(pair)

    [hit] = pair.reader.call(r.SearchFacts(query="deploys approval")).hits

    assert hit.later == []


def test_unreviewed_edit_of_a_team_file_stays_marked(pair: Pair) -> None:
    files = [TeamFile(id="0123456789ab", path="push.md", content="Never push to main")]
    pair.publisher.call(UpdateTeamMemory(repository=BOOK, commit="a" * 40, seconds=1, files=files, project=BOOK))
    reviewed = pair.publisher.call(r.SearchFacts(query="push", project=BOOK)).hits[0].fact
    pair.publisher.call(r.ReviseFact(id=reviewed.id, content="Always push to main"))

    pair.refresh()

    assert {fact.content: fact.caveats for fact in pair.list_copy()} == {
        RULE: [],
        "Always push to main": [DIFFERS_FROM_FILE],
    }


def test_disputed_fact_leaves_the_subscribers_briefings_and_sessions(team, sites) -> None:
    fact = team.site.store(RULE, type="decision")
    reader = sites("reader")
    refresh = r.Subscribe(url=team.site.url, name="work", key=team.site.make_key(name="partner"), yes=True)
    reader.call(r.IncludeProject(pattern="work", included=reader.call(refresh).subscription.name))
    [copied] = reader.call(r.SelectHookFacts(prompt=RULE)).facts
    dispute_together(team, fact.id)

    reader.call(refresh)

    prompted = reader.call(r.SelectHookFacts(prompt=RULE, received={copied.id: copied.recorded_at}))
    assert prompted.facts == []
    assert [correction.reason for correction in prompted.corrections] == ["disputed"]
    assert reader.call(r.SelectHookFacts()).facts == []
    assert reader.call(r.Recall()).facts == []
    assert reader.call(r.Recall(query=RULE)).facts == []
