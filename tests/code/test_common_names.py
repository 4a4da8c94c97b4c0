"""The first page of callers of a very common name reads a bounded number of files, and later pages have the rest."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.mcp.client import connect_client

import cortex
from cortex.cli.main import main
from cortex.code.answers import calls
from cortex.code.answers.questions import FindCallers
from cortex.code.answers.results import CallReport
from cortex.code.resolve.evaluate import call_sites
from cortex.code.resolve.evaluate.solver import Solver
from nodes import run_server
from repositories import CodeHome, Repository

INLINE = {"CORTEX_CODE_WORKER": "off", "CORTEX_CODE_DEADLINE_MS": "120000"}
CROWD = 40
NOTE = "only a part of the tree was searched"
FILES = {
    "shop/cart.py": (
        "class Cart:\n    def __init__(self): pass\n    def save(self): pass\ndef open_cart(): return Cart()"
    ),
    "shop/club.py": "class Club:\n    def save(self): pass",
    "zone/direct.py": "from shop.cart import Cart\ndef direct(): Cart().save()\nHANDLER = Cart.save",
    "zone/factory.py": "from shop.cart import open_cart\ndef by_factory(): open_cart().save()",
    "zone/shared.py": "from shop.cart import Cart\nCURRENT = Cart()",
    "app/unrelated.py": "from zone.shared import CURRENT\ndef far_away(): CURRENT.save()",
    "templates/cart.html": "{{ cart.save }}",
}

pytestmark = pytest.mark.xdist_group("common names")


def write_crowd(repository: Repository, count: int) -> Repository:
    source = "class Part(dict):\n    def __init__(self): super().__init__()\ndef keep_{0}(item): item.save()"
    return repository.write(FILES | {f"crowd/part_{number}.py": source.format(number) for number in range(count)})


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_sites, "COMMON_NAME_FILES", 20)
    monkeypatch.setattr(calls, "NEAREST_FILES", 12)


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Repository]:
    with CodeHome(tmp_path_factory.mktemp("home"), code_deadline_ms=60_000) as home:
        yield write_crowd(Repository(tmp_path_factory.mktemp("shop"), home), CROWD).commit()


def list_items(report: CallReport) -> list[tuple[Any, ...]]:
    units = [*report.callers, *report.references]
    places = [(unit.path, unit.at_lines, unit.certainty, unit.via) for unit in units]
    return places + [(match.path, [match.line], "text", "") for match in report.text_matches]


def read_pages(repository: Repository, name: str, limit: int = 100) -> tuple[list[tuple[Any, ...]], CallReport]:
    """Return the items of all pages, and the last page."""
    page = repository.ask(FindCallers(name=name, limit=limit))
    assert page.has_unsearched_files
    items = list_items(page)
    while page.next_offset is not None:
        assert page.next_offset == len(items)
        page = repository.ask(FindCallers(name=name, limit=limit, offset=page.next_offset))
        items += list_items(page)
    return items, page


@pytest.mark.parametrize("name", ["Cart.save", "save", "Cart.__init__"])
def test_first_page_reads_no_more_files_in_a_larger_tree(
    repository: Repository, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    read: set[str] = set()
    form = Solver.form
    monkeypatch.setattr(Solver, "form", lambda solver, path: read.add(path) or form(solver, path))
    counts = []
    for crowd in (CROWD, 4 * CROWD):
        write_crowd(repository, crowd)
        read.clear()
        assert repository.ask(FindCallers(name=name)).has_unsearched_files
        counts.append(len(read))

    assert counts[1] == counts[0] < CROWD


def test_first_page_starts_with_the_users_of_the_definitions_file(shop: Repository) -> None:
    page = shop.ask(FindCallers(name="Cart.save"))

    assert [unit.name for unit in page.callers if unit.certainty == "certain"] == ["direct", "by_factory"]
    assert page.next_offset == page.total
    assert not page.partial


def test_tests_do_not_crowd_production_code_out_of_the_first_page(repository: Repository) -> None:
    tests = {f"tests/test_{n}.py": f"from shop.cart import Cart\ndef test_{n}(): Cart().save()" for n in range(CROWD)}
    repository.write(FILES | tests)

    page = repository.ask(FindCallers(name="Cart.save"))

    assert page.has_unsearched_files
    assert "far_away" in [unit.name for unit in page.callers]


@pytest.mark.parametrize("name", ["Cart.save", "save", "Cart.__init__"])
@pytest.mark.parametrize("limit", [1, 7, 100])
def test_pages_list_each_item_of_a_complete_search_once(shop: Repository, name: str, limit: int) -> None:
    complete = shop.ask(FindCallers(name=name, limit=1_000))

    items, page = read_pages(shop, name, limit)

    assert sorted(items) == sorted(list_items(complete))
    assert page.total == complete.total
    assert page.edges == complete.edges
    assert not page.has_unsearched_files


def test_possible_caller_of_several_matches_is_listed_once(repository: Repository) -> None:
    source = "class Kind{0}:\n    def save(self): pass\ndef keep_{0}(item): item.save()"
    write_crowd(repository, CROWD).write({f"kinds/kind_{n}.py": source.format(n) for n in range(6)})
    complete = repository.ask(FindCallers(name="save", limit=1_000))

    items, page = read_pages(repository, "save")

    assert sorted(item[:3] for item in items) == sorted(item[:3] for item in list_items(complete))
    assert page.total == complete.total


def test_caller_of_alternative_definitions_is_listed_once(repository: Repository) -> None:
    alternatives = "import os\nif os.name:\n    def pause(): pass\nelse:\n    def pause(): pass"
    users = {f"user_{n}.py": f"from clock import pause\ndef use_{n}(): pause()" for n in range(CROWD)}
    repository.write(users | {"clock.py": alternatives})

    items, _ = read_pages(repository, "pause")

    assert sorted(path for path, *_ in items) == sorted(users)


def test_first_page_warns_against_changing_the_limit(shop: Repository) -> None:
    """A higher limit lists the items in another order, so its offsets would skip some."""
    page = shop.ask(FindCallers(name="Cart.save"))

    assert any("the same limit" in note for note in page.notes)


def test_name_with_many_matches_starts_with_the_first_ones(repository: Repository) -> None:
    count = calls.COMMON_NAME_MATCHES + 1
    classes = [f"class Kind{n}:\n    def run(self): pass\ndef use_{n}(): Kind{n}().run()\n" for n in range(count)]
    repository.write({"kinds.py": "".join(classes)})

    first = repository.ask(FindCallers(name="run"))
    second = repository.ask(FindCallers(name="run", offset=first.next_offset))

    assert first.has_unsearched_files
    assert len(first.callers) == 10
    assert len({unit.name for unit in first.callers + second.callers}) == second.total == count


@pytest.mark.parametrize("arguments", [{"limit": 101}, {"path": "app"}, {"depth": 2}])
def test_path_depth_or_high_limit_searches_all_files(shop: Repository, arguments: dict[str, Any]) -> None:
    report = shop.ask(FindCallers(name="Cart.save", **arguments))

    assert "far_away" in [unit.name for unit in report.callers]
    assert not report.has_unsearched_files


def test_search_goes_on_if_the_nearest_files_have_no_caller(repository: Repository) -> None:
    others = {f"shop/other_{n}.py": f"from shop.club import Club\nClub().save()  # {n}" for n in range(CROWD)}
    kept = ("shop/cart.py", "shop/club.py", "zone/shared.py")
    repository.write(others | {path: FILES[path] for path in kept} | {"zone/last.py": FILES["app/unrelated.py"]})

    report = repository.ask(FindCallers(name="Cart.save"))

    assert [unit.name for unit in report.callers] == ["far_away"]
    assert report.next_offset is None


def test_every_interface_says_that_there_is_more(
    repository: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.undo()  # the servers have the real limits
    shop = write_crowd(repository, call_sites.COMMON_NAME_FILES + 1).commit()
    monkeypatch.chdir(shop.root)
    for name, value in (shop.home.environ | INLINE).items():
        monkeypatch.setenv(name, value)

    assert main(["code", "callers", "Cart.save"]) == 0
    assert NOTE in capsys.readouterr().out
    assert main(["code", "callers", "Cart.save", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["has_unsearched_files"] is True
    (tmp_path / "mcp").mkdir()
    with connect_client(tmp_path / "mcp", CLAUDE_PROJECT_DIR=str(shop.root), CORTEX_MCP_TOOLS="code", **INLINE) as mcp:
        text = mcp.text("cortex_code_callers", {"name": "Cart.save", "max_tokens": 300})
    assert NOTE in text
    assert re.search(r"Continue with offset [1-9]", text)
    (tmp_path / "node").mkdir()
    arguments = {"name": "Cart.save", "workspace": "shop"}
    with (
        run_server(tmp_path / "node", **INLINE) as node,
        cortex.open(node.url, key=node.key) as memory,
        httpx2.Client(headers={"authorization": f"Bearer {node.key}"}, trust_env=False, timeout=120) as http,
    ):
        memory.workspace_create("shop", str(shop.root))
        assert memory.code_callers(**arguments).has_unsearched_files
        assert http.get(f"{node.url}/v1/code/callers", params=arguments).json()["has_unsearched_files"] is True
