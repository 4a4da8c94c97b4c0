"""`impact` names the same tests as `tests`, first and within its token budget."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.mcp.client import Client, connect_client

from cortex.base import token_count
from cortex.code.answers.budget import shorten_answer
from cortex.code.answers.questions import AssessImpact, FindCallers, FindTests
from cortex.code.answers.text import format_answer
from repositories import CodeHome, Repository

CHAIN = "def step0(): pass\n" + "".join(f"def step{number + 1}(): step{number}()\n" for number in range(8))
USERS = "".join(f"def use_the_core_in_way_{number}(): core()\n" for number in range(150))
TESTS = "".join(f"def test_the_core_behaves_in_way_{number}(): wide.core()\n" for number in range(10))
FILES = {
    "chain.py": CHAIN,
    "test_chain.py": "import chain\ndef test_far(): chain.step8()\n",
    "wide.py": f"def core(): pass\ndef everywhere(): pass\n{USERS}",
    **{f"tests/test_wide_{number}.py": f"import wide\n{TESTS}" for number in range(8)},
    **{f"package_{number}/pyproject.toml": "" for number in range(60)},
    **{f"package_{n}/test_it.py": "import wide\ndef test_it(): wide.everywhere()\n" for n in range(60)},
    "hub.py": "def central(): pass\n" + USERS.replace("core", "central"),
    **{f"tests/test_hub_{n}.py": "import hub\n" + TESTS.replace("wide.core", "hub.central") for n in range(70)},
}
RUN = "Run from the root: "


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Repository]:
    with CodeHome(tmp_path_factory.mktemp("home"), code_deadline_ms=120_000) as home:
        yield Repository(tmp_path_factory.mktemp("shop"), home).write(FILES).commit()


@pytest.fixture(scope="module")
def client(shop: Repository, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    settings = {"CORTEX_CODE_WORKER": "off", "CORTEX_CODE_DEADLINE_MS": "120000", "CORTEX_MCP_TOOLS": "all"}
    with connect_client(tmp_path_factory.mktemp("mcp"), CLAUDE_PROJECT_DIR=str(shop.root), **settings) as client:
        yield client


def list_commands(text: str) -> list[str]:
    return [line.removeprefix(RUN) for line in text.split("\n") if line.startswith(RUN)]


@pytest.mark.parametrize("name", ["step0", "core", "everywhere"])
def test_impact_names_the_same_tests_as_tests(shop: Repository, name: str) -> None:
    impact = shop.ask(AssessImpact(name=name))
    tests = shop.ask(FindTests(name=name))

    assert tests.tests
    assert tests.tests == impact.tests
    assert tests.commands == impact.commands
    assert impact == shop.ask(FindCallers(name=name, mode="impact"))


def test_a_limit_drops_names_before_it_drops_test_files(shop: Repository) -> None:
    report = shop.ask(FindTests(name="core", limit=12))

    assert len(report.tests) == 12
    assert report.omitted == 68
    assert len({test.path for test in report.tests}) == 8
    assert format_answer(report)[1].startswith("Tests to run (12 of 80, ")


def test_symbols_beyond_the_depth_are_counted(shop: Repository) -> None:
    impact = shop.ask(AssessImpact(name="step0"))

    assert len(impact.affected) == 5
    assert "Also affected, at a depth above 5: 3 symbols." in impact.notes


def test_text_starts_with_the_tests_and_says_what_it_left_out(shop: Repository) -> None:
    impact = shop.ask(AssessImpact(name="core"))
    lines = format_answer(impact)
    text = "\n".join(lines)

    assert len(impact.affected) == 100
    assert len(impact.tests) == 80
    assert token_count.count(text) <= 1_500
    assert lines[1].startswith("Tests to run")
    assert impact.commands == list_commands(text)
    assert text.index("test_wide_7.py:") < text.index(RUN) < text.index("Depth 1:")
    assert f"{150 - text.count('-> core')} affected symbols. Set the limit to 150" in text

    whole = "\n".join(format_answer(shop.ask(AssessImpact(name="core", limit=150))))

    assert whole.count("-> core") == 150
    assert "Left out" not in whole


@pytest.mark.parametrize("tokens", [1_500, 800])
def test_callers_get_most_of_the_budget(shop: Repository, client: Client, tokens: int) -> None:
    report = replace(shop.ask(AssessImpact(name="central")), max_tokens=tokens)
    mcp_text = client.text("cortex_code_callers", {"name": "central", "mode": "impact", "max_tokens": tokens})

    for text in ("\n".join(format_answer(report)), mcp_text):
        callers = re.findall(r".* -> central\n", text)
        test_files = text.count("\n  tests/")

        assert token_count.count("".join(callers)) > token_count.count(text) / 2
        assert list_commands(text) == report.commands
        assert test_files > 0
        assert "100 of 700" not in text
        assert f"at least {70 - test_files} test files, 700 test names, {150 - len(callers)} affected symbols" in text


def test_commands_that_do_not_fit_are_counted(shop: Repository) -> None:
    impact = shop.ask(AssessImpact(name="everywhere"))
    text = "\n".join(format_answer(replace(impact, max_tokens=700)))

    assert token_count.count(text) <= 700
    assert set(list_commands(text)) < set(impact.shorter_commands[-1])
    assert f"tokens: {60 - len(list_commands(text))} commands" in text


@pytest.mark.parametrize("name", ["core", "everywhere"])
@pytest.mark.parametrize("tokens", [None, 700, 300, 200])
def test_mcp_keeps_the_budget_and_whole_commands(
    shop: Repository, client: Client, name: str, tokens: int | None
) -> None:
    report = shop.ask(FindTests(name=name))
    commands = set(report.commands).union(*report.shorter_commands)
    text = client.text("cortex_code_callers", {"name": name, "mode": "impact", "max_tokens": tokens})

    assert token_count.count(text) <= (tokens or 1_500)
    assert list_commands(text)
    assert set(list_commands(text)) <= commands
    assert "Left out" in text or "not shown" in text


@pytest.mark.parametrize("mode", ["impact", "tests"])
def test_small_json_budget_gets_a_shorter_command(client: Client, mode: str) -> None:
    report = client.call("cortex_code_callers", {"name": "core", "mode": mode, "max_tokens": 200})

    assert report["commands"] == ["python -m pytest"]


@pytest.mark.parametrize("tokens", [200, 400])
def test_long_notes_do_not_crowd_out_the_command(shop: Repository, tokens: int) -> None:
    report = replace(shop.ask(AssessImpact(name="core")), notes=["A long note. " * 30] * 6)
    short = shorten_answer(report, lambda part: token_count.count("\n".join(format_answer(part))) <= tokens)

    assert list_commands("\n".join(format_answer(short)))


def test_text_pages_list_each_affected_symbol_once(shop: Repository) -> None:
    numbers = []
    offsets = ["0"]
    while offsets:
        text = "\n".join(format_answer(shop.ask(AssessImpact(name="core", offset=int(offsets[0])))))
        numbers += map(int, re.findall(r"use_the_core_in_way_(\d+)", text))
        offsets = re.findall(r"Continue with offset (\d+)", text)

    assert list(range(150)) == numbers


def test_json_pages_list_each_affected_symbol_once(client: Client) -> None:
    names = []
    page = {"next_offset": 100}
    while "next_offset" in page:
        page = client.call("cortex_code_callers", {"name": "core", "mode": "impact", "offset": page["next_offset"]})
        assert page["affected"]
        names += [unit["name"] for unit in page["affected"]]

    assert [f"use_the_core_in_way_{number}" for number in range(100, 150)] == names


def test_an_edit_changes_the_tests_of_the_next_query(repository: Repository) -> None:
    repository.write({"chain.py": CHAIN, "test_a.py": "import chain\ndef test_far(): chain.step8()\n"})
    assert repository.ask(AssessImpact(name="step0")).tests_total == 1

    repository.write({"test_b.py": "import chain\ndef test_near(): chain.step4()\n"})

    assert repository.ask(FindTests(name="step0")).tests_total == 2


def test_impact_and_tests_stop_at_the_same_file_budget(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cortex.code.answers.impact._SEARCHED_FILES_PER_ITEM", 1)
    files = {
        "core.py": "def core(): pass\ndef popular(): core()\ndef rare(): core()\n",
        "test_rare.py": "from core import rare\ndef test_rare(): rare()\n",
        **{f"test_{n}.py": f"from core import popular\ndef test_{n}(): popular()\n" for n in range(110)},
    }
    with CodeHome(tmp_path / "home", code_deadline_ms=120_000) as home:
        large = Repository(tmp_path / "large", home).write(files)
        for question in (AssessImpact, FindTests):
            report = large.ask(question(name="core.py:core"))

            assert [test.name for test in report.tests] == ["test_rare"]
            assert any("the users of 1 symbol were not followed" in note for note in report.notes)
            assert large.ask(question(name="core.py:core", limit=200)).tests_total == 111
