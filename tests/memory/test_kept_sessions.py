"""Agent sessions stored by hooks do not crowd out facts, and are found by queries about past work."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cortex.ops.search.recall import Recall
from cortex.ops.search.search import SearchFacts
from memory_harness import Clock, Memory

# A question, the fact that answers it, and a file and a commit of a session about the same thing.
SUBJECTS = (
    ("When do invoices go out?", "Invoices go out on the 3rd of each month", "billing/invoices.py", "Round totals"),
    ("Which database do we use in production?", "Production runs on PostgreSQL 16", "db/pool.py", "Close the pool"),
    ("How are releases signed?", "Releases are signed with the key in the office safe", "release.sh", "Sign tags too"),
    ("Where do the backups go?", "Backups go to the NAS in the cellar every night", "ops/backup.sh", "Skip caches"),
    ("Who approves a deployment?", "Each deployment needs Ana's approval", "ci/deploy.yml", "Deploy from tags alone"),
    ("What is the rate limit of the API?", "The API allows 100 requests a minute", "api/limits.py", "Count by key"),
    ("Which port does the staging server use?", "The staging server listens on port 8443", "staging.env", "Raise it"),
    ("How long do login tokens last?", "Login tokens last 30 minutes", "auth/tokens.py", "Renew tokens in time"),
    ("Why is the parser so slow on Windows?", "On Windows the virus scanner slows the parser", "parse.py", "Read whole"),
    ("What colour do charts use for errors?", "Charts show errors in orange", "ui/charts.ts", "Draw a legend"),
    ("Do we squash commits when we merge?", "Merge without squashing: history matters", "CONTRIBUTING.md", "Say how"),
)  # fmt: skip


@pytest.fixture
def memory(tmp_path: Path) -> Iterator[Memory]:
    """The facts alone."""
    with Memory(tmp_path / "memory.db", tmp_path / "home", Clock(), embedder_kind="none") as opened:
        for _, fact, _, _ in SUBJECTS:
            opened.store(fact)
        yield opened


def keep_sessions(memory: Memory, *, older: bool) -> None:
    """Fifty sessions, as hooks keep them now, or with the prompts that they used to keep."""
    for number in range(50):
        question, fact, file, commit = SUBJECTS[number % len(SUBJECTS)]
        asked = f"Session in Claude Code. Asked: “{question}” “{question}”" if older else "Session in Claude Code."
        lines = (asked, f"Files written: {file}", f"Commits: {number:07x} {commit}", f"Last answer: “{fact}.”")
        memory.store("\n".join(lines), type="episode", key=f"session {number:08x}", source="claude-code")


def first(memory: Memory, question: str) -> str:
    """What a search finds first."""
    return memory.call(SearchFacts(query=question)).hits[0].fact.content


@pytest.mark.parametrize("older", [False, True])
def test_fifty_sessions_do_not_lower_fact_ranking(memory: Memory, older: bool) -> None:
    right = [fact for question, fact, _, _ in SUBJECTS if first(memory, question) == fact]
    assert len(right) >= 9

    keep_sessions(memory, older=older)

    assert right == [fact for question, fact, _, _ in SUBJECTS if first(memory, question) == fact]
    for question, fact, _, _ in SUBJECTS:
        recalled = memory.call(Recall(query=question)).facts
        assert fact not in right or fact == recalled[0].content


@pytest.mark.parametrize(
    ("question", "told"),
    [
        ("what did we do about the rate limits", "api/limits.py"),
        ("did we already fix the legend of the charts", "Draw a legend"),
        ("was haben wir gestern an den invoices gemacht", "billing/invoices.py"),
        ("which session touched ops/backup.sh", "ops/backup.sh"),
        ("have we renewed the login tokens", "auth/tokens.py"),
        ("who rounded the invoice totals", "Round totals"),
        ("ops/backup.sh", "ops/backup.sh"),
        ("tokens.py 昨天做了什么", "auth/tokens.py"),
    ],
)
def test_query_about_past_work_finds_the_session(memory: Memory, question: str, told: str) -> None:
    keep_sessions(memory, older=False)

    hits = memory.call(SearchFacts(query=question)).hits[:3]
    recalled = memory.call(Recall(query=question)).facts[:3]

    assert told in "".join(hit.fact.content for hit in hits)
    assert told in "".join(fact.content for fact in recalled)


@pytest.mark.parametrize("question", ["When are sessions removed?", "which files do we commit", "sessions"])
def test_a_fact_about_sessions_or_commits_stays_first(memory: Memory, question: str) -> None:
    fact = "Sessions are removed after a week, so never commit their files"
    memory.store(fact)
    memory.store("Session in Codex\nCommits: 1 Close the pool", type="episode", key="session 1")

    assert fact == first(memory, question)


def test_sessions_do_not_lower_term_weights(memory: Memory) -> None:
    memory.store("The office closes at night")
    question = "are invoices printed at night"
    assert "Invoices" in first(memory, question)

    for number in range(50):
        memory.store(f"Commits: {number} Round invoices", type="episode", key=f"session {number}")

    assert "Invoices" in first(memory, question)


def test_one_word_in_common_finds_no_session(memory: Memory) -> None:
    memory.store("Commits: 1 Close the pool", type="episode", key="session 1")

    assert memory.call(SearchFacts(query="did purple giraffes swim in the pool")).hits == []


@pytest.mark.parametrize(
    "question",
    [
        "What did we do in the last session?",
        "where did we leave off",
        "Let's continue where we left off",
        "Woran haben wir zuletzt gearbeitet?",
        "¿Qué hicimos la última vez?",
        "Qu'avons-nous fait la dernière fois ?",
        "上次做了什么",
        "前回は何をしましたか",
    ],
)
def test_without_a_subject_the_last_sessions_come_first(memory: Memory, question: str) -> None:
    keep_sessions(memory, older=False)

    hits = memory.call(SearchFacts(query=question)).hits

    assert [hit.fact.key for hit in hits[:3]] == ["session 00000031", "session 00000030", "session 0000002f"]


def test_yesterday_and_today_find_different_sessions(memory: Memory) -> None:
    for day, what in enumerate(("Close the pool", "Open the pool late", "Drop the pool")):
        memory.store(f"Commits: {day:07x} {what}", type="episode", key=f"session {day}")
        memory.clock.advance(days=day < 2)

    hits = memory.call(SearchFacts(query="what did we do to the pool yesterday")).hits

    assert "Open the pool late" in next(hit.fact.content for hit in hits if hit.fact.type == "episode")


def test_a_session_comes_after_the_facts_and_by_its_type(memory: Memory) -> None:
    keep_sessions(memory, older=False)

    found = memory.call(SearchFacts(query="invoices total")).hits
    asked_for = memory.call(SearchFacts(query="invoices", types=["episode"])).hits

    assert list(dict.fromkeys(hit.fact.type for hit in found)) == ["knowledge", "episode"]
    assert {hit.fact.type for hit in asked_for} == {"episode"}
    assert sorted((hit.score for hit in found), reverse=True) == [hit.score for hit in found]


def test_new_session_invalidates_a_cached_result(memory: Memory) -> None:
    question = SearchFacts(query="what did we do last time")
    memory.store("Commits: 1 Close the pool", type="episode", key="session 1")
    memory.call(question)
    memory.clock.advance(minutes=1)

    memory.store("Commits: 2 Rename the parser", type="episode", key="session 2")

    assert memory.call(question).hits[0].fact.key == "session 2"


def test_manually_stored_episode_ranks_as_a_normal_fact(memory: Memory) -> None:
    memory.store("Ana moved the invoices of March by hand", type="episode")

    assert first(memory, "invoices of March") == "Ana moved the invoices of March by hand"


def test_briefing_shows_the_last_session_with_activity(memory: Memory) -> None:
    keep_sessions(memory, older=True)
    memory.store("Session in Codex. Asked: “hi”\nLast answer: “Hello!”", type="episode", key="session greeting")

    told = [fact.key for fact in memory.call(Recall()).facts if fact.type == "episode"]

    assert told == ["session 00000031"]
