"""A device of an earlier release syncs with this hub."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from sites import Site

from cortex import requests as r
from earlier_releases import use_release

OLD_COMMIT = "9555fec8"


@pytest.mark.system
def test_an_old_device_exchanges_facts_votes_and_erasures(hub: Site, tmp_path: Path) -> None:
    environment = use_release(OLD_COMMIT) | {"HOME": str(tmp_path), "CORTEX_PROJECT": "work"}

    def old(*arguments: str) -> Any:
        command = [sys.executable, "-m", "cortex", "--json", *arguments]
        return json.loads(subprocess.check_output(command, env=environment, cwd=tmp_path))

    kept, erased_here, erased_there = (hub.store(text) for text in ("kept", "erased here", "erased there"))
    old("hub", "set", hub.url, "--key", hub.make_key(name="old"))
    old("store", "from the device")
    old("hub", "sync")
    old("vote", kept.id, "1")
    old("forget", erased_there.id)
    hub.call(r.ForgetFact(id=erased_here.id))
    old("hub", "sync")

    assert ["from the device", "kept"] == hub.texts() == sorted(fact["content"] for fact in old("list")["facts"])
    assert len(hub.call(r.ReadVotes(id=kept.id)).votes) == 1
    hub.call(r.PinFact(id=kept.id))
    hub.store("newer", replaces=[kept.id])
    old("hub", "sync")
    assert sorted(fact["content"] for fact in old("list")["facts"]) == ["from the device", "newer"]
    assert old("ledger", "verify")["ok"]
    [device] = hub.call(r.ReadHubStatus()).device_states
    assert device.name == "old"
    assert device.to_send == 0
    assert device.to_receive == 0
