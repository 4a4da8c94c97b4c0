"""A check runs with the packages that the merged manifests ask for."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.code.sessions.history_shop import add_hook, name_user
from tests.code.sessions.shop import merge, read, start, start_virtual
from tests.repositories import Repository

from cortex import requests
from cortex.errors import Conflict
from suites import needs_program


@pytest.fixture
def shop(shop: Repository) -> Repository:
    shop.ask(requests.SetCommand(name="test", command="sh test.sh"))
    return name_user(shop)


def declare(kind: str, version: str) -> dict[str, str]:
    package = json.dumps({"dependencies": {"uuid": version}})
    lock = json.dumps({"packages": {"node_modules/uuid": {"version": version}}})
    return {
        "npm": {"package.json": package, "package-lock.json": lock},
        "workspace": {"package.json": '{"workspaces": ["web"]}', "web/package.json": package},
        "pip": {"requirements.txt": f"uuid=={version}.0\n"},
        "pip folder": {"pyproject.toml": "", "requirements/base.txt": f"uuid=={version}\n"},
        "project": {"pyproject.toml": f'[project]\ndependencies = ["uuid=={version}"]\n'},
        "uv": {"uv.lock": f'[[package]]\nname = "uuid"\nversion = "{version}"\n'},
        "range": {"pyproject.toml": f'[project]\ndependencies = ["uuid>={version},<10"]\n'},
        "included": {"requirements.txt": "-r api/requirements.txt\n", "api/requirements.txt": f"uuid~={version}.0\n"},
        "nested": {"pyproject.toml": "[tool.ruff]\n", "api/requirements.txt": f"uuid=={version}\n"},
        "pipenv": {"Pipfile.lock": json.dumps({"default": {"uuid": {"version": f"=={version}"}}})},
        "unlocked": {"package.json": json.dumps({"dependencies": {"uuid": f"^{version}.0.0"}})},
        "pnpm": {"package.json": '{"dependencies": {"uuid": ">=1"}}', "pnpm-lock.yaml": f"  uuid@{version}: {{}}\n"},
    }[kind]


def install(folder: Repository, kind: str, version: str) -> Repository:
    if kind in {"npm", "workspace", "unlocked", "pnpm"}:
        files = {"node_modules/uuid/package.json": json.dumps({"version": version})}
    else:
        shutil.rmtree(folder.root / ".venv", ignore_errors=True)
        files = {".venv/pyvenv.cfg": "", f".venv/lib/python3/site-packages/uuid-{version}.dist-info/RECORD": version}
    return folder.write(files | declare(kind, version))


def expect(version: str) -> dict[str, str]:
    return {"test.sh": f"grep -qs {version} node_modules/uuid/package.json .venv/lib/*/*/*/RECORD\n"}


# The next test reads the manifests of the kinds that only `make soak` runs here.
@pytest.mark.parametrize(
    "kind",
    [
        "workspace",
        "pip",
        "uv",
        *(pytest.param(kind, marks=pytest.mark.soak) for kind in ("npm", "pip folder", "project")),
    ],
)
def test_check_uses_the_packages_that_the_session_installed(shop: Repository, kind: str) -> None:
    install(shop, kind, "3").write(expect("3")).commit()
    task = install(start(shop), kind, "9").commit()

    assert f"install it in {task.root}" in merge(shop, check_with="test").check.output
    assert not merge(shop, commit=True, check_with="test").merged
    assert not shop.ask(requests.RunFlush(tree="task", checks=("test",))).flushed
    task.write(expect("9")).commit()
    report = merge(shop, commit=True, check_with="test")
    assert report.merged
    assert any("install the dependencies" in note for note in report.notes)


@pytest.mark.parametrize(
    "kind", ["npm", "pip", "pip folder", "project", "uv", "range", "included", "nested", "pipenv", "unlocked", "pnpm"]
)
def test_check_refuses_an_upgrade_that_was_not_installed(shop: Repository, kind: str) -> None:
    install(shop, kind, "3").write(expect("3")).commit()
    task = install(start(shop), kind, "3").write(declare(kind, "9"))

    with pytest.raises(Conflict, match="another version of uuid"):
        merge(shop, check_with="test")
    install(task, kind, "9").write(expect("9"))
    assert merge(shop, check_with="test").merged


def test_check_refuses_an_edit_that_npm_has_not_locked(shop: Repository) -> None:
    lock = json.dumps({"packages": {"": {"dependencies": {"uuid": "3"}}}})
    install(shop, "npm", "3").write(expect("3") | {"package-lock.json": lock}).commit()
    install(start(shop), "npm", "3").write(declare("npm", "9") | {"package-lock.json": lock})

    with pytest.raises(Conflict, match="another version of uuid"):
        merge(shop, check_with="test")


def test_releases_comments_and_lint_settings_need_no_install(shop: Repository) -> None:
    def release(version: str) -> dict[str, str]:
        return {
            "package-lock.json": json.dumps({"version": version, "packages": {"": {"version": version}}}),
            "uv.lock": f'[[package]]\nname = "shop"\nversion = "{version}"\nsource = {{ editable = "." }}\n',
            "requirements.txt": f"# Release {version}\nuuid==3  # since {version}\n",
            "setup.py": f"# {version}\nsetup(version='{version}', install_requires=['uuid'])\n",
            "pyproject.toml": f"[tool.uv]\nconcurrent-builds = {version}\n",
            "Pipfile": f"[scripts]\nserve = 'serve {version}'\n",
            "setup.cfg": f"[options]\ninstall_requires = uuid\n[flake8]\nmax-complexity = {version}\n",
        }

    install(install(shop, "npm", "3"), "pip", "3").write(expect("3") | release("1")).commit()
    shop.write({".venv/lib/python3/site-packages/shop-0.dist-info/direct_url.json": '{"dir_info": {"editable": true}}'})
    start_virtual(shop, "task", release("2"))
    start_virtual(shop, "other", {"setup.cfg": read(shop, "setup.cfg").replace("uuid", "ulid")})

    with pytest.raises(Conflict, match="other dependencies"):
        merge(shop, "other", check_with="test")
    assert merge(shop, check_with="test").merged


def test_check_refuses_a_linked_or_missing_environment(shop: Repository) -> None:
    install(shop, "workspace", "3").write(expect("3")).commit()
    start(shop, link_environments=True).write(declare("workspace", "9"))
    start_virtual(shop, "draft", declare("workspace", "9"))

    with pytest.raises(Conflict, match="delete the linked node_modules"):
        merge(shop, check_with="test")
    with pytest.raises(Conflict, match="session with a folder"):
        merge(shop, "draft", check_with="test")
    assert "3" in read(shop, "web/package.json")


def test_dependencies_from_both_sides_need_an_update(shop: Repository) -> None:
    install(shop, "pip", "3").commit()
    install(start(shop), "pip", "9").write(expect("9")).commit()
    shop.write({"requirements-dev.txt": "pytest\n"}).commit()

    with pytest.raises(Conflict, match="cortex session update"):
        merge(shop, commit=True, check_with="test")
    shop.ask(requests.UpdateSession(session="task"))
    assert merge(shop, commit=True, check_with="test").merged


@pytest.mark.parametrize("place", ["target", "session"])
def test_outdated_target_needs_an_install(shop: Repository, place: str) -> None:
    task = start(install(shop, "npm", "3").commit()).write({"a.txt": "a\n"})
    shop.write(declare("npm", "9") | expect("9")).commit()

    with pytest.raises(Conflict, match=f"install the dependencies in {shop.root}.*another version of uuid"):
        merge(shop, check_with="test")
    install(task if place == "session" else shop, "npm", "9")
    assert merge(shop, check_with="test").merged


@pytest.mark.parametrize("tree", ["draft", "upgrade"])
def test_command_on_a_tree_without_a_folder_leads_to_a_session(shop: Repository, tree: str) -> None:
    install(shop, "npm", "3").commit().git("switch", "-qc", "upgrade")
    shop.write(declare("npm", "9") | expect("9")).commit().git("switch", "-q", "main")
    start_virtual(shop, "draft", declare("npm", "9") | expect("9"))

    with pytest.raises(Conflict, match="other dependencies") as raised:
        shop.ask(requests.RunCommand(name="test", tree=tree))
    for command in raised.value.hint.split("`")[1::2]:
        assert shop.run_cli(*command.replace("NAME", "task").split()[1:]).stderr == ""
    folder = shop.ask(requests.ShowSession(session="task")).session.folder
    task = install(Repository(Path(str(folder)), shop.home), "npm", "9")

    assert task.ask(requests.RunCommand(name="test")).ok


def test_command_in_a_session_refuses_linked_old_packages(shop: Repository) -> None:
    task = start(install(shop, "npm", "3").write(expect("3")).commit(), link_environments=True)
    assert task.ask(requests.RunCommand(name="test")).ok

    with pytest.raises(Conflict, match="delete the linked node_modules"):
        task.write(declare("npm", "9")).ask(requests.RunCommand(name="test"))
    shutil.rmtree(task.root / "node_modules")

    assert not install(task, "npm", "9").ask(requests.RunCommand(name="test")).ok


def test_hooks_get_a_copy_of_the_new_packages(shop: Repository) -> None:
    install(shop, "npm", "3").commit()
    task = start(shop, link_environments=True).write(declare("npm", "9") | expect("9"))
    add_hook(shop, "pre-commit", "touch node_modules/uuid/installed; sh test.sh")

    assert "delete the linked node_modules" in str(merge(shop, commit=True).notes)
    shutil.rmtree(task.root / "node_modules")
    install(task, "npm", "9")

    assert merge(shop, commit=True).merged
    assert not (shop.root / "node_modules/uuid/installed").exists()


def test_other_edits_of_manifests_need_no_install(shop: Repository) -> None:
    install(install(shop, "npm", "3"), "project", "3").write(expect("3")).commit()
    edits = {
        "package.json": '{"scripts": {"lint": "eslint"}, "dependencies": {"uuid": "3"}}',
        "pyproject.toml": read(shop, "pyproject.toml") + 'version = "2"\n[tool.ruff]\nline-length = 100\n',
        "examples/package.json": "{broken",
        "docs/requirements.txt": "sphinx\n",
    }
    start_virtual(shop, "task", edits)
    install(shop, "pip", "3").commit()

    assert merge(shop, commit=True, check_with="test").merged


@pytest.mark.parametrize("kind", ["npm", "pip"])
def test_overridden_version_only_gets_a_note(shop: Repository, kind: str) -> None:
    install(shop, kind, "9").write(declare(kind, "3") | expect("9")).commit()
    install(start(shop), kind, "5").write(declare(kind, "3") | {"docs/requirements.txt": "uuid==1\n"})
    start_virtual(shop, "draft", {"b.txt": "b\n"})

    for command in ("session merge task --check test", "command run test --tree draft", "flush run draft --check test"):
        result = shop.run_cli(*command.split())
        assert result.returncode == 0
        assert "another version of uuid" in result.stdout


@pytest.mark.parametrize(
    ("remaining", "requirement", "is_needed"),
    [("web", "uuid>=1", True), ("web", "uuid; extra == 'ids'", False), ("web[ids]", "uuid; extra == 'ids'", True)],
)
def test_removed_package_must_go_unless_needed(
    shop: Repository, remaining: str, requirement: str, is_needed: bool
) -> None:
    packages = ".venv/lib/python3/site-packages"
    task = install(start(install(shop, "pip", "3").write(expect("3")).commit()), "pip", "3")
    task.write({"requirements.txt": remaining, f"{packages}/web-1.dist-info/METADATA": f"Requires-Dist: {requirement}"})

    if not is_needed:
        with pytest.raises(Conflict, match="still has the removed uuid"):
            merge(shop, check_with="test")
        shutil.rmtree(task.root / packages / "uuid-3.dist-info")

    assert merge(shop, check_with="test").merged == is_needed


@pytest.mark.parametrize(
    ("lock", "entry"),
    [("yarn.lock", 'uuid@*:\n  version "N"\n'), ("pnpm-lock.yaml", "  uuid@N: {}\n"), ("bun.lock", '["uuid@N", ""]')],
)
def test_indirect_dependency_needs_an_install(shop: Repository, lock: str, entry: str) -> None:
    module = "node_modules/@shop/web/node_modules/uuid/package.json"
    shop.write({lock: entry.replace("N", "3"), module: '{"version": "3"}', "test.sh": "true"}).commit()
    task = start(shop).write({module: '{"version": "3"}'})

    for text, fault in (("", "removed uuid"), (entry.replace("N", "9"), "another version of uuid")):
        task.write({lock: text})
        with pytest.raises(Conflict, match=fault):
            merge(shop, check_with="test")
    task.write({module: '{"version": "9"}'})

    assert merge(shop, check_with="test").merged


def test_environment_outside_the_checkout_is_compared(shop: Repository, tmp_path: Path) -> None:
    record = "lib/python3/site-packages/uuid-3.dist-info"
    conda = Repository(tmp_path / "conda", shop.home, git=False)
    conda.write({"conda-meta/history": "", f"{record}/RECORD": "", "bin/pytest": "#!/bin/sh\n"})
    (conda.root / "bin/pytest").chmod(0o700)
    shop.ask(requests.SetCommand(name="test", command=f"{conda.root}/bin/pytest"))
    start(shop.write(declare("pip", "3")).commit()).write(declare("pip", "9"))

    with pytest.raises(Conflict, match="still has the old uuid"):
        merge(shop, check_with="test")
    (conda.root / record).rename(conda.root / record.replace("-3", "-9"))

    assert merge(shop, check_with="test").merged


@pytest.mark.parametrize("path", ["environment.yml", "requirements.txt", "patches/uuid.patch"])
def test_check_says_which_changes_it_cannot_verify(shop: Repository, path: str) -> None:
    install(start(install(shop, "npm", "3").write(expect("3")).commit()), "npm", "3").write({path: "ulid\n"})

    assert f"cannot tell whether the dependency changes in {path}" in str(merge(shop, check_with="test").notes)


def test_command_that_installs_needs_no_earlier_install(shop: Repository) -> None:
    install(shop, "npm", "3").write({"npm": "echo 9 > node_modules/uuid/package.json"}).commit()
    shop.ask(requests.SetCommand(name="test", command="sh npm ci && sh test.sh"))
    start_virtual(shop, "task", declare("npm", "9") | expect("9"))

    assert merge(shop, check_with="test").merged
    assert "3" in read(shop, "node_modules/uuid/package.json")


@needs_program("npm", "apt-get install npm")
def test_check_fails_after_npm_installs_a_breaking_version(shop: Repository, tmp_path: Path) -> None:
    def add_package(folder: Repository, version: str, module: str) -> None:
        package = Repository(tmp_path / version, shop.home, git=False)
        package.write({"package.json": json.dumps({"name": "ids", "version": version}), module: ""})
        for cwd, words in ((package, ["pack"]), (folder, ["install", f"{package.root}/ids-{version}.tgz"])):
            subprocess.run(["npm", *words, "--offline", "--no-audit"], cwd=cwd.root, env=shop.home.environ, check=True)
        folder.commit()

    add_package(shop.write({"package.json": "{}", "test.sh": "node -r ids/v4 -e 0"}), "3.0.0", "v4.js")
    task = start(shop, folder=str(shop.root.with_name("task")))
    add_package(task, "9.0.0", "index.js")

    assert "Cannot find module" in str(merge(shop, commit=True, check_with="test").check)
    task.write({"test.sh": "node -r ids -e 0"})
    assert merge(shop, commit=True, check_with="test").merged
