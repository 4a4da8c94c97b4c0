"""Searching conversations between a user and an assistant."""

import json

import pytest
from tests.documents.formats.format_samples import chatgpt_node

from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.write import NewFact
from cortex.memory.search.speakers import classify_speaker, find_asked_role
from cortex.requests import ImportFiles, SearchFacts, StoreFacts
from embedders import MemoryFactory, contents, embed
from memory_harness import Memory

ASKED = "Our staging database is on port 5544, can you fix the connection string?"
ADVICE = "A staging database should have its own port. Check which port the staging database uses, then restart. " * 2
RYOKAN = "The ryokan in Kyoto has a garden and takes bookings by phone."
MESSAGE = "I am back. Which ryokan in Kyoto takes bookings?"


@pytest.fixture
def memory(memory_factory: MemoryFactory) -> Memory:
    return memory_factory(embedder=WordEmbedder())


def store_turns(memory, turns, thread="chat"):
    """Store texts, or pairs of a text and its meta."""
    pairs = [(turn, None) if isinstance(turn, str) else turn for turn in turns]
    facts = [NewFact(content=text, meta=meta, thread=thread, seq=seq) for seq, (text, meta) in enumerate(pairs)]
    memory.call(StoreFacts(facts=facts))
    embed(memory)


def search(memory, question):
    return contents(memory.call(SearchFacts(query=question)))


@pytest.mark.parametrize(
    ("user", "assistant"),
    [("user: ", "assistant: "), ("You: ", "ChatGPT: "), ("Human: ", "Jarvis: "), ("**User:** ", "[model] ")],
)
def test_the_users_question_comes_before_long_advice(memory, user, assistant):
    store_turns(memory, [user + ASKED, assistant + ADVICE, user + "Thanks, what else?", assistant + ADVICE + "Done."])

    assert user + ASKED == search(memory, "which port is our staging database on")[0]
    # To the word embedder, "you" would match the label "You:".
    subject = "the assistant" if user == "You: " else "you"
    assert search(memory, f"what did {subject} say about the staging database port")[0].startswith(assistant)


def test_a_role_may_be_in_meta(memory):
    store_turns(memory, [(ADVICE, {"role": "assistant"}), (ASKED, {"role": "user"}), ("Done.", {"role": "assistant"})])

    assert search(memory, "which port is our staging database on")[0] == ASKED


def test_imported_messages_have_roles(memory, tmp_path):
    messages = [("human", ASKED), ("ai", ADVICE), ("human", "Thanks, what else?"), ("ai", ADVICE + "Done.")]
    path = tmp_path / "chat.jsonl"
    path.write_text("".join(json.dumps({"role": role, "content": text}) + "\n" for role, text in messages))
    memory.call(ImportFiles(paths=[str(path)]))
    embed(memory)

    assert search(memory, "which port is our staging database on")[0] == f"human: {ASKED}"


def test_a_chatgpt_export_is_searched_by_role_and_by_conversation(memory, tmp_path):
    conversations = {
        "database": [ASKED, ADVICE, "Thanks, what else?", ADVICE + "Done."],
        "trip": ["Find somewhere quiet.", RYOKAN],
        "work": ["I am back, and I am so tired.", "Get some rest."],
    }
    export = [
        {
            "id": name,
            "title": name,
            "mapping": {
                str(n): chatgpt_node(str(n - 1) if n else None, ("user", "assistant")[n % 2], text)
                for n, text in enumerate(texts)
            },
        }
        for name, texts in conversations.items()
    ]
    path = tmp_path / "conversations.json"
    path.write_text(json.dumps(export))
    memory.call(ImportFiles(paths=[str(path)]))
    embed(memory)

    assert search(memory, "which port is our staging database on")[0] == f"user: {ASKED}"
    assert search(memory, "what did ChatGPT say about the staging database port")[0].startswith("assistant: A staging")
    assert search(memory, MESSAGE)[0] == f"assistant: {RYOKAN}"


def test_matching_thread_outranks_a_superficially_similar_user_turn(memory):
    store_turns(memory, ["user: I am back, and I am so tired.", "assistant: Get some rest."], thread="work")
    store_turns(memory, ["user: Find somewhere quiet.", f"assistant: {RYOKAN}"], thread="trip")
    store_turns(memory, [f"user: {ASKED}", f"assistant: {ADVICE}"] * 3)

    assert search(memory, MESSAGE)[0] == f"assistant: {RYOKAN}"


def test_of_two_equal_turns_the_one_in_the_matching_thread_is_first(memory):
    for thread, subject in [("car", "The van needs new tyres."), ("boat", "The boat Heron needs paint.")]:
        between = ["assistant: Noted.", "user: Good.", "assistant: Anything else?"]
        store_turns(memory, [f"user: {subject}", *between, "user: My budget is 900."], thread=thread)

    hits = memory.call(SearchFacts(query="my budget for the boat")).hits

    assert [hit.fact.thread for hit in hits if "budget" in hit.fact.content] == ["boat", "car"]


@pytest.mark.parametrize("question", ["my boat Heron", "boat Heron", "what did I say about the boat Heron"])
def test_a_fact_stays_ahead_of_turns_that_match_less(memory, question):
    memory.store("The boat Heron")
    store_turns(memory, ["user: the boat Heron needs paint", "assistant: the boat Heron is nice"] * 2)
    store_turns(memory, ["Ana: the boat Heron is in Oslo now", "Ben: good", "Ana: bye", "Ben: bye"], thread="people")

    assert search(memory, question)[0] == "The boat Heron"


def test_speaker_boosts_still_apply_alongside_a_transcript(memory):
    store_turns(memory, ["user: hello", "assistant: hello"] * 2)
    store_turns(memory, ["Ana: the boat is blue?", "Ben: well"], thread="one")
    store_turns(memory, ["Ana: the boat is blue.", "Ben: well"], thread="two")

    assert search(memory, "blue boat")[0] == "Ana: the boat is blue."


def test_usual_spellings_of_roles_are_known():
    names = {
        "user": ["user", "USER", "Human", "HumanMessage", "user_agent", "**User**", "User (voice)"],
        "assistant": ["AI", "model", "ChatGPT", "gpt-4o", "Claude 3.5 Sonnet", "Claude Code", "AI Assistant", "bot"],
        "program": ["system", "tool_result"],
        None: ["Ana", "Claude Monet", "User 2", "Aiden", "Agent Smith"],
    }

    assert names == {role: [name for name in each if classify_speaker(name) == role] for role, each in names.items()}


def test_query_wording_determines_the_role():
    questions = {
        "assistant": [
            "What did you tell me?",
            "the wine you recommended",
            "what Claude said",
            "your advice on my knee",
        ],
        "user": ["Can you recommend a book for my trip?", "What did I ask you?", "what does the user prefer"],
        None: ["cause of the flaky test", "Claude Code hooks", "index of the user table", "do you need a visa"],
    }

    assert questions == {role: [q for q in each if find_asked_role(q) == role] for role, each in questions.items()}
