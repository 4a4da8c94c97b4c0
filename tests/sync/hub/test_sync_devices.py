"""A device and its hub converge on the same facts, despite failures on either side."""

import asyncio
import os
import shutil
import signal
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from sites import Site, Sites, wait_for

from child_process import Child
from cortex.base import times
from cortex.errors import Invalid, NotFound, Unauthenticated, Unavailable
from cortex.hooks import background, hub_sync
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.erasure import scrub
from cortex.ops import consistency
from cortex.requests import (
    Backup,
    CastVote,
    Diagnose,
    ForgetFact,
    NewFact,
    ReadHubStatus,
    ReadStatus,
    RejoinCluster,
    ReviseFact,
    SearchFacts,
    SetHub,
    ShowFact,
    StoreFact,
    StoreFacts,
    SyncHub,
    UnsetHub,
    VerifyLedger,
)
from cortex.sessions.activity.events import RecordedEvent, make_fact_ref
from cortex.sessions.activity.record import ActivityRecord
from cortex.sync.ops.hub import round_log
from cortex.sync.replication import intake, outgoing
from cortex.sync.rounds import loop
from cortex.trust.ops.verification.schedule import claim
from suites import needs_program


def files_with(word: str, folder: Path) -> list[str]:
    """By another process: closing a descriptor here would drop this one's locks on the file."""
    return subprocess.run(["grep", "-rli", word, folder], capture_output=True, text=True, check=False).stdout.split()


def test_facts_travel_both_ways_and_on_to_other_devices(sites: Sites, hub: Site, laptop: Site) -> None:
    phone = sites("phone").join(hub)
    hub.store("from the hub")
    laptop.store("from the laptop")
    before = laptop.call(ReadHubStatus())

    synced = laptop.sync()
    phone.sync()

    assert ["from the hub", "from the laptop"] == hub.texts() == laptop.texts() == phone.texts()
    assert before.in_step is False
    assert before.to_send == synced.sent
    assert before.to_receive == synced.received
    assert phone.call(ReadHubStatus()).in_step
    assert hub.call(ReadHubStatus()).devices == ["laptop", "phone"]
    assert all(site.call(VerifyLedger()).ok for site in (hub, laptop, phone))


def test_offline_device_works_and_reports_pending_changes(
    hub: Site, laptop: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(round_log, "ROWS_MAX", 2)
    laptop.sync()
    hub.online = False
    laptop.store("on the train")

    for _ in range(3):
        with pytest.raises(Unavailable):
            laptop.sync()

    status = laptop.call(ReadHubStatus())
    assert status.reachable is False
    assert status.in_step is False
    assert status.to_send == 1
    assert status.synced_at is not None
    assert laptop.call(ReadStatus()).hub.to_send == 1
    assert [check.ok for check in laptop.call(Diagnose()).checks if check.name == "hub"] == [True]
    assert len(laptop.column("SELECT id FROM sync_log")) == 2


def test_hub_api_key_is_private_and_deleted_by_unset(sites: Sites, hub: Site) -> None:
    laptop = sites("laptop")
    key = hub.make_key()
    laptop.call(SetHub(url=hub.url, key=key))
    with pytest.raises(Unauthenticated):
        laptop.call(SetHub(url=hub.url, key="ctx_wrong"))
    with pytest.raises(Invalid, match="cannot be its own hub"):
        hub.call(SetHub(url=hub.url, key=key))
    assert files_with(key, laptop.folder) == [str(laptop.settings.hub_file)]
    assert laptop.settings.hub_file.stat().st_mode & 0o777 == 0o600

    laptop.call(UnsetHub())

    assert files_with(key, laptop.folder) == []
    with pytest.raises(NotFound, match="no hub"):
        laptop.sync()


@needs_program("openssl", "apt-get install openssl")
def test_hub_with_a_private_ca_requires_that_ca(sites: Sites, tmp_path: Path) -> None:
    make = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=hub -addext subjectAltName=IP:127.0.0.1 -keyout k -out c"
    subprocess.run(make.split(), cwd=tmp_path, capture_output=True, check=True)
    hub = sites("hub").serve(ssl_certfile=tmp_path / "c", ssl_keyfile=tmp_path / "k")
    laptop = sites("laptop")
    hub.store("over TLS")
    with pytest.raises(Invalid, match="--ca"):
        laptop.join(hub)

    laptop.call(SetHub(url=hub.url, key=hub.make_key(), ca=str(tmp_path / "c")))
    laptop.sync()

    assert laptop.texts() == ["over TLS"]


def test_long_running_process_syncs_and_embeds_automatically(sites: Sites, hub: Site) -> None:
    hub.store("from the hub")
    server = sites("laptop", face="mcp", embedder=WordEmbedder(), sync_seconds=3_600).join(hub)
    wait_for(lambda: server.column("SELECT id FROM vector"))
    hub.online = False

    sites("laptop").store("from another process")
    wait_for(lambda: server.call(ReadHubStatus(offline=True)).last_error)
    hub.online = True

    wait_for(lambda: "from another process" in hub.texts())


def test_process_that_does_not_sync_automatically_recovers_from_an_outage(sites: Sites, hub: Site) -> None:
    laptop = sites("laptop").join(hub)
    with claim(laptop.settings.hub_folder / "loop.lock") as has_lock:
        assert has_lock
        context = sites("laptop", face="mcp").app.context
        hub.online = False
        assert not asyncio.run(consistency.try_sync(context))

        hub.online = True

        wait_for(lambda: asyncio.run(consistency.try_sync(context)))


def test_the_pause_after_failures_doubles_up_to_its_limit() -> None:
    for failures, middle in ((1, 1), (4, 8), (10_000, 300)):
        assert middle / 2 <= loop.choose_backoff_seconds(failures, 300) <= middle * 1.5


def test_unknown_full_id_is_pulled_from_the_hub(hub: Site, laptop: Site) -> None:
    fact = hub.store("new on the hub")

    with pytest.raises(NotFound):
        laptop.call(ShowFact(id=fact.id[-8:]))

    assert fact.content == laptop.call(ShowFact(id=fact.id)).content


def test_hook_triggered_syncs_are_throttled(sites: Sites, hub: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    laptop = sites("laptop", sync_seconds=3_600).join(hub)
    started = []
    monkeypatch.setattr(background, "start_command", lambda _, *words: started.append(words))

    for site, always in ((hub, True), (laptop, False), (laptop, False), (laptop, True)):
        hub_sync.start_sync(site.settings, always=always)

    assert [("--db", str(laptop.db), "hub", "sync")] * 2 == started


def sync_until_killed(folder: Path) -> None:
    intake.take_slice.__kwdefaults__["seconds"] = 0
    app = Site(folder).app

    def progress(done: int, total: int, label: str) -> None:
        os.write(1, f"{label} {total}".encode())
        os.kill(os.getpid(), signal.SIGKILL)

    asyncio.run(app.call(SyncHub(), context=replace(app.context, progress=progress)))


def test_killed_sync_resumes(hub: Site, laptop: Site) -> None:
    for batch in range(3):
        hub.call(StoreFacts(facts=[NewFact(content=f"fact {batch} {number}") for number in range(40)]))
    assert Child(sync_until_killed, laptop.folder).wait() == (-signal.SIGKILL, "receiving 121")
    arrived = len(laptop.texts())

    synced = laptop.sync()

    assert 0 < arrived < 120
    assert 120 - arrived == synced.received
    assert hub.texts() == laptop.texts()


def test_forgotten_text_is_erased_everywhere(sites: Sites, hub: Site, laptop: Site, tmp_path: Path) -> None:
    phone = sites("phone").join(hub)
    fact = laptop.store("The Zanzibarite account is closed")
    laptop.call(CastVote(id=fact.id, vote=-1, reason="Zanzibarite is open"))
    phone.sync()
    assert phone.call(SearchFacts(query="account")).hits[0].fact.objection is not None
    hub.online = False
    phone.call(CastVote(id=fact.id, vote=1, reason="I closed Zanzibarite"))
    phone.call(ReviseFact(id=fact.id, content="The Zanzibarite account is frozen"))
    hub.online = True

    receipt = laptop.call(ForgetFact(id=fact.id))
    assert receipt.confirmed == ["hub"]
    assert receipt.unconfirmed == []
    assert files_with("zanzib", hub.folder) == []
    assert phone.sync().ok

    assert files_with("zanzib", tmp_path) == []
    assert phone.call(SearchFacts(query="account")).hits == []


def test_an_erasure_from_the_hub_reaches_the_activity_record(hub: Site, laptop: Site) -> None:
    fact = hub.store("The Zanzibarite account is closed")
    laptop.sync()
    record = ActivityRecord.locate(laptop.app.context.settings)
    shown = (make_fact_ref(fact),)
    record.append(RecordedEvent(at=times.now(), kind="prompt", client="codex", agent="a", project="p", shown=shown))
    assert len(record.read_events()) == 1

    hub.call(ForgetFact(id=fact.id))
    laptop.sync()

    assert record.read_segments() == []


def test_forget_lists_unconfirmed_devices(hub: Site, laptop: Site) -> None:
    one = laptop.store("one")
    other = laptop.store("other")
    laptop.sync()
    hub.online = False

    assert laptop.call(ForgetFact(id=one.id)).unconfirmed == ["hub"]
    assert hub.call(ForgetFact(id=other.id)).unconfirmed == ["laptop"]


def test_interrupted_scrub_is_finished_by_the_next_process(sites: Sites, hub: Site, laptop: Site) -> None:
    fact = hub.store("The Zanzibarite account is closed")
    laptop.sync()
    hub.call(ForgetFact(id=fact.id))

    async def crash(*_: object, **_options: object) -> None:
        raise Unavailable("the power is gone")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(scrub, "purge_files", crash)
        with pytest.raises(Unavailable):
            laptop.sync()
    assert files_with("zanzib", laptop.folder)

    sites("laptop").sync()

    assert files_with("zanzib", laptop.folder) == []
    assert laptop.call(ReadStatus()).unscrubbed == 0


@pytest.mark.parametrize("how", ["copied", "put back"])
def test_copied_database_becomes_a_separate_node(sites: Sites, hub: Site, laptop: Site, how: str) -> None:
    laptop.store("common")
    laptop.sync()
    laptop.close()
    copy = shutil.copytree(laptop.folder, laptop.folder.with_name("copy"))
    first = sites("laptop")
    first.store("first")
    first.sync()
    first.close()
    if how == "put back":
        shutil.copyfile(copy / "memory.db", laptop.db)
    second = sites("copy" if how == "copied" else "laptop")
    second.store("second")

    assert second.sync().ok

    assert ["common", "first", "second"] == hub.texts() == second.texts()


def test_restored_hub_recovers_everything_from_one_device(sites: Sites, hub: Site, laptop: Site) -> None:
    phone = sites("phone").join(hub)
    hub.store("a")
    phone.sync()
    again = hub.folder.with_name("again")
    again.mkdir()
    hub.call(Backup(target=str(again / "memory.db")))
    shutil.copy(hub.settings.node_key_path, again)
    hub.store("b")
    phone.store("c")
    phone.sync()
    laptop.sync()
    restored = sites("again").serve()

    assert laptop.join(restored, name="new").sync().ok

    assert restored.texts() == ["a", "b", "c"]


def test_a_fork_is_reported_once_and_rejoin_heals_it(sites: Sites, caplog: pytest.LogCaptureFixture) -> None:
    original = sites("hub")
    original.store("common")
    original.close()
    shutil.copytree(original.folder, original.folder.with_name("laptop"))
    hub = sites("hub").serve()
    laptop = sites("laptop")
    hub.store("one history")
    laptop.store("another history")
    laptop.join(hub).store("later")

    results = [laptop.sync(), laptop.sync()]

    assert [(result.ok, len(result.forked)) for result in results] == [(False, 1)] * 2
    assert caplog.text.count("SPLIT_VIEW") == 2, "once on each side"
    assert hub.texts() == ["common", "later", "one history"]
    laptop.call(RejoinCluster())
    assert laptop.sync().ok
    assert laptop.call(ReadHubStatus()).in_step
    assert ["another history", "common", "later", "one history"] == hub.texts() == laptop.texts()


def test_clock_far_ahead_is_accepted_and_reported(hub: Site, laptop: Site, caplog: pytest.LogCaptureFixture) -> None:
    ahead = replace(hub.app.context, clock=lambda: times.add_seconds(times.now(), seconds=86_400))
    asyncio.run(hub.app.call(StoreFact(content="from tomorrow"), context=ahead))

    assert len(laptop.sync().clock_ahead) == 1

    assert laptop.texts() == ["from tomorrow"]
    assert "CLOCK_AHEAD" in caplog.text


def test_a_round_takes_as_many_messages_as_it_needs(hub: Site, laptop: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(outgoing.read_ranges.__kwdefaults__, "entries_max", 2)
    laptop.sync()
    laptop.join(hub, name="another key")
    for number in range(9):
        hub.store(f"hub {number}")
        laptop.store(f"laptop {number}")

    laptop.sync()

    assert len(hub.texts()) == 18
    assert hub.texts() == laptop.texts()
    assert hub.call(VerifyLedger()).ok
