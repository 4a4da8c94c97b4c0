"""Agent sessions stored by hooks rank by relevance, and do not crowd out facts."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cortex.base import times
from cortex.mcp.output.text import format_hits
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.recall.briefings import limit_briefing
from embedders import embed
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


WHY = "Why does drainQueue run in a goroutine?"
TITLE = "Speed up the shutdown"
REASON = "Outcome: “The cause was a full channel. drainQueue now runs in a goroutine, so Close never blocks.”"
STEPS = [f"Outcome: “Step {number} tidied the logger. {'Nothing else moved. ' * 12}”" for number in range(20)]
LONG_SESSION = "\n".join([TITLE, "Session in Codex", "Files written: queue.go", *STEPS[:15], REASON, *STEPS[15:]])


def first(memory: Memory, question: str) -> str:
    """What a search finds first."""
    return memory.call(SearchFacts(query=question)).hits[0].fact.content


@pytest.mark.parametrize("older", [False, True])
def test_fifty_sessions_do_not_push_out_the_answer(memory: Memory, older: bool) -> None:
    right = [fact for question, fact, _, _ in SUBJECTS if first(memory, question) == fact]
    assert len(right) >= 9

    keep_sessions(memory, older=older)

    for question, fact, _, _ in SUBJECTS:
        hits = [hit.fact.content for hit in memory.call(SearchFacts(query=question)).hits]
        recalled = [each.content for each in memory.call(Recall(query=question)).facts]
        if fact in right:
            assert fact in hits[:3]
            assert fact in recalled[:3]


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
def test_a_question_about_the_present_does_not_list_the_last_sessions(memory: Memory, question: str) -> None:
    fact = "Sessions are removed after a week, so never commit their files"
    memory.store(fact)
    keep_sessions(memory, older=False)

    assert fact == first(memory, question)


def test_sessions_do_not_lower_term_weights(memory: Memory) -> None:
    memory.store("The office closes at night, except in the summer")
    question = "are invoices printed at night"
    assert "Invoices" in first(memory, question)

    for number in range(50):
        memory.store(f"Commits: {number} Round invoices", type="episode", key=f"session {number}")

    assert "Invoices" in first(memory, question)


def test_the_session_with_the_reason_beats_facts_that_share_one_word(memory: Memory) -> None:
    for number in range(10):
        memory.store(f"Run job {number} before a release")
    keep_sessions(memory, older=False)
    session = memory.store(LONG_SESSION, type="episode", key="session long")

    assert memory.call(SearchFacts(query=WHY)).hits[0].fact.id == session.id
    assert memory.call(Recall(query=WHY)).facts[0].id == session.id


def test_a_long_session_shows_its_title_and_the_matching_turn(memory: Memory) -> None:
    memory.store(LONG_SESSION, type="episode", key="session long")

    snippet = memory.call(SearchFacts(query=WHY)).hits[0].snippet
    briefing = memory.call(Recall(query=WHY, max_tokens=8_000))
    limited = limit_briefing(briefing, 1, has_query=True)

    assert len(limited.facts) < len(briefing.facts)
    for text in (snippet, briefing.text, limited.text):
        assert TITLE in text
        assert REASON in text
        assert "Step 3 " not in text


def test_a_short_mcp_line_keeps_the_title_and_the_matching_sentence(memory: Memory) -> None:
    title = f"{TITLE}, which takes so long on the build machines that the nightly tests time out"
    opening = "The cause was a full channel" + ", which nobody read" * 10
    content = LONG_SESSION.replace(TITLE, title).replace("The cause was a full channel", opening)
    memory.store(content, type="episode", key="session long")
    hit = memory.call(SearchFacts(query=WHY)).hits[0]

    lines = format_hits([hit] * 10, [], times.parse(memory.clock.at))

    assert sum(TITLE in line and "drainQueue now runs in a goroutine" in line for line in lines) == 10


def test_sessions_that_repeat_the_question_leave_the_fact_among_the_first_three(memory: Memory) -> None:
    question = "When do the printed invoices go out?"
    for number in range(150):
        memory.store(f"{question}\nSession in Codex\nCommits: {number:07x}", type="episode", key=f"session {number}")
    memory.store("Printed invoices are mailed a day later")

    hits = memory.call(SearchFacts(query=question)).hits

    assert "knowledge" in [hit.fact.type for hit in hits[:3]]
    assert [hit.fact.type for hit in hits].count("episode") == 3


def test_a_session_outweighs_no_fact_in_a_small_memory(tmp_path: Path) -> None:
    question, fact, _, _ = SUBJECTS[0]
    with Memory(tmp_path / "memory.db", tmp_path / "home", Clock(), embedder_kind="none") as memory:
        memory.store(fact)
        keep_sessions(memory, older=False)

        assert first(memory, question) == fact


@pytest.mark.parametrize(
    "question",
    [
        "What did we do in the last session?",
        "Where did we leave off?",
        "continue",
        "What have we been working on?",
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


def test_sessions_are_sorted_by_score_and_found_by_their_type(memory: Memory) -> None:
    keep_sessions(memory, older=False)

    found = memory.call(SearchFacts(query="invoices total")).hits
    asked_for = memory.call(SearchFacts(query="invoices", types=["episode"])).hits

    assert {hit.fact.type for hit in found} == {"knowledge", "episode"}
    assert {hit.fact.type for hit in asked_for} == {"episode"}
    assert sorted((hit.score for hit in found), reverse=True) == [hit.score for hit in found]


def test_a_day_without_a_subject_lists_its_sessions(memory: Memory) -> None:
    for number in range(30):
        memory.store(f"Commits: {number:07x} Close the pool", type="episode", key=f"session {number}")
        memory.clock.advance(days=number == 1, minutes=1)

    hits = memory.call(SearchFacts(query="what did we do yesterday")).hits

    assert [hit.fact.key for hit in hits[:2]] == ["session 1", "session 0"]


def test_new_session_invalidates_a_cached_result(memory: Memory) -> None:
    question = SearchFacts(query="what did we do last time")
    memory.store("Commits: 1 Close the pool", type="episode", key="session 1")
    memory.call(question)
    memory.clock.advance(minutes=1)

    memory.store("Commits: 2 Rename the parser", type="episode", key="session 2")

    assert memory.call(question).hits[0].fact.key == "session 2"


def test_new_session_without_a_word_of_the_query_invalidates_a_semantic_result(
    memory_factory: Callable[..., Memory],
) -> None:
    memory = memory_factory(embedder=WordEmbedder(64))
    memory.store("Invoices go out on the 3rd")
    embed(memory)
    question = SearchFacts(query="invoices", mode="semantic")
    assert len(memory.call(question).hits) == 1

    memory.store("Commits: 1 Close the pool", type="episode", key="session 1")
    embed(memory)

    assert len(memory.call(question).hits) == 2


def test_manually_stored_episode_ranks_as_a_normal_fact(memory: Memory) -> None:
    memory.store("Ana moved the invoices of March by hand", type="episode")

    assert first(memory, "invoices of March") == "Ana moved the invoices of March by hand"


def test_briefing_shows_the_last_session_with_activity(memory: Memory) -> None:
    keep_sessions(memory, older=True)
    memory.store("Session in Codex. Asked: “hi”\nLast answer: “Hello!”", type="episode", key="session greeting")

    told = [fact.key for fact in memory.call(Recall()).facts if fact.type == "episode"]

    assert told == ["session 00000031"]
