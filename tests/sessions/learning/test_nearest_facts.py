"""The model sees the facts that a message may change, however many the user has."""

import json
import re
import uuid

import pytest
from learning_hosts import STORES, create_database
from tests.sessions.learning.scripted_model import find_label

import cortex
from cortex.base import token_count
from embedders import FaultyEmbedder
from local_model import MODELS, needs_model
from postgres_servers import SIGNING_KEY

CHANGES = {
    "The user lives in Graz.": "We moved to Porto last week",
    "The user drives a Skoda Octavia.": "I picked up my new electric car on Saturday",
}


def store_hobbies(user, count):
    for number in range(count):
        user.store(f"The user owns stamp number {number} of the old blue series, which has a small tear in one corner.")


def replace_old_facts(prompt):
    items = [
        {"text": f"The user says: {new}.", "turn": find_label(prompt, new, "U"), "quote": new, "replaces": label}
        for old, new in CHANGES.items()
        if new in prompt
        for label in [find_label(prompt, old, "K")]
    ]
    return json.dumps({"facts": items})


@needs_model
@pytest.mark.parametrize("store", STORES)
def test_a_change_replaces_a_fact_with_which_it_shares_no_word(request, tmp_path, store):
    options = {"home": tmp_path, "embedder_kind": "local", "embedder_folder": MODELS, "signing_key": SIGNING_KEY}
    with cortex.open(create_database(request, store, tmp_path), **options) as memory:
        ana = memory.for_user(str(uuid.uuid4()))
        for old in CHANGES:
            ana.store(old)
        store_hobbies(ana, 100)
        ana.add(["What is my old blue stamp worth?", *CHANGES.values()])

        report = ana.learn(replace_old_facts)

        assert report.problems == []
        assert len(report.learned) == len(CHANGES)
        assert not {fact.content for fact in ana.list_facts(limit=200)} & CHANGES.keys()


def test_a_large_memory_gets_room_for_each_messages_facts(tmp_path):
    prompts = []
    with cortex.open(tmp_path / "a.db", home=tmp_path, embedder_kind="none") as memory:
        ana = memory.for_user("ana")
        ana.store("The user plays the oboe.")
        memory.store_batch([{"content": f"The user has stamp {n}.", "project": ana.project} for n in range(1_000)])
        ana.add(
            [*(f"Tell me a long story about the lighthouse on island {number}" for number in range(49)), "Sold my oboe"]
        )

        report = ana.learn(lambda prompt: prompts.append(prompt) or '{"facts": []}')

    assert report.messages == 50
    assert len(prompts) == 2
    assert len(re.findall(r"^K\d+ ", prompts[0], re.MULTILINE)) > 250
    assert "The user plays the oboe." in prompts[1]
    assert max(map(token_count.count, prompts)) < 9_600


def test_messages_stay_unread_while_the_embedder_fails(tmp_path):
    def fail(_):
        raise OSError("the embedder is away")

    embedder = FaultyEmbedder()
    with cortex.open(tmp_path / "a.db", home=tmp_path, embedder=embedder) as memory:
        ana = memory.for_user("ana")
        store_hobbies(ana, 100)
        ana.add("We moved to Porto")
        embedder.fault = fail

        with pytest.raises(cortex.Unavailable, match="embedder"):
            ana.learn(lambda _: '{"facts": []}')
