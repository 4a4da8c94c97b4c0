"""The data, the backups and the programs of every earlier release work with this version."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from cortex.base.version import __version__
from earlier_releases import COMMITS, LAST_RELEASE, LAST_VERSION, read_manual, use_release

pytestmark = pytest.mark.system

VERSIONS = list(COMMITS)
# Only Cortex's own programs use these routes, and the protocol number covers them.
OWN_PROTOCOL = ("route post /v1/sync ", "route post /v1/hub/info ")
# The upgrade guide has a step for each of these.
REMOVED_FIELDS = {"accepts_origins", "accepts_published"}
FORGOTTEN = "The vault is behind the zebra painting"

# An application of any release. It prints the ids of its facts.
APPLICATION = f"""
import cortex

with cortex.open() as memory:
    memory.store("Invoices go out on the 1st", key="invoice-day", type="decision")
    invoices = memory.store("Invoices go out on the 3rd", key="invoice-day", type="decision", tags=["billing"])
    deploys = memory.store("We deploy on Tuesdays")
    memory.revise(deploys.id, content="We deploy on Thursdays, café included")
    memory.retract(memory.store("Tests are optional").id)
    memory.forget(memory.store("{FORGOTTEN}").id)
    memory.vote(invoices.id, 1)
    print(invoices.id, deploys.id)
"""


class Installation:
    """One version of Cortex, with its data in `home`."""

    def __init__(self, home, version=None):
        home.mkdir(exist_ok=True)
        self.home = home
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("CORTEX_")} | {
            "HOME": str(home),
            "CI": "true",  # Every release that has a resident process leaves it off.
            "CORTEX_PROJECT": "shop",
            "CORTEX_EMBEDDER_KIND": "none",
            "CORTEX_MCP_TOOLS": "all",
        }
        if version:
            self.environment |= use_release(COMMITS[version])

    def run_python(self, *arguments, stdin=""):
        command = [sys.executable, *map(str, arguments)]
        done = subprocess.run(
            command, env=self.environment, cwd=self.home, input=stdin, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def run(self, *words):
        return json.loads(self.run_python("-m", "cortex", *words, "--json"))


def read_memory(installation, ids):
    """Return the results that must be the same in every version."""
    fields = ("id", "content", "type", "tags", "key", "revision", "actor", "valid_from", "recorded_at")
    return {
        "facts": [{name: fact[name] for name in fields} for fact in installation.run("list")["facts"]],
        "hits": [hit["fact"]["id"] for hit in installation.run("search", "invoices")["hits"]],
        "history": [revision["content"] for revision in installation.run("history", ids[1])["revisions"]],
        "votes": [(vote["agent"], vote["vote"]) for vote in installation.run("votes", ids[0])["votes"]],
        "keys": [key["name"] for key in installation.run("key", "list")["keys"]],
    }


@pytest.mark.parametrize("version", VERSIONS)
def test_data_and_backup_open_intact(version, tmp_path):
    earlier = Installation(tmp_path / "home", version)
    assert __version__ not in earlier.run_python("-m", "cortex", "--version")
    ids = earlier.run_python("-c", APPLICATION).split()
    earlier.run("key", "create", "--name", "ci", "--scopes", "write")
    earlier.run("backup", tmp_path / "backup.db")
    expected = read_memory(earlier, ids)
    assert len(expected["facts"]) == 2
    assert len(expected["votes"]) == 1
    upgraded = Installation(tmp_path / "home")
    restored = Installation(tmp_path / "restored")

    restored.run("restore", tmp_path / "backup.db")

    for current in (upgraded, restored):
        assert read_memory(current, ids) == expected
        assert current.run("ledger", "verify")["ok"]
        assert current.run("vote-ledger", "verify")["ok"]
        assert FORGOTTEN.encode() not in (current.home / ".cortex" / "cortex.db").read_bytes()
    assert len(upgraded.run_python("-c", APPLICATION.replace("invoice-day", "billing-day")).split()) == 2


@pytest.mark.parametrize("version", [version for version in VERSIONS if version != "0.1.0"])
def test_encrypted_backup_is_restored_with_its_keys(version, tmp_path):
    earlier = Installation(tmp_path / "home", version)
    restored = Installation(tmp_path / "restored")
    for installation in (earlier, restored):
        installation.environment["CORTEX_BACKUP_PASSPHRASE"] = "a passphrase for this test"
    ids = earlier.run_python("-c", APPLICATION).split()
    earlier.run("backup", tmp_path / "backup.age", "--all")

    restored.run("restore", tmp_path / "backup.age")

    assert {fact["id"] for fact in restored.run("list")["facts"]} == set(ids)
    restored.run("store", "Refunds take five days")
    restored.run("ledger", "checkpoint")
    assert restored.run("ledger", "verify")["ok"]


def test_every_documented_interface_is_still_offered(tmp_path):
    """Compare the commands, options, settings, Python methods, MCP tools, routes and JSON fields."""
    script = Path(__file__).with_name("list_interfaces.py")
    earlier = Installation(tmp_path / "earlier", LAST_VERSION).run_python(script)
    manual = set(split_names("\n".join(read_manual(LAST_RELEASE).values()))) - REMOVED_FIELDS

    current = Installation(tmp_path / "current").run_python(script, stdin=earlier)

    public = [line for line in earlier.splitlines() if not line.startswith(OWN_PROTOCOL)]
    documented = {line for line in public if split_names(line)[-1] in manual}
    assert {line.split()[0] for line in documented} == {"cortex", "setting", "python", "tool", "route"}
    assert sorted(documented - set(current.splitlines())) == []


def split_names(text):
    return re.findall(r"[\w-]+", text)
