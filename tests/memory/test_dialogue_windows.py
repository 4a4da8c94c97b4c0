"""Incrementally updated dialogue windows equal a full rebuild."""

import itertools
import tempfile
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import Bundle, RuleBasedStateMachine, consumes, invariant, multiple, rule

from cortex.admin.database_file import Reindex
from cortex.admin.doctor import Diagnose
from cortex.base import limits
from cortex.memory.changes import derived_data
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.erasure.erasure import take_samples
from cortex.memory.ops.facts.projects import RenameProject
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFacts
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.search.search import Explanation
from embedders import MemoryFactory, embed, forget, search_semantic
from memory_harness import Clock, Memory
from sampling import examples

THREADS = (None, "a", "b")
places = st.one_of(st.none(), st.integers(0, 4))
texts = st.sampled_from(
    ["yes", "which car", "the blue one", "no " * 300, "word " * 400, "long " * 1_700, "今日は雨です"]
)


def rows(memory: Memory, sql: str) -> list[Any]:
    connection = memory.sql()
    try:
        return list(connection.execute(sql))
    finally:
        connection.close()


def in_order(memory: Memory) -> bool:
    """Whether the text index holds what the facts and windows say."""
    return [check.found for check in memory.call(Diagnose()).checks if check.name == "text index"] == [
        "it matches the facts"
    ]


def windows(memory: Memory) -> set[Any]:
    return set(rows(memory, "SELECT id, before_id, after_id FROM turn_window"))


class DialogueMachine(RuleBasedStateMachine):
    """Turns come in any order, change places, and go."""

    facts: Bundle[str] = Bundle("facts")
    retracted: Bundle[str] = Bundle("retracted")

    def __init__(self) -> None:
        super().__init__()
        self.stack = ExitStack()
        folder = Path(self.stack.enter_context(tempfile.TemporaryDirectory()))
        self.embedder = WordEmbedder(16)
        self.memory = Memory(folder / "memory.db", folder, Clock(), embedder=self.embedder)

    def teardown(self) -> None:
        self.memory.close()
        self.stack.close()

    @rule(
        target=facts,
        content=texts,
        thread=st.sampled_from(THREADS),
        seq=places,
        project=st.sampled_from(["work", "home"]),
    )
    def store(self, **given: Any) -> Any:
        stored = self.memory.store(**given)
        return multiple() if stored.duplicate else stored.id

    @rule(target=facts, given=st.lists(st.tuples(texts, st.sampled_from(THREADS), places), min_size=2, max_size=6))
    def store_several(self, given: list[tuple[str, str | None, int | None]]) -> Any:
        new = [NewFact(content=content, thread=thread, seq=seq) for content, thread, seq in given]
        stored = self.memory.call(StoreFacts(facts=new)).facts
        return multiple(*(fact.id for fact in stored if not fact.duplicate))

    @rule(
        target=facts, fact_id=consumes(facts), content=texts, thread=st.sampled_from(THREADS), seq=places, times=st.integers(1, 2)
    )  # fmt: skip
    def revise(self, fact_id: str, times: int, **given: Any) -> str:
        clear: list[Any] = [name for name in ("thread", "seq") if given[name] is None]
        for number in range(times):
            self.memory.call(ReviseFact(id=fact_id, tags=[f"time{number}"], clear=clear, **given))
        return fact_id

    @rule(target=retracted, fact_id=consumes(facts))
    def retract(self, fact_id: str) -> str:
        self.memory.call(RetractFact(id=fact_id))
        return fact_id

    @rule(fact_id=st.one_of(consumes(facts), consumes(retracted)))
    def forget(self, fact_id: str) -> None:
        forget(self.memory, fact_id)

    @rule()
    def embed(self) -> None:
        assert embed(self.memory).pending == 0

    @rule(one_in=st.sampled_from([0, 1_000]))
    def join(self, one_in: int) -> None:
        self.memory.store("yes", project="work")
        self.memory.store("yes", project="home")
        with pytest.MonkeyPatch.context() as changed:
            changed.setattr(derived_data, "JOINED_ONE_IN", one_in)  # row by row, and all anew
            self.memory.call(RenameProject(old="home", new="work", join=True))

    @rule()
    def rebuild_index(self) -> None:
        before = windows(self.memory)

        self.memory.call(Reindex())

        assert windows(self.memory) == before

    @invariant()
    def each_turn_stands_between_its_neighbours(self) -> None:
        turns = rows(
            self.memory,
            "SELECT project_id, thread, id, length(content) FROM revision WHERE retired_at IS NULL"
            " AND thread IS NOT NULL AND seq IS NOT NULL ORDER BY project_id, thread, seq, id",
        )
        right = set()
        for _, group in itertools.groupby(turns, key=lambda turn: turn[:2]):
            padded = [None, *group, None]
            for before, turn, after in zip(padded, padded[1:], padded[2:], strict=False):
                if turn is not None and (before or after) and turn[3] <= 8_000:
                    right.add((turn[2], before and before[2], after and after[2]))
        assert right == windows(self.memory)

    @invariant()
    def check_embedded_or_pending(self) -> None:
        # One statement each, since a thread embeds meanwhile.
        covered = "SELECT revision_id FROM vector UNION SELECT revision_id FROM pending WHERE task = 1"
        assert rows(self.memory, f"SELECT id FROM revision WHERE id NOT IN ({covered})") == []
        assert rows(self.memory, f"{covered} EXCEPT SELECT id FROM revision") == []
        wrong = "SELECT 1 FROM vector AS v LEFT JOIN revision AS r ON r.id = v.revision_id WHERE v.retired IS NOT (r.retired_at IS NOT NULL)"
        assert rows(self.memory, wrong) == []

    @invariant()
    def check_index_matches_windows(self) -> None:
        assert [
            check.found for check in self.memory.call(Diagnose()).checks if check.name == "text index" and not check.ok
        ] == []


TestTalking = DialogueMachine.TestCase
TestTalking.settings = settings(max_examples=examples(3, 15), stateful_step_count=20)


@pytest.fixture
def memory(memory_factory: MemoryFactory) -> Memory:
    """An open memory with an embedder."""
    return memory_factory(embedder=WordEmbedder(64))


def say(memory: Memory, *turns: str, thread: str = "talk") -> list[str]:
    new = [NewFact(content=content, thread=thread, seq=seq) for seq, content in enumerate(turns)]
    return [fact.id for fact in memory.call(StoreFacts(facts=new)).facts]


def explain_hit(memory: Memory, query: str, fact_id: str, **request: Any) -> list[Explanation]:
    result = memory.call(SearchFacts(query=query, explain=True, **request))
    return next(hit.explain for hit in result.hits if hit.fact.id == fact_id)


def test_turn_is_found_by_its_neighbours_in_both_search_modes(memory: Memory) -> None:
    _, answer, _ = say(memory, "shall we take the boat or the car?", "yes, the blue one", "good")
    embed(memory)

    found = explain_hit(memory, "boat", answer)
    by_meaning = [hit.fact.content for hit in search_semantic(memory, "boat car").hits]

    assert {one.list for one in found} == {"text-window", "vector", "vector-window"}
    assert "yes, the blue one" in by_meaning


def find_cosines(memory: Memory, query: str, name: str, **request: Any) -> dict[str, float]:
    hits = search_semantic(memory, query, explain=True, **request).hits
    return {hit.fact.id: place.score for hit in hits for place in hit.explain if place.list == name}


def test_window_has_the_weighted_mean_of_its_turns_cosines(memory: Memory) -> None:
    first, second, third = say(memory, "the boat sails", "which boat do you mean", "blue")
    embed(memory)

    own = find_cosines(memory, "blue boat", "vector")

    assert find_cosines(memory, "blue boat", "vector-window") == pytest.approx(
        {
            first: (own[first] + own[second] / 2) / 1.5,
            second: (own[first] + own[second] + own[third] / 2) / 2.5,
            third: (own[second] + own[third]) / 2,
        },
        abs=1e-5,
    )


@pytest.mark.parametrize("change", [ForgetFact, RetractFact, partial(ReviseFact, content="shall we go")])
def test_changed_neighbour_stops_counting_without_embedding(memory: Memory, change: Any) -> None:
    question, answer, _ = say(memory, "take the zeppelin", "yes", "good")
    embed(memory)
    assert find_cosines(memory, "zeppelin", "vector-window")[answer] > 0.1

    memory.call(change(id=question))

    assert find_cosines(memory, "zeppelin", "vector-window")[answer] < 0.1


def test_short_message_is_found_by_a_long_neighbour_outside_the_nearest(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(embedder=WordEmbedder(384))
    reply = memory.store("assistant: " + "The blue zeppelin. " * 40, type="message", thread="a")
    answer = memory.store("user: Yes", type="message", thread="a")
    others = [NewFact(content=f"zeppelin a{number} b{number} c{number} d e f") for number in range(limits.LIST_DEPTH)]
    memory.call(StoreFacts(facts=others))
    embed(memory)

    assert list(find_cosines(memory, "blue zeppelin", "vector-window", top_k=2)) == [reply.id, answer.id]


def test_window_of_a_filtered_out_turn_is_not_returned(memory: Memory) -> None:
    question = memory.store("take the zeppelin", thread="talk", tags=["question"])
    memory.store("yes", thread="talk")
    embed(memory)

    assert list(find_cosines(memory, "zeppelin", "vector-window", tags=["question"])) == [question.id]


def test_turn_appears_in_all_four_result_lists(memory: Memory) -> None:
    first, *_ = say(memory, "shall we take the boat?", "yes", "good")
    embed(memory)

    assert [one.list for one in explain_hit(memory, "boat", first)] == [
        "text",
        "text-window",
        "vector",
        "vector-window",
    ]


def test_a_fact_outside_of_any_dialogue_can_come_first(memory: Memory) -> None:
    say(memory, "shall we take the boat?", "yes", "good")
    memory.store("the invoices go out on the 3rd")
    embed(memory)

    result = memory.call(SearchFacts(query="when do the invoices go out on the 3rd"))

    assert result.hits[0].fact.content == "the invoices go out on the 3rd"
    assert result.hits[0].score == 1.0


def test_standalone_fact_gets_no_window_score(memory: Memory) -> None:
    say(memory, "we moved the analytics database", "and who owns it?", "Maria does.")
    memory.store("The staging database is wiped every Sunday night", project="work")
    memory.store("Lunch is at noon", project="work")
    embed(memory)

    found = memory.call(SearchFacts(query="who owns the analytics database", explain=True)).hits

    assert found[0].fact.content == "we moved the analytics database"
    staging = next(hit for hit in found if "staging" in hit.fact.content)
    assert "text-window" not in {one.list for one in staging.explain}


def test_revised_text_leaves_neighbouring_windows(memory: Memory) -> None:
    question, answer = say(memory, "shall we take the zeppelin?", "yes")
    embed(memory)
    memory.call(ReviseFact(id=question, content="shall we take the boat?"))
    embed(memory)

    result = memory.call(SearchFacts(query="zeppelin", mode="text"))

    assert result.hits == []
    assert "text-window" in {one.list for one in explain_hit(memory, "boat", answer)}


@pytest.mark.parametrize("length", [30, 80, 160, 400])
def test_changed_repetitive_turns_leave_no_stale_index_rows(memory: Memory, length: int) -> None:
    new = [
        NewFact(content=f"turn {n} " + "word " * length, thread="talk", seq=seq)
        for n, seq in enumerate([3, 1, 2, 0, 4])
    ]
    ids = [fact.id for fact in memory.call(StoreFacts(facts=new)).facts]
    for fact_id in ids[:3]:
        memory.call(ReviseFact(id=fact_id, content="word " * (length // 2)))
    memory.call(ForgetFact(id=ids[1]))

    assert in_order(memory)


def test_turns_of_other_threads_and_projects_are_no_neighbours(memory: Memory) -> None:
    say(memory, "the zeppelin flies")
    say(memory, "the boat sails", thread="other")
    memory.store("the car drives", thread="talk", seq=1, project="home")

    assert set() == windows(memory)
    assert len(memory.call(SearchFacts(query="zeppelin", all_projects=True, mode="text")).hits) == 1


def test_long_message_has_no_window_but_is_in_its_neighbours(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(embedder=WordEmbedder(384))
    memory.store("user: Which car?", type="message", thread="a")
    reply = memory.store("assistant: " + "The blue one. " * 50, type="message", thread="a")
    memory.store("user: Yes, that one", type="message", thread="a")
    embed(memory)
    assert windows(memory) == {(1, None, 2), (3, 2, None)}
    memory.call(Reindex())
    assert windows(memory) == {(1, None, 2), (3, 2, None)}
    with closing(memory.sql()) as connection:
        assert [sample.of for sample in take_samples(connection, reply.id)].count("vector") == 1

    memory.call(ForgetFact(id=reply.id))

    assert windows(memory) == {(1, None, 3), (3, 1, None)}
    assert in_order(memory)
