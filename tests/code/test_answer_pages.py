"""Callers and references list production code first, count what they omit, and include uses outside code."""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest
from tests.mcp.client import Client, connect_client

import cortex
from cortex.base import token_count
from cortex.cli.main import main
from cortex.code.answers import questions as ask
from cortex.code.answers.budget import shorten_answer
from cortex.code.answers.inquiry import classify_file
from cortex.code.answers.text import format_answer
from cortex.code.sessions.jobs import StartSession
from cortex.errors import NotFound
from nodes import run_server
from repositories import CodeHome, Repository

INLINE = {"CORTEX_CODE_WORKER": "off", "CORTEX_CODE_DEADLINE_MS": "120000"}
IMPORT = "from web.billing import charge\n"
TESTS = IMPORT + "".join(f"def test_{n}(): charge()\n" for n in range(60))
PRODUCTION = ["app/cart.py", "web/views.py", "web/table.py"]
FILES = {
    "web/billing.py": "def charge(): pass",
    "app/cart.py": IMPORT + "def checkout(): charge()",
    "web/views.py": IMPORT + "def pay(): charge()",
    "web/table.py": IMPORT + "HANDLERS = [charge]",
    "examples/demo.py": IMPORT + "charge()",
    **{f"tests/test_{letter}.py": TESTS for letter in "abc"},
    "web/models.py": "class Item:\n    def member(self): pass\ndef show(): Item().member()\n# member\n",
    "web/admin.py": "FIELDS = ['member']\ndef count(member): pass",
    "web/other.py": "class Club:\n    def member(self): pass\nClub().member()",
    "templates/item.html": "<p>Become a member today</p>\n{{ item.member }}\n{{ item.members }}",
    "templates/mail.jinja": "{% if member %}",
    "deploy.ini": "hook = web.models.Item.member --password hunter2",
    ".env": "HOOK=Item.member",
    "secrets.yml": "hook: Item.member",
    "signer": "-----BEGIN PRIVATE" + " KEY-----\nItem.member",
    "robot.json": '{"private_key": "-----BEGIN PRIVATE' + ' KEY-----", "hook": "Item.member"}',
    "Pet.java": "public class Pet { public int getBirthYear() { return 1; } int age() { return getBirthYear(); } }",
    "templates/pet.html": '<td th:text="${pet.birthYear}">\n{% include "item.html" %}',
    "lib.rs": "fn parse() {}\n#[cfg(test)]\nmod tests {\n fn helper() { super::parse(); }\n}\nfn run() { parse(); }",
}

pytestmark = pytest.mark.xdist_group("answer pages")


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Repository]:
    with CodeHome(tmp_path_factory.mktemp("home"), code_deadline_ms=60_000) as home:
        shop = Repository(tmp_path_factory.mktemp("shop"), home).write(FILES)
        if sys.platform != "win32":
            (shop.root / "templates/linked.html").symlink_to("../.env")
        yield shop.commit()


@pytest.fixture(scope="module")
def client(shop: Repository, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    home = tmp_path_factory.mktemp("mcp")
    with connect_client(home, CLAUDE_PROJECT_DIR=str(shop.root), CORTEX_MCP_TOOLS="code", **INLINE) as client:
        yield client


def list_places(text: str) -> list[str]:
    return re.findall(r"^  (\S+:\d+) ", text, re.MULTILINE)


def ask_for_text(shop: Repository, question: ask.CodeQuestion) -> str:
    return "\n".join(format_answer(shop.ask(question)))


def test_production_comes_before_examples_and_tests(shop: Repository) -> None:
    text = ask_for_text(shop, ask.FindCallers(name="charge", limit=5))

    assert [f"{path}:2" for path in (*PRODUCTION, "examples/demo.py", "tests/test_a.py")] == list_places(text)
    assert "179 in 3 test files: tests/test_a.py (59), tests/test_b.py (60), tests/test_c.py (60)" in text
    assert "offset 5" in text


def test_omitted_production_files_are_named(shop: Repository) -> None:
    text = ask_for_text(shop, ask.FindCallers(name="charge", limit=1))

    assert "2 in 2 production files: web/views.py (1), web/table.py (1)" in text


def test_rust_test_modules_come_last(shop: Repository) -> None:
    assert [unit.name for unit in shop.ask(ask.FindCallers(name="parse")).callers] == ["run", "helper"]


@pytest.mark.parametrize(
    ("path", "role"),
    [
        ("src/main/java/com/example/Shop.java", "production"),
        ("shop/docs/views.py", "production"),
        ("examples/blog/src/main.rs", "example"),
        ("app/src/androidTest/Robot.kt", "test"),
    ],
)
def test_file_roles(path: str, role: str) -> None:
    assert role == classify_file(path)


@pytest.mark.parametrize(("path", "total"), [("web", 2), ("web/views.py", 1), ("test_[ab].py", 120), ("*.go", 0)])
def test_path_filters_before_the_limit(shop: Repository, path: str, total: int) -> None:
    question = ask.FindCallers(name="charge", path=path, limit=1)

    assert total == shop.ask(question).total
    assert f"selects {total} of 184" in ask_for_text(shop, question)


def test_unknown_path_is_an_error(shop: Repository) -> None:
    with pytest.raises(NotFound):
        shop.ask(ask.FindReferences(name="charge", path="wbe"))


def test_offset_past_the_end_is_explained(shop: Repository) -> None:
    assert ask_for_text(shop, ask.FindCallers(name="charge", offset=999)).startswith("The offset skips 184 of 184")


def test_references_include_templates_configuration_and_strings(shop: Repository) -> None:
    report = shop.ask(ask.FindReferences(name="Item.member"))

    assert [(match.path, match.line, match.code) for match in report.text_matches] == [
        ("deploy.ini", 1, "web.models.Item.member"),
        ("templates/item.html", 2, "{{ item.member }}"),
        ("templates/mail.jinja", 1, "{% if member %}"),
        ("web/admin.py", 1, "FIELDS = ['member']"),
    ]
    assert [group.files for group in report.other_matches] == [{"templates/item.html": 1, "web/admin.py": 1}]


def test_path_lists_every_line_with_the_word(shop: Repository) -> None:
    assert "count(member)" in ask_for_text(shop, ask.FindReferences(name="Item.member", path="web"))


@pytest.mark.parametrize("path", [None, ".", ".env", "templates/linked*"])
@pytest.mark.parametrize("mode", ["callers", "references"])
def test_secrets_are_not_shown(shop: Repository, mode: str, path: str | None) -> None:
    report = shop.ask(ask.FindCallers(name="Item.member", mode=mode, path=path))

    assert not re.search(
        r"hunter2|\.env|secrets|signer|robot|linked", repr([report.text_matches, report.other_matches])
    )


@pytest.mark.parametrize(("name", "line"), [("getBirthYear", 1), ("templates/item.html", 2)])
def test_templates_use_properties_and_files(shop: Repository, name: str, line: int) -> None:
    assert f"templates/pet.html:{line}" in ask_for_text(shop, ask.FindReferences(name=name))


def test_read_globs_hide_text_matches(shop: Repository) -> None:
    shop.ask(StartSession(name="narrow", virtual=True, read=["web/"], write=["web/"]))
    text = ask_for_text(shop, ask.FindReferences(name="Item.member", tree="narrow"))

    assert "templates/" not in text
    assert "3 files outside the read globs" in text


def test_callers_notice_an_edited_template(repository: Repository) -> None:
    repository.write({"web/models.py": FILES["web/models.py"], "item.jinja": ""})
    assert "item.jinja" not in ask_for_text(repository, ask.FindCallers(name="member"))

    repository.write({"item.jinja": "{{ item.member }}"})
    assert "item.jinja" in ask_for_text(repository, ask.FindCallers(name="member"))


def test_callers_include_a_call_through_a_library_object(repository: Repository) -> None:
    models = "class Project:\n    def import_bills(self): pass\nProject().import_bills()"
    repository.write({"models.py": models, "web.py": "from flask import g\ng.project.import_bills()"})

    assert "web.py:2" in list_places(ask_for_text(repository, ask.FindCallers(name="import_bills")))


@pytest.mark.parametrize("mode", ["callers", "references"])
def test_templates_are_searched_whatever_their_name(repository: Repository, mode: str) -> None:
    templates = [
        "templates/demo/item.html",
        "demo/item.jinja",
        "templates/test_results/item.html",
        "templates/change_password.txt",
        "templates/baseline.html",
        "templates/export.csv",
        "templates/badge.svg",
        "emails/welcome.txt",
        "emails/notice.txt",
        "prompts/summary.md",
    ]
    repository.write({"web/models.py": FILES["web/models.py"], **dict.fromkeys(templates, "{{ item.member }}")})
    matches = repository.ask(ask.FindCallers(name="member", mode=mode)).text_matches

    assert set(templates) == {match.path for match in matches}


def test_unparsed_files_do_not_crowd_out_callers(repository: Repository) -> None:
    broken = {f"static/vendor/library/version_{n}/broken.py": "def (:: charge" for n in range(10)}
    repository.write({path: FILES[path] for path in ["web/billing.py", *PRODUCTION]} | broken)
    report = repository.ask(ask.FindCallers(name="web/billing.py:charge"))
    budget = len("\n".join(format_answer(report))) // 2
    short = shorten_answer(report, lambda part: len("\n".join(format_answer(part))) <= budget)

    assert set(PRODUCTION) == {unit.path for unit in short.callers}
    assert "Not fully parsed: at least 10 files." in short.notes


def test_callers_count_unsearched_examples(repository: Repository) -> None:
    repository.write({"web/models.py": FILES["web/models.py"], "demo/admin.py": FILES["web/admin.py"]})

    assert "1 more file may have the name" in ask_for_text(repository, ask.FindCallers(name="member"))


def test_continued_python_expression_is_not_a_comment(repository: Repository) -> None:
    code = "from flask import g\nx = (\n    2\n    * g.item.member()\n)"
    repository.write({"web/models.py": FILES["web/models.py"], "price.py": code})

    assert "price.py" in ask_for_text(repository, ask.FindReferences(name="member"))


def test_callers_count_the_files_that_they_do_not_search(repository: Repository) -> None:
    templates = {f"{n}.html": "{{ item.member }}" for n in range(45)}
    repository.write({"web/models.py": FILES["web/models.py"], **templates})

    assert "5 more files may have the name" in ask_for_text(repository, ask.FindCallers(name="member"))
    assert len(repository.ask(ask.FindReferences(name="member")).text_matches) == 45


@pytest.mark.parametrize("limit", [3, 60, 120])
def test_mcp_text_follows_the_limit(client: Client, limit: int) -> None:
    assert limit == len(list_places(client.text("cortex_code_callers", {"name": "charge", "limit": limit})))


@pytest.mark.parametrize("tokens", [300, 1_000, 4_000])
def test_mcp_text_fills_the_budget(client: Client, tokens: int) -> None:
    text = client.text("cortex_code_callers", {"name": "charge", "limit": 500, "max_tokens": tokens})

    assert tokens - 40 < token_count.count(text) <= tokens
    assert all(path in text for path in PRODUCTION)


def test_mcp_text_pages_list_each_item_once(shop: Repository, client: Client) -> None:
    places = []
    offsets = ["0"]
    while offsets:
        text = client.text("cortex_code_callers", {"name": "charge", "offset": offsets[0], "max_tokens": 1_500})
        places += list_places(text)
        offsets = re.findall(r"Continue with offset (\d+)", text)

    assert list_places(ask_for_text(shop, ask.FindCallers(name="charge", limit=500))) == places


def test_mcp_json_pages_list_each_item_once(client: Client) -> None:
    places = []
    page = {"next_offset": 0}
    while "next_offset" in page:
        page = client.call("cortex_code_callers", {"name": "charge", "offset": page["next_offset"]})
        places += [(unit["path"], unit["line"]) for unit in page["callers"] + page["references"]]
        assert len(places) + sum(group["count"] for group in page["remaining"]) == 184

    assert len(set(places)) == 184


@pytest.mark.parametrize("limit", [1, 3, 5])
def test_limit_applies_to_each_list(repository: Repository, limit: int) -> None:
    values = "".join(f"class Kind{n}(charge): pass\n" for n in range(5))
    tests = "".join(f"def test_{n}(): charge()\n" for n in range(5))
    repository.write({"web/billing.py": f"class charge: pass\n{values}", "test_it.py": IMPORT + tests})
    page = repository.ask(ask.FindCallers(name="charge", limit=limit))
    assert limit == len(page.callers)
    assert limit == len(page.references)

    units = page.callers + page.references
    while page.next_offset:
        page = repository.ask(ask.FindCallers(name="charge", limit=limit, offset=page.next_offset))
        units += page.callers + page.references
    assert 10 == len(units) == len({unit.name for unit in units})


def test_impact_path_narrows_the_lists_but_not_the_command(shop: Repository, client: Client) -> None:
    page = client.call("cortex_code_callers", {"name": "charge", "mode": "impact", "path": "web"})

    assert {unit["path"] for unit in page["affected"]} == {"web/views.py", "web/table.py"}
    assert shop.ask(ask.FindTests(name="charge")).commands == page["commands"]
    assert shop.ask(ask.FindTests(name="charge", path="tests/test_b.py")).tests_total == 60


def test_every_interface_filters_and_pages(
    shop: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(shop.root)
    for name, value in (shop.home.environ | INLINE).items():
        monkeypatch.setenv(name, value)
    arguments = {"name": "charge", "path": "tests/test_b.py", "offset": 7, "limit": 1, "workspace": "shop"}

    assert main(["code", "references", "charge", "--path=tests/test_b.py", "--offset=7", "--limit=1", "--json"]) == 0
    assert [unit["name"] for unit in json.loads(capsys.readouterr().out)["references"]] == ["test_7"]
    with (
        run_server(tmp_path, **INLINE) as node,
        cortex.open(node.url, key=node.key) as memory,
        httpx2.Client(headers={"authorization": f"Bearer {node.key}"}, trust_env=False, timeout=120) as http,
    ):
        memory.workspace_create("shop", str(shop.root))
        assert [unit.name for unit in memory.code_references(**arguments).references] == ["test_7"]
        assert http.get(f"{node.url}/v1/code/callers", params=arguments).json()["next_offset"] == 8
