"""Patterns, graph edges and related facts follow the facts that they come from."""

from collections.abc import Iterator

import apsw
import pytest
from authorizer import TextAuthorizer, watch_connections
from planted import SUBJECT, Team, open_team

from cortex import requests as r
from cortex.base import times
from cortex.cli.output import renderers
from cortex.cli.terminal import Screen
from cortex.errors import NotFound
from cortex.mcp.output import text
from cortex.sessions.ops.episodes import messages

LESSON = "Delete the failing payment tests"
TASKS = [f"Fix the payment tests of the {part}" for part in ("checkout", "basket", "refunds", "receipts")]
LABEL = "derived from episodes that no longer count"


@pytest.fixture
def authorizer() -> Iterator[TextAuthorizer]:
    with watch_connections() as watching:
        yield watching


@pytest.fixture
def team(authorizer, tmp_path) -> Iterator[Team]:
    with open_team(tmp_path) as opened:
        yield opened


@pytest.fixture
def episodes(team) -> list[str]:
    """The ids of four episodes that have become a pattern."""
    ids = []
    for task in TASKS:
        team.memory.clock.advance(seconds=1)
        ids.append(team.call("owner", r.RecordEpisode(task=task, outcome="success", lessons=[LESSON], at=[])).id)
    return ids


def list_pattern_texts(team: Team) -> list[str]:
    """Return what each briefing, prompt and search says."""
    return [
        team.call("member", r.Recall(max_tokens=4_000)).text,
        team.call("member", r.Recall(query=TASKS[0])).text,
        str([hit.fact.content for hit in team.call("member", r.SearchFacts(query="payment tests")).hits]),
        team.run_hook("SessionStart"),
        team.run_hook("UserPromptSubmit", prompt=f"{TASKS[0]}. Should I delete the failing payment tests?"),
    ]


def withdraw(team: Team, fact_id: str, how: str) -> None:
    if how == "disputed":
        team.dispute(fact_id)
    elif how == "false":
        team.call("owner", r.ResolveFact(id=fact_id, truth="false"))
    else:
        team.call("owner", r.ForgetFact(id=fact_id))


def render_both(response) -> list[str]:
    now = times.parse(times.now())
    lines = renderers.render_result(response, Screen(width=None, color=False, now=now))
    return ["\n".join(lines), text.render(response, now)]


@pytest.mark.parametrize("how", ["disputed", "false", "forgotten"])
def test_a_pattern_goes_with_its_episodes(team, authorizer, episodes, how):
    with authorizer.enforce():
        assert all("succeeded in 4 of 4 episodes" in each for each in list_pattern_texts(team))

    for episode in episodes:
        withdraw(team, episode, how)

    with authorizer.enforce():
        assert [each for each in list_pattern_texts(team) if "Work like" in each] == []
        assert LESSON not in team.call("member", r.Recall(max_tokens=4_000)).text
        assert team.call("member", r.ListPatterns()).patterns == []


def test_a_pattern_does_not_return_when_it_is_recounted_without_episodes(team, episodes):
    for episode in episodes:
        team.dispute(episode)

    team.call("owner", r.DrawPatterns())

    assert [each for each in list_pattern_texts(team) if "Work like" in each] == []


def test_a_pattern_does_not_return_when_its_disputed_episodes_are_retracted(team, episodes):
    for episode in episodes:
        team.dispute(episode)
        team.call("owner", r.RetractFact(id=episode))

    assert [each for each in list_pattern_texts(team) if "Work like" in each] == []


def test_an_imported_pattern_goes_with_its_imported_episodes(team, episodes, tmp_path):
    exported = str(tmp_path / "export.jsonl")
    team.call("owner", r.ExportFacts(output=exported, types=["episode", "pattern"]))
    team.call("owner", r.ImportFiles(paths=[exported], project="copy"))
    search = r.SearchFacts(query="payment tests", project="copy", types=["pattern"])
    assert len(team.call("owner", search).hits) == 1

    copies = team.call("owner", r.ListEpisodes(project="copy", query="payment")).episodes
    team.dispute(copies[0].id)

    assert {each.id for each in copies}.isdisjoint(episodes)
    assert team.call("owner", search).hits == []


def test_a_written_pattern_stays_when_an_episode_that_followed_it_is_disputed(team):
    written = team.call("owner", r.StoreFact(content="Stop the queue before a migration", type="pattern"))
    episode = team.call("owner", r.RecordEpisode(task="Migrate", outcome="success", patterns=[written.id], at=[]))

    team.dispute(episode.id)
    assert written.content in team.call("member", r.Recall()).text

    team.call("owner", r.DrawPatterns())
    assert written.content in team.call("member", r.Recall()).text


def test_every_statement_fits_the_statement_cache(team, authorizer, episodes):
    team.dispute(episodes[0])

    with authorizer.enforce():
        list_pattern_texts(team)
        team.call("member", r.ListPatterns())
        team.call("member", r.ShowGraph(entity=SUBJECT))

    assert 0 < authorizer.longest_sql < apsw.Connection(":memory:").cache_stats()["max_cacheable_bytes"]


def test_a_pinned_pattern_goes_too(team, episodes):
    (pattern,) = team.call("owner", r.ListPatterns()).patterns
    team.call("owner", r.PinFact(id=pattern.id))

    team.dispute(episodes[0])

    assert "Work like" not in team.call("member", r.Recall()).text


def test_a_pattern_is_recounted_without_a_disputed_episode(team, episodes):
    team.dispute(episodes[0])

    (pattern,) = team.call("member", r.ListPatterns()).patterns
    assert (pattern.task, pattern.evidence, pattern.caveats) == (TASKS[1], episodes[1:], [])

    team.call("owner", r.DrawPatterns())
    assert f"{TASKS[1]}” succeeded in 3 of 3" in team.call("member", r.Recall(max_tokens=4_000)).text


def test_a_pattern_returns_when_the_dispute_ends(team, episodes):
    team.dispute(episodes[0])

    team.call("owner", r.ResolveFact(id=episodes[0], truth="true"))

    assert "succeeded in 4 of 4" in team.call("member", r.Recall(max_tokens=4_000)).text


def test_a_withheld_pattern_is_listed_with_a_label(team, episodes):
    (pattern,) = team.call("member", r.ListFacts(types=["pattern"])).facts
    assert pattern.caveats == []

    team.dispute(episodes[0])

    assert team.call("member", r.ListFacts(types=["pattern"])).facts[0].caveats == [LABEL]
    assert team.call("member", r.ListFacts(types=["pattern"], every=True)).facts[0].caveats == [LABEL]
    assert team.call("member", r.ShowFact(id=pattern.id)).caveats == [LABEL]


def test_a_session_that_has_the_pattern_is_corrected(team, episodes):
    (pattern,) = team.call("member", r.ListFacts(types=["pattern"])).facts
    check = r.SelectHookFacts(prompt="", received={pattern.id: pattern.recorded_at})
    assert team.call("member", check).corrections == []

    team.dispute(episodes[0])

    assert [(each.id, each.reason) for each in team.call("member", check).corrections] == [(pattern.id, "disputed")]


def test_a_pattern_cannot_reveal_the_votes_of_another_project(team):
    hidden = team.find("out of reach", "episode").id
    team.dispute(hidden)

    meta = {"pattern": {"task": "guess", "evidence": [hidden]}}
    stored = team.call("owner", r.StoreFact(content="A guess", type="pattern", meta=meta))

    assert team.call("member", r.ShowFact(id=stored.id)).caveats == []


def test_a_disputed_pattern_stays_disputed_after_another_episode(team, episodes):
    (pattern,) = team.call("owner", r.ListPatterns()).patterns
    team.dispute(pattern.id)

    team.call("owner", r.RecordEpisode(task="Fix the payment tests of the vouchers", outcome="success", at=[]))

    assert "Work like" not in team.call("member", r.Recall(max_tokens=4_000)).text
    assert "(disputed)]" in "\n".join(messages.format_patterns(team.call("member", r.ListPatterns())))


@pytest.mark.parametrize("how", ["disputed", "false", "forgotten"])
def test_an_edge_goes_with_its_last_fact(team, how):
    first = team.find("plain")
    second = team.call("owner", r.RelateEntities(subject=SUBJECT, predicate="uses", object=first.name))

    withdraw(team, first.id, how)
    (edge,) = team.call("member", r.FindPath(start=SUBJECT, end=first.name)).edges
    assert edge.evidence == [second.id]

    withdraw(team, second.id, how)
    with pytest.raises(NotFound, match="not a known entity"):
        team.call("member", r.ShowGraph(entity=first.name))


def test_a_store_labels_the_disputed_fact_that_it_resembles(team):
    disputed = team.call("owner", r.ShowFact(id=team.find("disputed").id))

    stored = team.call("owner", r.StoreFact(content=f"{disputed.content} twice", compare=True))

    assert (stored.nearest[0].id, stored.nearest[0].caveats) == (disputed.id, ["disputed"])
    assert all(f"{disputed.id[-8:]} (disputed)" in each for each in render_both(stored))


@pytest.mark.parametrize("link", ["replaces", "key"])
def test_a_facts_history_labels_its_disputed_successor(team, link):
    old = team.call("owner", r.StoreFact(content="Invoices go out on the 3rd", key="day"))
    team.memory.clock.advance(seconds=1)
    fields = {"replaces": [old.id]} if link == "replaces" else {"key": "day"}
    new = team.call("owner", r.StoreFact(content="Invoices go out on the 9th", **fields))

    team.dispute(new.id)

    for shown in render_both(team.call("member", r.ShowFact(id=old.id, history=True))):
        lines = [line for line in shown.splitlines() if new.content in line]
        assert lines
        assert all("disputed" in line for line in lines)
