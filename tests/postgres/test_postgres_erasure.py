"""A host keeps its copy of a user through an erasure, and the image that it then makes has no trace of the text."""

import random
import re
from contextlib import closing

import pytest

from cortex.postgres import loading
from cortex.postgres.working_copy import WorkingCopy
from postgres_servers import needs_postgres, run_sql
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres]

ERASURES = {
    "forget": lambda memory, ana, ids: [ana.forget(fact_id) for fact_id in ids],
    "thread": lambda memory, ana, ids: ana.erase(thread="quokka"),
    "meta": lambda memory, ana, ids: ana.erase(meta={"secret": True}),
    "age": lambda memory, ana, ids: ana.erase(before="2021-01-01"),
    "expire": lambda memory, ana, ids: memory.expire_messages("2021-01-01"),
}


@pytest.fixture
def open_ana(open_host):
    def open_user():
        memory = open_host(embedder=None, embedder_kind="none")
        return memory, memory.for_user("ana")

    return open_user


@pytest.fixture
def row_loads(monkeypatch):
    """A list that grows whenever a host indexes all of a user's rows."""
    loads = []
    load_rows = loading.CopyLoader._load_rows

    def record_load(loader, row):
        loads.append(row.size)
        load_rows(loader, row)

    monkeypatch.setattr(loading.CopyLoader, "_load_rows", record_load)
    return loads


def finish_indexing(memory):
    assert memory._lifetime.postgres.indexer.wait_until_idle(60)


def make_secrets(count):
    """Return words that the index sorts between the chats' numbers, so that some become separators of its pages."""
    source = random.Random(0)
    return [f"{number % 25}quokka" + "".join(source.choices("qxzjkvw", k=16)) for number in range(count)]


def add_chats(memory, ana, secrets):
    """Add secret messages between others, and return their ids."""
    ids = []
    for number in range(12):
        ana.add([f"The zebra {number} has {stripes} stripes" for stripes in range(25)], thread=f"chat {number}")
        message = {"role": "user", "content": " ".join(["quokka", *secrets[number::12]]), "created_at": "2020-01-01"}
        ids.append(ana.add(message, thread="quokka", meta={"secret": True}).facts[0].id)
    finish_indexing(memory)
    return ids


def list_traces(memory, ana, url):
    """Decrypt the image, and return the pieces of secrets in it."""
    [(data,)] = run_sql(url, "SELECT data FROM cortex.image")
    box = loading._make_box(memory._lifetime.postgres.transactions.make_signer(ana.project))
    return re.findall(rb"quokka|[qxzjkvw]{10}", loading.zstd.decompress(box.decrypt(data)))


@pytest.mark.parametrize("kind", ERASURES)
def test_erasure_makes_no_host_index_the_user_again(open_ana, row_loads, kind):
    memory, ana = open_ana()
    ids = add_chats(memory, ana, [])
    _, cached = open_ana()
    assert cached.search("quokka")
    row_loads.clear()

    ERASURES[kind](memory, ana, ids)
    finish_indexing(memory)

    for view in (ana, cached, open_ana()[1]):
        assert view.search("quokka") == []
        assert "zebra 3 has 7 stripes" in view.recall("zebra 3 has 7 stripes").text
    assert row_loads == []
    assert ana.verify().findings == []


@pytest.mark.parametrize("origin", ["writes", "image", "emptied copy"])
def test_next_image_has_no_trace_of_the_text(open_ana, database_url, origin):
    secrets = make_secrets(2_400)
    memory, ana = open_ana()
    if origin == "emptied copy":
        ana.add(["Hello", "Goodbye"])
        ana.erase()
    add_chats(memory, ana, secrets)
    if origin == "image":
        memory, ana = open_ana()
    assert list_traces(memory, ana, database_url) != []

    ana.erase(thread="quokka")
    finish_indexing(memory)

    assert list_traces(memory, ana, database_url) == []


def test_image_after_a_large_erasure_has_no_trace_of_the_text(open_ana, database_url):
    secrets = make_secrets(120)
    memory, ana = open_ana()
    ana.add([f"quokka {secret}" for secret in secrets], thread="quokka")
    add_chats(memory, ana, [])

    ana.erase(thread="quokka")
    finish_indexing(memory)

    assert list_traces(memory, ana, database_url) == []


def test_image_has_no_trace_of_a_text_in_a_small_index(open_ana, database_url):
    memory, ana = open_ana()
    for stripes in range(130):
        ana.store(f"The zebra has {stripes} stripes")  # facts have no windows, so that index stays small
    ana.add(["Hello", "Goodbye"], thread="hello")
    ana.add(["A quokka", "Another quokka"], thread="quokka")
    ana.add([f"Wombat {secret}" for secret in make_secrets(100)], thread="wombat")
    finish_indexing(memory)

    for thread in ("wombat", "quokka"):  # the first leaves an index of one page and several levels
        ana.erase(thread=thread)
        finish_indexing(memory)

    assert list_traces(memory, ana, database_url) == []


def test_erased_text_is_not_returned_before_the_next_image(open_ana, row_loads, monkeypatch):
    memory, ana = open_ana()
    add_chats(memory, ana, [])
    monkeypatch.setattr(memory._lifetime.postgres.indexer, "schedule", lambda project: None)
    row_loads.clear()

    ana.erase(thread="quokka")

    for query in ("quokka", "quokko"):
        assert ana.search(query) == []
        assert "quokka" not in ana.recall(query).text
    assert row_loads == []


@pytest.mark.parametrize("kept_messages", [5, 200])
def test_copy_is_discarded_after_erasing_most_of_a_user(open_ana, kept_messages):
    memory, ana = open_ana()
    ana.add([f"{number} " + "quokka " * 5_000 for number in range(60)], thread="quokka")
    ana.add([f"The zebra has {stripes} stripes" for stripes in range(kept_messages)], thread="zebra")
    finish_indexing(memory)
    copies = memory._lifetime.postgres.transactions.copies
    before_bytes = copies._count_bytes()

    ana.erase(thread="quokka")
    finish_indexing(memory)

    assert copies._count_bytes() < before_bytes / 2


def test_kept_copy_takes_messages_that_reuse_erased_ids(open_ana):
    memory, ana = open_ana()
    ids = add_chats(memory, ana, [])
    _, elsewhere = open_ana()

    ana.forget(ids[-1])
    elsewhere.add("I moved to Porto", thread="quokka")

    assert ana.export() == elsewhere.export()
    assert ana.search("Porto")[0].fact.content == "user: I moved to Porto"


def test_unused_space_of_a_copy_is_not_serialized():
    with closing(WorkingCopy()) as copy:
        # A row that moves to another page leaves the same kind of trace, but less predictably.
        copy.tx.pragma("secure_delete", 0)
        copy.tx.execute("INSERT INTO forgotten_part VALUES (x'00', 'a moved row about a quokka'), (x'01', 'zebra')")
        copy.tx.execute("DELETE FROM forgotten_part WHERE mark = x'00'")
        assert b"quokka" in copy.tx.serialize("main")

        pages = copy.serialize()

        assert b"quokka" not in pages
        copy.deserialize(memoryview(pages))
        assert copy.tx.execute("SELECT fact_id FROM forgotten_part").get == "zebra"
