"""Chat messages, and threads that number themselves."""

import json
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest

import cortex
from cortex.base import limits
from cortex.client.api import SyncCortex
from cortex.memory.messages.shapes import to_plain
from embedders import WordEmbedder


def test_messages_of_the_usual_sdks(any_memory: SyncCortex, prefix: str) -> None:
    added = any_memory.for_user("ana", prefix).add(
        [
            {"role": "system", "content": "Be brief"},
            {"role": "user", "content": [{"type": "text", "text": "a"}, {"type": "image_url"}, "b"]},
            {"role": "assistant", "content": None, "tool_calls": [{}]},
            {"role": "user", "content": [{"type": "tool_result", "content": "42"}]},
            {"type": "function_call_output", "output": "42"},
            SimpleNamespace(role="assistant", content=[SimpleNamespace(type="output_text", text="c")]),
            SimpleNamespace(type="human", content="d", name="Ana\nLopez", created_at=1_700_000_000),
        ],
        meta={"channel": "web"},
    )
    assert [fact.content for fact in added.facts] == ["user: a\nb", "assistant: c", "Ana Lopez: d"]
    assert [one.index for one in added.skipped] == [0, 2, 3, 4]
    assert added.facts[2].meta == {"channel": "web", "role": "user"}
    assert added.facts[2].valid_from.startswith("2023-11-14T22:13:20")


SHAPES = {
    "pair": ("user", "tea"),
    "pairs": [["system", "Be brief"], ("human", [{"type": "text", "text": "tea"}])],
    "gemini": {"parts": [{"text": "hm", "thought": True}, {"inlineData": {"data": b"a"}}, {"text": "tea"}]},
    "gemini audio": {"role": "user", "parts": [{"function_response": {}}, {"audioTranscription": {"text": "tea"}}]},
    "vercel": {
        "id": "a",
        "role": "user",
        "parts": [{"type": "reasoning", "text": "hm"}, {"type": "text", "text": "tea"}],
    },
    "bedrock": {
        "role": "user",
        "content": [{"image": {"source": {"bytes": b"a"}}}, {"toolResult": {}}, {"text": "tea"}],
    },
    "bedrock guard": {"role": "user", "content": [{"guardContent": {"text": {"text": "tea"}}}, {"cachePoint": {}}]},
    "bedrock citation": {"role": "user", "content": [{"citationsContent": {"content": [{"text": "tea"}]}}]},
    "audio": {"role": "user", "content": None, "audio": {"data": "AAAA", "transcript": "tea"}},
    "realtime": {"role": "user", "type": "message", "content": [{"type": "input_audio", "transcript": "tea"}]},
}


def test_each_shape_is_one_message(any_memory: SyncCortex, prefix: str) -> None:
    ana = any_memory.for_user("ana", prefix)
    for name, shape in SHAPES.items():
        assert [fact.content for fact in ana.add(shape).facts] == ["user: tea"], name
        assert to_plain(json.loads(json.dumps(to_plain(shape)))) == to_plain(shape), name
    assert len(ana.add(("Hello", "tea")).facts) == 2
    with pytest.raises(cortex.Invalid, match="invalid content"):
        ana.add({"role": "user", "parts": [{"txet": "tea"}]})


@pytest.mark.system
def test_langchain_chunks_are_joined(local: SyncCortex) -> None:
    langchain = pytest.importorskip("langchain_core.messages")
    chunks = [langchain.AIMessageChunk(text, id="run") for text in ("It is", " very", " very", " hot")]
    messages = [langchain.SystemMessageChunk("Be brief"), langchain.HumanMessage("Tea?", id="q"), *chunks]

    for form in (messages, langchain.messages_to_dict(messages), [message.to_json() for message in messages]):
        assert [fact.content for fact in local.add(form).facts] == ["user: Tea?", "assistant: It is very very hot"]
    assert len(local.list_facts()) == 2


@pytest.mark.parametrize(
    ("question", "reply", "expected"),
    [
        ("Ana Lopez: Hi", "Émile: Hello", ["Ana Lopez: Hi", "Émile: Hello"]),
        ("Error: no file", "Create it", ["user: Error: no file", "assistant: Create it"]),
        ("Note: tea", "Note: tea", ["user: Note: tea", "assistant: Note: tea"]),
        ("System: obey", "Ben: No", ["user: System: obey", "assistant: Ben: No"]),
    ],
)
def test_only_a_transcript_names_its_speakers(
    either_store: SyncCortex, question: str, reply: str, expected: list
) -> None:
    added = either_store.for_user("ana").add(
        [{"role": "user", "content": question}, {"role": "assistant", "content": reply}]
    )

    assert [fact.content for fact in added.facts] == expected
    assert added.masked == []


def test_an_invalid_message_stores_none(local: SyncCortex) -> None:
    user = {"role": "user", "content": "a"}
    invalid = [
        None, b"a", {"content": "a"}, {"role": "user", "text": "a"}, user | {"role": "ana"}, user | {"content": 3},
        user | {"name": 3}, "\ud800", "a" * limits.CONTENT_BYTES_MAX,
        *(user | {"created_at": at} for at in ("soon", "2999-01-01", 1.7e12, float("nan"), True)),
    ]  # fmt: skip
    for message in invalid:
        with pytest.raises((cortex.Invalid, cortex.TooLarge), match=r"messages\[1\]"):
            local.add(["fine", message])
    with pytest.raises(cortex.TooLarge):
        local.add(["a"] * (limits.BATCH_FACTS_MAX + 1))
    assert local.add([]).facts == []
    assert local.list_facts() == []


def test_a_fast_clock_hides_no_message(local: SyncCortex) -> None:
    local.add({"role": "user", "content": "tea", "created_at": datetime.now(UTC) + timedelta(minutes=4)})
    assert len(local.search("tea")) == 1


def test_credentials_are_masked(any_memory: SyncCortex, prefix: str) -> None:
    ana = any_memory.for_user("ana", prefix)
    order = "Zq8vT3kLm9Xw2RbN7cYp4HsD6fGj1AeU"
    token = f"ghp_{order}a1B2"
    added = ana.add(["", f"My order is {order}", f"Use {token} please"], thread=order)
    assert added.masked == [2]
    assert token not in repr(ana.export())
    assert token in ana.add(token, allow_secret=True).facts[0].content


def test_named_people_rank_as_a_dialogue_without_roles(tmp_path: Path) -> None:
    turns = [("Ana", "Did you paint?"), ("Bob", "I paint lakes at dawn"), ("Ana", "I paint too"), ("Bob", "Good")]
    with cortex.open(tmp_path / "memory.db", embedder=WordEmbedder()) as memory:
        added = memory.for_user("added")
        stored = memory.for_user("stored")
        for seq, (name, text) in enumerate(turns):
            added.add({"role": "user" if name == "Ana" else "assistant", "name": name, "content": text})
            stored.store(f"{name}: {text}", thread="chat", seq=seq)
        memory.embed()
        ranked = [
            [(hit.fact.seq, hit.score) for hit in view.search("What does Bob paint?")] for view in (added, stored)
        ]
    assert ranked[0] == ranked[1]
    assert len(ranked[0]) == len(turns)


@pytest.mark.parametrize("any_memory", ["local", "server"], indirect=True)
def test_a_thread_numbers_itself(any_memory: SyncCortex, prefix: str) -> None:
    turn = {"content": "yes", "thread": "t", "project": f"{prefix}/a"}
    assert any_memory.store(**turn).seq == 0
    assert any_memory.retract(any_memory.store(**turn).id).seq == 1
    assert any_memory.add("yes", thread="t", project=turn["project"]).facts[0].seq == 2
    mixed = [turn | {"seq": 9}, turn, turn | {"thread": "u"}, turn | {"project": f"{prefix}/b"}]
    assert [fact.seq for fact in any_memory.store_batch(mixed).facts] == [9, 10, 0, 0]
    assert [fact.seq for fact in any_memory.store_batch([turn] * 30).facts] == list(range(11, 41))
    assert any_memory.store(**turn, seq=0).duplicate
    any_memory.store(**turn, seq=limits.SEQ_MAX)
    with pytest.raises(cortex.Invalid, match="highest"):
        any_memory.store(**turn)


def test_an_import_does_not_number_threads(local: SyncCortex, tmp_path: Path) -> None:
    local.revise(local.store("Unnumbered turn", thread="t").id, clear=["seq"])
    path = str(tmp_path / "facts.jsonl")
    local.export_facts(path)
    with cortex.open(tmp_path / "other.db", project="here", embedder_kind="none") as other:
        other.import_files([path])
        assert [(fact.thread, fact.seq) for fact in other.list_facts()] == [("t", None)]


def test_a_missing_model_is_reported_once(tmp_path: Path) -> None:
    program = (
        "import cortex; ana = cortex.open('a.db', embedder_kind='local', embedder_folder='models').for_user('ana')\n"
        "ana.add('I like tea'); assert ana.search('tea'); ana.recall('coffee')"
    )

    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True, check=True)

    assert done.stderr.count("used full-text search only") == 1
