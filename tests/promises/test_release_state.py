"""Hubs, devices, privacy switches and the state of `cortex learn`, as each release wrote them, survive the upgrade."""

import subprocess
import sys
from contextlib import closing, contextmanager

import apsw
import pytest
from tests.promises.test_releases import Installation
from tests.sessions.learning.scripted_model import propose, write_reply
from tests.sessions.learning.transcript_files import write_transcript

from cortex.db import migrate
from cortex.memory import state_records as records
from earlier_releases import COMMITS

pytestmark = pytest.mark.system

PNPM = "From now on, always install packages with pnpm in this project"


def list_versions_since(first):
    return [version for version in COMMITS if version >= first]


@contextmanager
def serve(hub, port="0"):
    command = [sys.executable, "-m", "cortex", "serve", "--port", port]
    with subprocess.Popen(command, env=hub.environment, cwd=hub.home, stdout=subprocess.PIPE, text=True) as server:
        try:
            yield server.stdout.readline().strip()
        finally:
            server.terminate()


def connect(installation, name="cortex.db"):
    return closing(apsw.Connection(str(installation.home / ".cortex" / name)))


def list_origins(device):
    with connect(device) as tx:
        return tx.execute("SELECT origin FROM ledger_log WHERE active").fetchall()


@pytest.mark.parametrize("version", list_versions_since("0.1.1"))
def test_hub_and_device_go_on_syncing(version, tmp_path):
    hub = Installation(tmp_path / "hub", version)
    device = Installation(tmp_path / "device", version)
    hub.run("init")
    key = hub.run("key", "create", "--name", "laptop", "--scopes", "write")["secret"]
    with serve(hub) as url:
        device.run("hub", "set", url, "--key", key)
        device.run("vote", device.run("store", "We deploy on Tuesdays")["id"], "1")
        device.run("hub", "sync")
    with connect(device) as tx:
        old = dict(tx.execute("SELECT name, value FROM hub_state"))
    origins = list_origins(device)
    hub = Installation(hub.home)
    device = Installation(device.home)

    device.run("migrate")
    states = hub.run("hub", "status")["device_states"]

    with connect(device) as tx:
        assert records.LAST_SYNC.read(tx) == old["synced_at"]
        assert records.VERDICT_CURSOR.read(tx) == old["cursor"]
        assert records.LAST_BALLOT.read(tx) == int(old["last_ballot"])
        assert records.HUB_INFO.read(tx).have
    assert [(state["name"], bool(state["synced_at"])) for state in states] == [("laptop", version != "0.1.1")]
    with serve(hub, url.rpartition(":")[2]):
        device.run("store", "Refunds take five days")
        device.run("hub", "sync")
    assert len(hub.run("list")["facts"]) == 2
    assert list_origins(device) == origins


@pytest.mark.parametrize("version", list_versions_since("0.2.0"))
def test_private_database_keeps_its_switches_and_learning(version, tmp_path):
    earlier = Installation(tmp_path / "home", version)
    earlier.run("private", "enable", "--episodes", "private")
    write_transcript(earlier.home, earlier.home, [PNPM])
    request = earlier.run("learn", "--print")["text"]
    reply = write_reply(request, facts=[propose("Install packages with pnpm.", PNPM)])
    earlier.run_python("-m", "cortex", "learn", "--apply", "-", stdin=reply)
    (earlier.home / ".cortex" / "cortex.db.privacy").unlink()  # only the database now has the switches
    with connect(earlier, "cortex.db.private") as tx:
        assert migrate.read_version(tx) < 29
        assert records.KEEPS_EPISODES.exists(tx)
        assert records.KEEPS_USER.exists(tx)
    current = Installation(earlier.home)

    next_request = current.run("learn", "--print")["text"]

    assert PNPM not in (next_request or "")
    with connect(current, "cortex.db.private") as tx:
        assert migrate.read_version(tx) >= 29
        assert records.KEEPS_EPISODES.exists(tx)
        assert records.KEEPS_USER.exists(tx)
    current.run("learn", "--undo")
    assert current.run("list", "--all-projects")["facts"] == []
    assert PNPM in current.run("learn", "--print")["text"]
