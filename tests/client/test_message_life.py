"""A message's life: retries, threads, edits and retention."""

import asyncio
import json
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import apsw
import pytest

import cortex
import forked
from cortex.client.api import SyncCortex
from cortex.client.user_memory import SyncUserMemory
from cortex.memory.messages.rules import compute_local_date
from cortex.memory.ops.erasure import commands, retention
from cortex.requests import ForgetMessages, ListMessages, ListThreads, RetractFacts, SearchFacts
from embedders import WordEmbedder

OSLO = {"id": "booking-4711", "role": "user", "content": "Book the fjord hotel"}


@pytest.fixture
def ana(any_memory: SyncCortex, prefix: str) -> SyncUserMemory:
    return any_memory.for_user("ana", prefix)


def learn(user: SyncUserMemory, text: str, quote: str, **more: str) -> None:
    report = user.learn(lambda _: json.dumps({"facts": [{"text": text, "turn": "U1", "quote": quote, **more}]}))
    assert [fact.content for fact in report.learned] == [text], report


def move(user: SyncUserMemory, city: str, year: int, **more: str) -> str:
    """Add and learn a message, and return its id."""
    text = f"We unpacked our boxes in {city}"
    (message,) = user.add({"id": year, "role": "user", "content": text, "created_at": f"{year}-01-01"}).facts
    learn(user, f"The user lives in {city}.", text, **more)
    return message.id


def list_cities(user: SyncUserMemory) -> list[str]:
    return [fact.content.split()[-1].rstrip(".") for fact in user.list_facts(tags=["learned"])]


def read_files(folder: Path) -> bytes:
    return b"".join(path.read_bytes() for path in folder.rglob("*") if path.is_file())


def test_only_a_retry_is_not_stored(any_memory: SyncCortex, prefix: str, ana: SyncUserMemory) -> None:
    (first,) = ana.add(OSLO).facts
    other = OSLO | {"content": "Book a taxi"}

    added = ana.add([OSLO, other, other, OSLO | {"id": 0}]).facts

    assert first.meta["cortex.message_id"] == OSLO["id"]
    assert [(fact.seq, fact.duplicate) for fact in added] == [(0, True), (1, False), (1, True), (2, False)]
    assert not ana.add(OSLO, thread="other").facts[0].duplicate
    assert not any_memory.for_user("ben", prefix).add(OSLO).facts[0].duplicate
    assert not ana.add([OSLO | {"id": "__fake_id__"}] * 2).facts[1].duplicate
    assert not ana.add([OSLO | {"id": ""}] * 2).facts[1].duplicate


def test_a_callers_id_is_not_taken_for_a_fact_id(any_memory: SyncCortex, prefix: str, ana: SyncUserMemory) -> None:
    tea = ana.store("Likes tea")
    for message_id in (tea.id[-4:], "m1", "3c87ee38-c46f-4f52-ad1f-aeee18855a0f"):
        ana.add(OSLO | {"id": message_id})
        for change in (ana.forget, ana.retract, lambda name: ana.revise(name, content="Book a taxi")):
            with pytest.raises(cortex.Invalid, match="your own id"):
                change(message_id)
    with pytest.raises(cortex.NotFound):
        any_memory.for_user("ben", prefix).forget(message_id)

    ana.add(OSLO | {"id": tea.id})
    assert ana.show(tea.id).content == "Likes tea"
    assert ana.show(tea.id[-8:]).content == "Likes tea"


def test_a_retry_undoes_no_edit_or_removal(ana: SyncUserMemory) -> None:
    (first,) = ana.add(OSLO).facts
    ana.revise(first.id, content="Book a taxi", meta={"seen": True})
    retried = ana.add(OSLO)
    assert [fact.content for fact in retried.facts] == ["user: Book a taxi"]
    assert retried.masked == []

    ana.retract(first.id)
    assert ana.add(OSLO).facts[0].retired_at

    ana.forget(first.id)
    added = ana.add([OSLO, "Hello", OSLO | {"content": "Book a taxi"}])
    assert [(skip.index, skip.reason) for skip in added.skipped] == [(0, "forgotten"), (2, "forgotten")]
    assert [fact.content for fact in ana.export()] == ["user: Hello"]


def test_two_processes_store_each_message_once(local: SyncCortex, tmp_path: Path) -> None:
    program = (
        "import cortex; ana = cortex.open('memory.db', home='.', embedder_kind='none').for_user('ana')\n"
        "ana.list_facts(); print(flush=True); input()\n"
        "for number in range(30): ana.add({'id': number, 'role': 'user', 'content': 'yes'})"
    )
    local.store("The database exists")
    command = [sys.executable, "-c", program]
    writers = [forked.Popen(command, cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE) for _ in range(2)]
    for writer in writers:
        writer.stdout.readline()
    for writer in writers:
        writer.stdin.write(b"\n")
        writer.stdin.flush()
    for writer in writers:
        writer.communicate(timeout=60)
        assert writer.returncode == 0

    messages = local.for_user("ana").call(ListMessages()).messages
    assert [message.message_id for message in messages] == list(map(str, range(30)))


def test_an_erased_user_leaves_only_a_hash(local: SyncCortex, tmp_path: Path) -> None:
    ana = local.for_user("ana")
    ana.add(OSLO, thread="honeymoon")
    ana.erase()

    assert ana.add(OSLO, thread="honeymoon").facts == []
    stored = read_files(tmp_path)
    assert [text for text in (b"fjord", b"booking-4711", b"honeymoon") if text in stored] == []
    assert local.for_user("ben").add(OSLO, thread="honeymoon").facts


def test_a_restore_keeps_learned_facts_in_step_with_their_messages(tmp_path: Path) -> None:
    database = tmp_path / "memory.db"
    with cortex.open(database, embedder_kind="none") as memory:
        ana = memory.for_user("ana")
        move(ana, "Graz", 2020)
        ana.add(OSLO)
        editor, retractor = memory.for_user("ben"), memory.for_user("cem")
        latest = []
        for user in (editor, retractor):
            move(user, "Graz", 2020)
            latest.append(move(user, "Linz", 2021, replaces="K1"))
        memory.backup(str(tmp_path / "copy.db"))
        editor.revise(latest[0], content="Never mind")
        retractor.retract(latest[1])
        ana.add(OSLO | {"id": "later"})
        ana.call(ForgetMessages(thread="chat", keep_learned=True))

    command = [sys.executable, "-m", "cortex", "--db", database, "restore", tmp_path / "copy.db"]
    forked.run(command, check=True)

    with cortex.open(database, embedder_kind="none") as memory:
        ana = memory.for_user("ana")
        assert ana.add([OSLO, OSLO | {"id": "later"}]).facts == []
        assert [fact.content for fact in ana.list_facts()] == ["The user lives in Graz."]
        assert [list_cities(memory.for_user(name)) for name in ("ben", "cem")] == [["Linz"], ["Graz"]]
        assert ana.erase(thread="chat").facts == 1


def test_a_thread_is_listed_in_order(ana: SyncUserMemory) -> None:
    facts = ana.add([{"id": text, "role": "user", "name": "Ana", "content": text} for text in "abcdef"]).facts
    ana.add("elsewhere", thread="other")
    assert ana.revise(facts[0].id, content="Note: A").content == "Ana: Note: A"
    assert ana.revise(facts[1].id, content="Ana: b").revision == 1
    ana.retract(facts[2].id)

    def read_pages(**size: int) -> list[list[str]]:
        pages = [ana.call(ListMessages(**size))]
        while pages[-1].next:
            pages.append(ana.call(ListMessages(**size, cursor=pages[-1].next)))
        return [[message.content for message in page.messages] for page in pages]

    assert read_pages(limit=2) == [["Note: A", "b"], ["d", "e"], ["f"]]
    assert read_pages(last=2) == [["e", "f"], ["b", "d"], ["Note: A"]]
    assert [message.id for message in ana.call(ListMessages(message_id="d")).messages] == [facts[3].id]
    with pytest.raises(cortex.Invalid, match="cursor"):
        ana.call(ListMessages(cursor="é"))


def test_threads_are_listed_and_erased_for_one_user(any_memory: SyncCortex, prefix: str, ana: SyncUserMemory) -> None:
    ben = any_memory.for_user("ben", prefix)
    ben.add("Hello")
    move(ana, "Graz", 2020)
    ana.add(["tea", "figs"], thread="food")
    first = ana.call(ListThreads(limit=1))
    ana.add(OSLO)
    second = ana.call(ListThreads(limit=1, cursor=first.next))
    assert [(row.thread, row.messages) for row in first.threads + second.threads] == [("food", 2), ("chat", 1)]
    assert second.next is None
    with pytest.raises(cortex.Invalid, match="no messages were selected"):
        ana.call(ForgetMessages(keep_learned=True))

    assert ana.call(ForgetMessages(thread="chat")).facts == 3

    assert ana.add(OSLO).facts == []
    assert [fact.thread for fact in ana.list_facts()] == ["food", "food"]
    assert len(ben.call(ListMessages()).messages) == 1


def test_a_search_keeps_to_its_thread(tmp_path: Path) -> None:
    with cortex.open(tmp_path / "memory.db", embedder=WordEmbedder()) as memory:
        ana = memory.for_user("ana")
        ana.add("Some tea with my cake, please", thread="a")
        for count in (1, 150):
            ana.add(["tea"] * count, thread="b")
            memory.embed()
            for mode in ("text", "semantic", "hybrid"):
                assert len(ana.search("tea", mode=mode)) > 1
                hits = ana.call(SearchFacts(query="tea", thread="a", mode=mode)).hits
                assert [hit.fact.thread for hit in hits] == ["a"]


def test_an_edit_is_learned_again(ana: SyncUserMemory) -> None:
    message = move(ana, "Graz", 2020)
    ana.revise(message, tags=["seen"])
    assert list_cities(ana) == ["Graz"]
    assert ana.learn(pytest.fail).messages == 0

    for city in ("Linz", "Graz"):
        ana.revise(message, content=f"Our home is in {city}")
        assert list_cities(ana) == []
        learn(ana, f"The user lives in {city}.", f"home is in {city}")

    assert "Linz" not in ana.recall("Where is my home?").text
    assert ana.learn(pytest.fail).messages == 0


@pytest.mark.parametrize("order", [(1, 2), (2, 1)])
def test_a_withdrawal_restores_the_replaced_fact(local: SyncCortex, order: tuple[int, int]) -> None:
    ana = local.for_user("ana")
    ids = [move(ana, "Graz", 2020), move(ana, "Linz", 2021, replaces="K1"), move(ana, "Wels", 2022, replaces="K1")]

    ana.retract(ids[order[0]])
    assert list_cities(ana) == [("Graz", "Linz", "Wels")[order[1]]]
    ana.call(RetractFacts(ids=[ids[order[1]]], yes=True))
    assert list_cities(ana) == ["Graz"]


def test_a_withdrawal_restores_a_fact_that_was_learned_late(either_store: SyncCortex) -> None:
    ana = either_store.for_user("ana")
    latest = move(ana, "Linz", 2021)
    move(ana, "Graz", 2020, replaces="K1")
    ana.retract(latest)
    assert list_cities(ana) == ["Graz"]


def test_a_corrected_fact_is_not_withdrawn(either_store: SyncCortex) -> None:
    ana = either_store.for_user("ana")
    message = move(ana, "Graz", 2020)
    ana.revise(ana.list_facts(tags=["learned"])[0].id, content="The user lives in Wels.")
    ana.retract(message)
    assert list_cities(ana) == ["Wels"]


def test_an_imported_message_keeps_its_id_and_its_facts(local: SyncCortex, tmp_path: Path) -> None:
    ana = local.for_user("ana")
    move(ana, "Graz", 2020)
    ana.revise(move(ana, "Linz", 2021, replaces="K1"), content="Our home is in Wels")
    learn(ana, "The user lives in Wels.", "home is in Wels", replaces="K1")
    path = str(tmp_path / "facts.jsonl")
    local.export_facts(path, all_projects=True)

    with cortex.open(tmp_path / "other.db", embedder_kind="none") as other:
        other.import_files([path])
        ana = other.for_user("ana")
        (retried,) = ana.add({"id": 2021, "role": "user", "content": "Our home is in Wels"}).facts
        assert ana.learn(pytest.fail).messages == 0
        ana.retract(retried.id)
        assert list_cities(ana) == ["Graz"]


@pytest.mark.parametrize("keep_learned", [False, True])
def test_old_messages_of_all_users_expire(local: SyncCortex, tmp_path: Path, keep_learned: bool) -> None:
    users = [local.for_user("ana"), local.for_user("ben")]
    for user in users:
        user.revise(move(user, "Innsbruck", 2020), content="We unpacked in Graz")
        learn(user, "The user lives in Graz.", "We unpacked in Graz")
        user.store("Has a dog", valid_from="2019-01-01")
        user.add(OSLO | {"created_at": "2021-01-01"})
    others = [local, local.for_user("ana", "users/shop")]
    for other in others:
        other.add(OSLO | {"created_at": "2019-01-01"})

    expired = local.expire_messages("2021-01-01", keep_learned=keep_learned)

    assert expired.users == 2
    assert [text for text in (b"unpack", b"Innsbruck") if text in read_files(tmp_path)] == []
    assert [len(other.list_facts()) for other in others] == [1, 1]
    for user in users:
        assert list_cities(user) == ["Graz"] * keep_learned
        assert len(user.list_facts()) == 2 + keep_learned
        user.erase()
    assert b"in Graz" not in read_files(tmp_path)


def test_expiry_keeps_to_the_projects_of_its_key(shared_node, prefix: str, tmp_path: Path) -> None:
    with cortex.open(shared_node.url, key=shared_node.key, home=tmp_path) as admin:
        users = [admin.for_user(name, prefix) for name in ("ana", "ben")]
        for user in users:
            user.add(OSLO)
        key = admin.create_key(name=prefix, scopes=["admin"], projects=[users[0].project]).secret
        with cortex.open(shared_node.url, key=key, home=tmp_path) as limited:
            assert limited.expire_messages("now", prefix=prefix).users == 1
        assert [len(user.list_facts()) for user in users] == [0, 1]


@pytest.mark.parametrize("sent", ["2020-12-14T18:30:00-08:00", "2020-12-14 02:00 +0545", "2020-12-14"])
def test_a_message_and_its_fact_have_the_senders_day(either_store: SyncCortex, sent: str) -> None:
    ana = either_store.for_user("ana")
    ana.add(OSLO | {"created_at": sent})
    prompts = []
    ana.learn(lambda prompt: prompts.append(prompt) or "not JSON")
    learn(ana, "The user wants a hotel.", "the fjord hotel")

    assert "# Monday 2020-12-14" in prompts[0]
    assert [str(compute_local_date(fact)) for fact in ana.list_facts()] == ["2020-12-14"] * 2


def test_a_fact_that_was_learned_twice_is_kept(local: SyncCortex) -> None:
    ana = local.for_user("ana")
    ana.revise(move(ana, "Graz", 2020), content="The user lives in Graz.")
    learn(ana, "The user lives in Graz.", "lives in Graz")

    assert ana.call(ForgetMessages(before="now", keep_learned=True)).state == "scrubbed"

    assert list_cities(ana) == ["Graz"]


@pytest.mark.parametrize("selection", [{"thread": "chat"}, {"before": "2021-01-01"}, None])
def test_a_later_erasure_includes_the_kept_facts(local: SyncCortex, selection: dict[str, str] | None) -> None:
    ana = local.for_user("ana")
    move(ana, "Graz", 2020)
    ana.add("I work in Linz", thread="work")
    learn(ana, "The user works in Linz.", "work in Linz")
    for _ in range(2):
        local.expire_messages("now", keep_learned=True)

    erased = ana.erase(**selection) if selection else local.expire_messages("2021-01-01")

    assert erased.facts == 1
    assert list_cities(ana) == ["Linz"]


def test_a_fact_that_is_learned_during_the_erasure_is_kept(local: SyncCortex, monkeypatch: pytest.MonkeyPatch) -> None:
    ana = local.for_user("ana")
    ana.add("I live in Graz")
    erase = retention.erase_for_user

    async def learn_first(*arguments: Any) -> Any:
        await asyncio.to_thread(learn, ana, "The user lives in Graz.", "live in Graz")
        return await erase(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(retention, "erase_for_user", learn_first)
        ana.erase(before="now", keep_learned=True)

    assert list_cities(ana) == ["Graz"]
    assert ana.erase().facts == 1


def test_keep_records_appear_in_no_result(local: SyncCortex) -> None:
    ana = local.for_user("ana")
    for thread in ("trip", "work"):
        ana.add("Hello", thread=thread)
    ana.erase(before="now", keep_learned=True)

    assert local.list_users().users == []
    assert sum(project.facts for project in local.projects()) == 0
    receipt = ana.erase(thread="trip")
    assert (receipt.facts, receipt.erased, receipt.copies) == (0, [], [])
    assert "Other facts" not in receipt.note


@pytest.mark.parametrize(("work_seconds", "pauses"), [(0, 2), (3600, 0)])
def test_an_erasure_pauses_by_its_work_time(
    local: SyncCortex, monkeypatch: pytest.MonkeyPatch, work_seconds: int, pauses: int
) -> None:
    ana = local.for_user("ana")
    ana.add([f"Message {number}" for number in range(110)])
    sleep = AsyncMock()
    monkeypatch.setattr(commands, "asyncio", SimpleNamespace(sleep=sleep, to_thread=asyncio.to_thread))
    monkeypatch.setattr(commands, "ERASE_WORK_SECONDS", work_seconds)

    assert ana.erase(wait=False).facts == 110
    assert sleep.await_count == pauses


def test_a_user_is_erased_in_short_transactions(local: SyncCortex, tmp_path: Path) -> None:
    ana = local.for_user("ana")
    ana.add([f"Message {number}" for number in range(60)])

    assert ana.erase(wait=False).facts == 60

    (database,) = tmp_path.rglob("*.db")
    query = "SELECT DISTINCT batch_n FROM transactions WHERE kind = 'erase' ORDER BY 1"
    with closing(apsw.Connection(str(database))) as connection:
        assert connection.execute(query).fetchall() == [(10,), (50,)]


def test_a_list_of_two_texts_is_not_a_pair(ana: SyncUserMemory) -> None:
    assert [fact.content for fact in ana.add(["Developer", "Graz"]).facts] == ["user: Developer", "user: Graz"]
