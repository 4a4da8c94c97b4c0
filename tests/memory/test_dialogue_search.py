"""Dialogue search: ranking by named speaker, question form, length and date."""

from collections.abc import Sequence

import pytest

from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.write import NewFact
from cortex.requests import RetractFact, SearchFacts, StoreFacts
from embedders import MemoryFactory, contents, embed, forget
from memory_harness import Memory


class RecordingEmbedder(WordEmbedder):
    def embed(self, texts: Sequence[str], /):
        self.last = texts[-1]
        return super().embed(texts)


@pytest.fixture
def memory(memory_factory: MemoryFactory) -> Memory:
    return memory_factory(embedder=RecordingEmbedder())


def say(memory, *turns, thread="talk", **fields):
    facts = [NewFact(content=turn, thread=thread, seq=seq, **fields) for seq, turn in enumerate(turns)]
    stored = memory.call(StoreFacts(facts=facts)).facts
    embed(memory)
    return [fact.id for fact in stored]


def capture_embedded_query(memory, question, **request):
    memory.app.context.semantic_index.embedder.forget_queries()
    memory.call(SearchFacts(query=question, use_cache=False, **request))
    return memory.embedder.last


def scores(memory, question):
    return {hit.fact.content: hit.score for hit in memory.call(SearchFacts(query=question)).hits}


def test_speaker_names_are_removed_from_the_embedded_query(memory):
    names = ["Ana", "Will", "Ben Okafor", "user", "Ольга", "田中", "C++ (bot)", "Four words are prose"]
    say(memory, *(f"{name}: {said}" for name in names for said in ("hello", "bye")), "Zoe: only once")
    subjects = {
        "What is Ana's hobby?": "What is hobby?",
        "where do ana and Ben Okafor live": "where do and live",
        "Where does Ben’s sister work": "Where does sister work",
        "When will Will travel": "When will travel",
        "what did the user say about boats": "what did the say about boats",
        "где живёт ольга": "где живёт",
        "请问Ana喜欢什么": "请问喜欢什么",
        "田中の趣味": "の趣味",
        "what broke C++ (bot)": "what broke",
    }
    unchanged = ["Who is Ana?", "banana bread", "index of the user table", "Zoe sails", "Four words are prose here"]

    assert subjects == {question: capture_embedded_query(memory, question) for question in subjects}
    assert unchanged == [capture_embedded_query(memory, question) for question in unchanged]


def test_only_current_speakers_of_searched_projects_count(memory):
    first, _ = say(memory, "Ana: hello", "Ana: bye", project="other")
    say(memory, "Ben: hello", "Ben: bye")

    assert capture_embedded_query(memory, "Ana sails") == "Ana sails"
    assert capture_embedded_query(memory, "Ana sails", all_projects=True) == "sails"
    memory.call(RetractFact(id=first))
    assert capture_embedded_query(memory, "Ana sails", all_projects=True) == "Ana sails"


def test_a_forgotten_speaker_is_not_left_in_the_file(memory):
    for turn in say(memory, "Quintessa: hello there", "Quintessa: bye now"):
        forget(memory, turn)

    assert b"Quintessa" not in memory.path.read_bytes()


def test_turns_by_the_named_speaker_outrank_turns_addressed_to_them(memory):
    say(memory, "Ben: Ana I bought a boat", "Ana: nice", thread="one")
    say(memory, "Ana: Ben I bought a boat", "Ben: nice", thread="two")
    say(memory, *(f"{name}: small talk {number}" for number in range(5) for name in ("Ana", "Ben")))

    for name in ("Ana", "Ben"):
        first = contents(memory.call(SearchFacts(query=f"the boat that {name} bought")))[0]
        assert first.startswith(f"{name}: ")
        assert "boat" in first


def test_question_turn_scores_below_an_equal_statement(memory):
    say(memory, "Ana: the boat is blue?", "Ben: well", thread="one")
    say(memory, "Ana: the boat is blue.", "Ben: well", thread="two")

    found = scores(memory, "blue boat")

    assert found["Ana: the boat is blue."] - found["Ana: the boat is blue?"] == pytest.approx(0.17, abs=1e-5)


def test_fact_about_the_named_speaker_gets_the_speaker_boost(memory):
    memory.store("Ana is allergic to nuts")
    say(memory, "Ana: hello", "Ben: good morning", "Ana: lovely weather", "Ben: indeed")

    assert next(iter(scores(memory, "what is Ana allergic to").items())) == ("Ana is allergic to nuts", 1.17)


def test_turns_of_the_named_month_or_just_after_it_come_first(memory):
    for day in ("2024-06-20", "2025-01-05", "2025-06-20", "2025-08-11"):
        say(memory, "Ana: we went camping", "Ben: nice", thread=day, valid_from=f"{day}T12:00:00Z")
    days = {"June 2025": "2025-06-20", "December 2024": "2025-01-05", "2025-08": "2025-08-11", "July": "2024-06-20"}

    assert days == {when: memory.call(SearchFacts(query=f"camping in {when}")).hits[0].fact.thread for when in days}
