"""A fact reaches the projects that it is meant for, and no others."""

import json
from pathlib import Path

import pytest
from tests.cli.conftest import home as home  # noqa: PLC0414 - a fixture
from tests.cli.teams import Teammate
from tests.hooks.homes import Home

from cortex.memory.facts.personal_preferences import is_for_all_projects
from nodes import run_server


def clone(folder: Path, name: str, url: str) -> Teammate:
    mate = Teammate(folder, folder / name)
    mate.clone.mkdir()
    mate.git("init", "-b", "main")
    mate.git("remote", "add", "origin", url)
    return mate


def test_same_name_on_another_host_needs_consent(tmp_path: Path) -> None:
    first = clone(tmp_path, "first", "https://git.one.example/platform/infra")
    first.store("Deploys go through Argo")
    first.clone.rename(tmp_path / "moved")
    other = clone(tmp_path, "other", "git@git.two.example:Platform/infra.git")
    assert "Argo" not in json.dumps(other.start_session("one"))
    assert "git.one.example" in other.run("recall", code=1)
    assert "infra" in other.run("config", "allow")
    assert "Argo" in other.run("recall")


@pytest.mark.parametrize("state", ["new", "has a file", "used before"])
def test_pattern_binds_no_repository_on_another_host(tmp_path: Path, state: str) -> None:
    shop = clone(tmp_path, "shop", "https://git.one.example/acme/shop")
    payroll = clone(tmp_path, "payroll", "https://git.two.example/acme/payroll")
    if state == "has a file":
        (payroll.clone / ".cortex.toml").write_text('project = "acme/payroll"\n')
    if state == "used before":
        payroll.store("Bonuses are paid in May", "--private")
    (tmp_path / "server").mkdir()
    with run_server(tmp_path / "server") as node:
        key = shop.ask("key", "create", "--name", "ana", "--scopes", "write", "--db", str(node.db))["secret"]
        shop.run("connect", node.url, "--key", key, "--projects", "acme/*", "--yes")

        payroll.run("search", "salaries", "--project", "mine")
        assert "git.one.example" in payroll.run("store", "Salaries are paid on Fridays", code=1)
        assert "is off in this folder" in json.dumps(payroll.start_session("one"))
        clone(tmp_path, "api", "git@git.one.example:acme/api.git").store("The API is versioned")
        clone(tmp_path, "blog", "https://git.two.example/ana/blog").store("Posts are in Markdown")
        payroll.run("config", "allow")
        payroll.store("Salaries are paid on Fridays")


def test_other_host_can_run_commands_that_do_not_use_the_name(tmp_path: Path) -> None:
    clone(tmp_path, "first", "https://git.one.example/platform/infra").store("Deploys go through Argo")
    other = clone(tmp_path, "other", "git@work-alias:platform/infra.git")

    for words in (["status"], ["doctor"], ["config", "show"]):
        assert "SSH alias" in other.run(*words)
    assert "Argo" not in other.run("--project", "mine", "list")
    other.store("Mine uses Flux", "--project", "mine")
    assert "Flux" in other.run("--project", "mine", "list")
    assert ".cortex.toml" not in json.dumps(other.start_session("one"))
    assert "git.one.example" in other.run("recall", code=1)


def test_other_host_can_choose_its_own_project(tmp_path: Path) -> None:
    clone(tmp_path, "first", "https://git.one.example/platform/infra").store("Deploys go through Argo")
    other = clone(tmp_path, "other", "https://git.two.example/platform/infra")
    (other.clone / ".cortex.toml").write_text('project = "platform/infra-two"\n')
    assert "Argo" not in other.run("recall")


def test_clones_and_moves_need_no_consent(tmp_path: Path) -> None:
    first = clone(tmp_path, "first", "https://git.one.example/platform/infra")
    first.store("Deploys go through Argo")
    assert "Argo" in clone(tmp_path, "second", "ssh://git@git.one.example:2222/platform/infra.git").run("recall")
    first.git("remote", "set-url", "origin", "https://git.two.example/platform/infra")
    assert "Argo" in first.run("recall")


def test_rule_for_all_projects_is_briefed_elsewhere(tmp_path: Path) -> None:
    (tmp_path / "user").mkdir()
    machine = Home(tmp_path / "user")
    prompt = "From now on, in all my projects, write commit messages in the imperative"
    assert "applies in all projects" in machine.answer("claude-code", "UserPromptSubmit", prompt=prompt)
    machine.save()
    assert "imperative" in machine.run("recall", "--project", "acme/other")


def test_stored_rule_for_all_projects_is_personal(tmp_path: Path) -> None:
    mate = clone(tmp_path, "first", "https://git.one.example/platform/infra")
    assert mate.ask("store", "Use the imperative in all of the user's repositories")["project"] == "user"
    assert mate.ask("store", "The linter runs in all projects")["project"] == "platform/infra"


@pytest.mark.parametrize(
    ("rule", "is_everywhere"),
    [
        ("From now on, use uv in every repo", True),
        ("Remember: across all projects, never force-push", True),
        ("Remember that I squash commits in any of my repositories", True),
        ("From now on, run the linter in all projects of this monorepo", False),
        ("From now on use tabs here, but not in all projects", False),
        ("From now on, write tests for every projection", False),
        ("From now on, add a header to all project files", False),
        ("From now on, check permissions in every repository method", False),
    ],
)
def test_scope_of_a_rule(rule: str, is_everywhere: bool) -> None:
    assert is_for_all_projects(rule) == is_everywhere
