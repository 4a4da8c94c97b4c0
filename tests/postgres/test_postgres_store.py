"""What several hosts leave in PostgreSQL: erasure, retention, embedding and the caches."""

import asyncio
import json
import os
import re
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import cortex
from cortex import verify
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.erasure import places
from cortex.postgres import loading, store, tables, vectors, working_copy
from cortex.requests import ListProjects
from local_model import MODELS, needs_model
from postgres_servers import SIGNING_KEY, needs_postgres, run_sql
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres]

DOCS = Path(__file__).parents[2] / "docs"
USER_TABLES = (
    "SELECT table_name FROM information_schema.columns WHERE table_schema = 'cortex' AND column_name = 'project'"
)
LONG_CHAT = [f"The zebra has {number} stripes" for number in range(loading.IMAGE_REVISIONS_MIN + 2)]


class GatedEmbedder(WordEmbedder):
    def __init__(self):
        super().__init__()
        self.entered = threading.Event()
        self.released = threading.Event()

    def embed(self, texts):
        self.entered.set()
        assert self.released.wait(60)
        return super().embed(texts)


def finish_indexing(memory):
    assert memory._lifetime.postgres.indexer.wait_until_idle(60)


def read_statements(heading):
    return re.search(f"## {heading}.*?```sql(.*?)```", (DOCS / "guides/postgresql.md").read_text(), re.DOTALL)[1]


def read_tables(url):
    """Return the rows of each table of users' data that has any, as text."""
    rows = {table: run_sql(url, f"SELECT t::text FROM cortex.{table} AS t") for (table,) in run_sql(url, USER_TABLES)}
    return {table: str(texts) for table, texts in rows.items() if texts}


def test_every_index_of_users_data_starts_with_the_user(open_host, database_url):
    open_host()
    indexes = run_sql(database_url, "SELECT tablename, indexdef FROM pg_indexes WHERE schemaname = 'cortex'")

    # The queue is also ordered across users.
    shared = {"store", "migration", "api_key", "learn_day", "learn_debt", "learn_user"}
    assert {table for table, definition in indexes if "(project" not in definition} == shared


def test_postgres_has_every_column_of_a_working_copy():
    copy = working_copy.WorkingCopy()
    expected = {
        "revision": (*tables.REVISION_COLUMNS, "project_id", "log", "retired_log", "is_recent"),
        "transactions": (*tables.ENTRY_COLUMNS, "log", "project"),
        **tables.PLAIN_TABLES,
    }
    for table, columns in expected.items():
        assert set(copy.tx.execute("SELECT name FROM pragma_table_info(?)", (table,)).get) == set(columns)
    copy.close()


def test_erasure_leaves_only_the_chain_and_hashes(open_host, database_url, tmp_path):
    first = open_host()
    ana = first.for_user("ana")
    elsewhere = open_host().for_user("ana")
    ana.add([*LONG_CHAT, {"id": "zebra", "role": "user", "content": "Hi"}], thread="zebra", meta={"zebra": 1})
    ana.store("Owns a zebra", key="zebra", tags=["zebra"])
    finish_indexing(first)
    assert elsewhere.search("zebra")
    assert read_tables(database_url).keys() >= {"image", "vector"}

    receipt = ana.erase()

    assert (receipt.state, receipt.unscrubbed) == ("erased", len(LONG_CHAT) + 2)
    assert "write-ahead log" in receipt.note
    assert elsewhere.search("zebra") == []
    assert read_tables(database_url).keys() == {"chain", "entry", "forgotten_part"}
    assert "zebra" not in str(read_tables(database_url))
    assert not (tmp_path / "host").exists()


@pytest.mark.parametrize("store_kind", ["sqlite", "postgres"])
def test_an_added_place_is_cleaned_on_both_stores(store_kind, open_host, tmp_path, monkeypatch):
    cleaned = {}

    def make_place(name, **options):
        async def clean(erasure):
            cleaned[name] = list(erasure.outcome.erased)

        return places.Place(clean, **options)

    added = (make_place("both"), make_place("sqlite", on_postgres=False))
    monkeypatch.setattr(places, "PLACES", (*places.PLACES, *added))
    memory = open_host() if store_kind == "postgres" else open_host(tmp_path / "memory.db")
    ana = memory.for_user("ana")
    fact = ana.store("Owns a zebra")

    ana.erase()

    assert cleaned.pop("both") == [fact.id]
    assert cleaned == ({"sqlite": [fact.id]} if store_kind == "sqlite" else {})


def test_forget_leaves_only_the_neighbours_own_vectors(open_host, database_url):
    memory = open_host()
    _, secret, _ = memory.for_user("ana").add(["Hello", "My secret", "Goodbye"]).facts
    finish_indexing(memory)

    open_host(embedder=None, embedder_kind="none").for_user("ana").forget(secret.id)

    assert run_sql(database_url, "SELECT kind, revision_id FROM cortex.vector ORDER BY 2") == [(1, 1), (1, 3)]


def test_a_request_that_stores_nothing_creates_no_user(open_host, database_url):
    ana = open_host().for_user("ana")
    assert ana.search("tea") == []
    with pytest.raises(cortex.NotFound):
        ana.retract("abcd1234")

    assert read_tables(database_url) == {}


def test_embedding_holds_no_lock_and_revives_nothing(open_host, database_url):
    embedder = GatedEmbedder()
    memory = open_host(embedder=embedder)
    memory.for_user("ana").add("My secret")
    assert embedder.entered.wait(60)
    elsewhere = open_host(embedder=None, embedder_kind="none").for_user("ana")

    elsewhere.erase()
    elsewhere.add("Something else")
    embedder.released.set()

    [hit] = memory.for_user("ana").search("user: Something else", mode="semantic", explain=True)
    assert hit.explain[0].score == pytest.approx(1, abs=0.01)


def test_a_slow_query_embedding_delays_no_other_request(open_host):
    embedder = GatedEmbedder()
    ana = open_host(embedder=embedder).for_user("ana")
    with ThreadPoolExecutor(1) as pool:
        search = pool.submit(ana.search, "tea")
        assert embedder.entered.wait(60)

        assert ana.list_facts() == []

        embedder.released.set()
        assert search.result() == []


def test_the_guide_runs(database_url, tmp_path):
    guide = (DOCS / "guides/postgresql.md").read_text()
    program = re.sub(r'postgresql://[^"]*', database_url, "".join(re.findall(r"```python(.*?)```", guide, re.DOTALL)))
    environment = os.environ | {"CORTEX_SIGNING_KEY": SIGNING_KEY, "CORTEX_EMBEDDER_KIND": "none"}

    assert b"peanuts" in subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, env=environment)
    arguments = re.search(r"python3 verify.py (.*)", guide)[1].split()
    subprocess.run([sys.executable, "-I", verify.__file__, *arguments], cwd=tmp_path, check=True)


def test_the_reference_deletes_a_user_from_every_table(open_host, database_url):
    ana = open_host(embedder=None, embedder_kind="none").for_user("ana")
    ana.add("Hello")
    statements = read_statements("Repair or delete a damaged user")

    run_sql(database_url, statements.replace(":'project'", f"'{ana.project}'"))

    assert set(re.findall(r"cortex\.(\w+)", statements)) == {table for (table,) in run_sql(database_url, USER_TABLES)}
    assert ana.export() == []


def test_a_search_embeds_what_another_host_left(open_host, database_url):
    open_host(embedder=None, embedder_kind="none").for_user("ana").add(["I like tea", "I live in Oslo"])
    assert "vector" not in read_tables(database_url)

    assert open_host().for_user("ana").search("tea", mode="semantic")[0].fact.content == "user: I like tea"
    assert "pending" not in read_tables(database_url)


def test_the_reference_changes_the_model(open_host, database_url):
    with open_host() as memory:
        memory.for_user("ana").add(LONG_CHAT)
        finish_indexing(memory)

    run_sql(database_url, read_statements("Change the embedding model"))

    ana = open_host(embedder=WordEmbedder(96, "newer")).for_user("ana")
    assert ana.search("77 stripes", mode="semantic")[0].fact.content == "user: The zebra has 77 stripes"


@pytest.mark.parametrize("damage", ["DELETE FROM cortex.image", "UPDATE cortex.image SET data = data || 'x'"])
def test_a_damaged_image_is_replaced(open_host, database_url, damage):
    first = open_host(embedder=None, embedder_kind="none")
    first.for_user("ana").add(LONG_CHAT)
    finish_indexing(first)
    run_sql(database_url, damage)
    damaged = read_tables(database_url).get("image")
    second = open_host(embedder=None, embedder_kind="none")

    assert second.for_user("ana").search("77") == first.for_user("ana").search("77")
    finish_indexing(second)
    assert read_tables(database_url)["image"] != damaged


def test_concurrent_hosts_store_each_message_once(open_host, monkeypatch):
    monkeypatch.setattr(working_copy, "COPIES_MAX", 1)
    hosts = [open_host(), open_host()]

    def send_all(memory):
        for number in range(16):
            memory.for_user(f"user{number % 2}").add({"id": number, "role": "user", "content": f"Message {number}"})

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(send_all, hosts * 2))

    user = hosts[0].for_user("user0")
    assert [message.content for message in user.list_messages().messages] == [f"Message {n}" for n in range(0, 16, 2)]
    assert user.verify().ok


def test_async_views_run_concurrently(database_url, tmp_path):
    async def chat():
        async with cortex.Cortex(
            database_url, signing_key=SIGNING_KEY, embedder=WordEmbedder(), home=tmp_path
        ) as memory:
            users = [memory.for_user(str(number)) for number in range(12)]
            await asyncio.gather(*(user.add(f"I am {number}") for number, user in enumerate(users)))
            return await asyncio.gather(*(user.search("I am") for user in users))

    assert [hit.fact.content for (hit,) in asyncio.run(chat())] == [f"user: I am {number}" for number in range(12)]


def test_retention_reaches_every_user_of_its_prefix(open_host):
    memory = open_host()
    users = [memory.for_user("ana"), memory.for_user("bob"), memory.for_user("ana", "other")]
    for user in users:
        user.add("A recent message")
        user.add({"role": "user", "content": "I live in Graz", "created_at": "2020-01-01"})
        user.learn(lambda _: json.dumps({"facts": [{"text": "Lives in Graz.", "turn": "U1", "quote": "live in Graz"}]}))

    assert memory.expire_messages("90d", keep_learned=True).users == 2
    assert [len(user.export()) for user in users] == [2, 2, 3]
    assert memory.expire_messages("90d", keep_learned=True).users == 0
    assert memory.expire_messages("90d").facts == 2
    assert [len(user.export()) for user in users] == [1, 1, 3]


def test_retention_passes_a_damaged_user_and_fails(open_host, database_url):
    memory = open_host(embedder=None, embedder_kind="none")
    damaged, intact = sorted(map(memory.for_user, "ab"), key=lambda user: user.project)
    for user in (damaged, intact):
        user.add("Hello")
    run_sql(database_url, "UPDATE cortex.chain SET stamp = 1, checkpoint = '' WHERE project = %s", damaged.project)

    with pytest.raises(cortex.Corrupt, match=damaged.project):
        memory.expire_messages("now")

    assert intact.export() == []


def test_a_full_user_can_still_be_erased(on_postgres, monkeypatch):
    ana = on_postgres.for_user("ana")
    ana.add("Hello")
    monkeypatch.setattr(store, "USER_BYTES_MAX", 1)

    with pytest.raises(cortex.TooLarge, match="erase some"):
        ana.add("Again")
    assert ana.erase().facts == 1


def test_other_operations_are_refused(on_postgres):
    attempts = (
        lambda: on_postgres.store("A fact"),
        lambda: on_postgres.add("A message"),
        lambda: on_postgres.learn(str),
        lambda: on_postgres.for_user("ana").call(ListProjects()),
        on_postgres.projects,
    )
    for attempt in attempts:
        with pytest.raises(cortex.Invalid, match=r"PostgreSQL.*for_user"):
            attempt()


@needs_model
def test_the_local_model_links_an_update(open_host):
    first, second = (open_host(embedder=None, embedder_folder=MODELS).for_user("ana") for _ in range(2))
    old = first.store("The user's invoices are sent on the 3rd of each month", valid_from="2024-01-01")
    new = first.store("The user's invoices are now sent on the 5th of each month instead of the 3rd")
    assert first.search("When am I billed?")

    assert [fact.id for fact in second.show(old.id).later] == [new.id]


def test_search_starts_again_after_another_hosts_erasure(open_host, monkeypatch):
    reader, writer = (open_host().for_user("ana") for _ in range(2))
    writer.store("Likes green tea")
    rank = vectors.StoredVectors.rank

    def rank_after_erasure(*arguments, **options):
        monkeypatch.setattr(vectors.StoredVectors, "rank", rank)
        writer.erase()
        writer.store("Lives in Oslo")
        writer.search("lives in Oslo", mode="semantic")
        return rank(*arguments, **options)

    monkeypatch.setattr(vectors.StoredVectors, "rank", rank_after_erasure)

    assert [hit.fact.content for hit in reader.search("lives in Oslo", mode="semantic")] == ["Lives in Oslo"]
