"""Two agents' day over MCP, and sessions over the network."""

import random
import re
import sys
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from tests.code.sessions.shop import CART, read
from tests.mcp.client import Client, connect_client
from tests.nodes import run_server
from tests.repositories import CodeHome, Repository

import cortex
from cortex.code.flush.jobs import SetCommand
from cortex.code.vfs.jobs import WriteFile
from cortex.requests import ListEpisodes

SETTINGS = {"CORTEX_EMBEDDER_KIND": "none", "CORTEX_MCP_TOOLS": "code"}
RULES = 12
TEST = "import glob, runpy\nfor path in glob.glob('use_*.py'):\n    assert runpy.run_path(path)['use']()\n"


class ScriptedAgent:
    """Edits its folder with its own tools. Each edit leaves a mark, which has to arrive in the main checkout."""

    def __init__(self, client: Client, name: str) -> None:
        self.client = client
        self.name = name
        self.folder = Path(self.act("start", purpose="Tune the rules")["details"]["session"]["folder"])
        self.changed: set[str] = set()
        self.called: set[str] = set()

    def act(self, action: str, **arguments: object) -> Any:
        field = "name" if action in {"start", "preview"} else "session"  # models guess either
        return self.client.call("cortex_session", {"action": action, field: self.name, **arguments})

    def edit(self, chance: random.Random, mark: str) -> None:
        rule = f"rule{chance.randrange(RULES)}"
        rules = self.folder / "rules.py"
        match chance.choice(["change", "change", "call", "add"]):
            case "change":
                rules.write_text(rules.read_text().replace(f'"{rule} ', f'"{rule} {mark} '))
                self.changed.add(f"rules.py:{rule}")
            case "call":
                (self.folder / f"use_{mark}.py").write_text(
                    f"import rules\n\ndef use():\n    return rules.{rule}() + '{mark}'\n"
                )
                self.called.add(f"rules.py:{rule}")
            case "add":
                rules.write_text(f"{rules.read_text()}\n\ndef {mark}():\n    pass\n")

    def check_warnings(self, other: ScriptedAgent) -> None:
        found = self.act("status")["changes"]["collisions"]
        for relation, side, expected in (
            ("same_unit", "our_unit", self.changed & other.changed),
            ("calls", "their_unit", self.called & other.changed),
            ("called_by", "our_unit", self.changed & other.called),
        ):
            assert {one[side] for one in found if one["relation"] == relation} == expected

    def merge(self) -> set[str]:
        """Returns the units that conflicted."""
        conflicts = self.act("preview")["merge"]["conflicts"]
        for conflict in conflicts:
            words = dict.fromkeys(word for side in ("ours", "theirs") for word in conflict[side].split('"')[1].split())
            self.act("resolve", conflict=conflict["id"], text=f'    return "{" ".join(words)} "')
        report = self.act("merge", check_with="test")["merge"]
        assert report["merged"] is True
        assert report["check"]["passed"] is True
        assert not self.folder.exists()
        return {f"{conflict['path']}:{conflict['unit']}" for conflict in conflicts}


@pytest.mark.parametrize("tasks", [2, pytest.param(24, marks=[pytest.mark.soak, pytest.mark.timeout(1_800)])])
def test_two_agents_lose_no_edit_and_are_warned_of_each_overlap(tmp_path: Path, tasks: int) -> None:
    chance = random.Random(22)
    marks = []
    conflicts = 0
    folder = tmp_path / "home"
    rules = "\n\n".join(f'def rule{number}():\n    return "rule{number} "\n' for number in range(RULES))
    with CodeHome(folder, code_worker="on", db=folder / "memory.db") as home:
        shop = Repository(tmp_path / "shop", home).write({"rules.py": rules, "test.py": TEST}).commit()
        shop.ask(SetCommand(name="test", command=f'"{sys.executable}" -S test.py'))
        connect = partial(connect_client, folder, CLAUDE_PROJECT_DIR=str(shop.root), **SETTINGS)
        with connect(CORTEX_AGENT="ann") as first, connect(CORTEX_AGENT="bob") as second:
            for task in range(tasks):
                one, other = chance.sample([ScriptedAgent(first, "ann"), ScriptedAgent(second, "bob")], 2)
                for agent in [one, other] * 10:
                    marks.append(f"mark{len(marks)}")
                    agent.edit(chance, marks[-1])
                Repository(one.folder, home).commit()
                one.check_warnings(other)
                other.check_warnings(one)

                assert set() == one.merge()
                assert one.changed & other.changed == other.merge()

                conflicts += len(one.changed & other.changed)
                if task % 3 == 2:
                    shop.commit()
    assert conflicts
    assert sorted(marks) == sorted(re.findall(r"mark\d+", "".join(map(Path.read_text, shop.root.glob("*.py")))))


def test_a_session_over_the_network_is_virtual_and_leaves_an_episode(shop: Repository, tmp_path: Path) -> None:
    with (
        run_server(tmp_path, CORTEX_CODE_WORKER="off") as node,
        cortex.open(node.url, key=node.key, project="shop") as admin,
    ):
        admin.workspace_create("shop", str(shop.root))
        key = admin.create_key(name="agent", scopes=["write"], projects=["shop"]).secret
        with cortex.open(node.url, key=key, project="shop") as agent:
            with pytest.raises(cortex.Forbidden):
                agent.session_start(folder=str(tmp_path / "anywhere"))
            assert agent.session_start("task", purpose="Add the cart").session.kind == "virtual"
            agent.call(WriteFile(tree="task", path="cart.py", content=CART))

            assert agent.session_merge(lessons=["Charge last"]).merged

            (episode,) = agent.call(ListEpisodes()).episodes
    assert read(shop, "cart.py") == CART
    assert episode.outcome == "success"
    assert episode.units == ["cart.py:checkout"]
