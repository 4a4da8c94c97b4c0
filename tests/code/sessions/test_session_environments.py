"""A check runs the code that it checks, and nothing that a session installs reaches the original."""

import os
import shutil
import subprocess
import venv
from pathlib import Path
from unittest.mock import Mock

import pytest
from tests.code.sessions.shop import merge, read, start
from tests.kills import describe_folder
from tests.repositories import Repository

from cortex import errors, requests
from cortex.code.commands import environments
from suites import needs_program

FINDER = """import importlib.util, sys
class Finder:
    def find_spec(name, path=None, target=None):
        return importlib.util.spec_from_file_location(name, {file!r}) if name == "pay" else None
sys.meta_path.append(Finder)
"""


def install(shop: Repository, environment: Path, kind: str) -> None:
    """An environment with the project, in the form that installers leave, and with the console script `verify`."""
    shop.write({"src/pay.py": "OK = True\n"}).commit()
    venv.create(environment, symlinks=True)
    (packages,) = environment.glob("lib/*/site-packages")
    source = shop.root / "src"
    files: dict[str, dict[str, str]] = {
        "path file": {"pay.pth": f"{source}\n"},
        "finder": {
            "pay.pth": "import __editable___pay\n",
            "__editable___pay.py": FINDER.format(file=f"{source}/pay.py"),
        },
        "plain": {
            "pay.py": "OK = True\n",
            "pay-1.dist-info/RECORD": "pay.py,,\n",
            "pay-1.dist-info/direct_url.json": f'{{"dir_info": {{}}, "url": "{shop.root.as_uri()}"}}',
        },
    }
    Repository(packages, shop.home, git=False).write(files[kind])
    (environment / "bin/verify").write_text(f"#!{environment}/bin/python\nimport pay\nassert pay.OK, 'broken'\n")
    (environment / "bin/verify").chmod(0o755)


def test_a_check_runs_the_merged_code_of_an_editable_install(shop: Repository) -> None:
    check_broken_and_fixed_code(shop, "shop", "path file", "verify")


@pytest.mark.system("package managers")
@pytest.mark.parametrize(
    ("place", "kind", "command"),
    [
        ("shop", "finder", "python -I .venv/bin/verify"),
        ("shop", "plain", "verify"),
        ("shop", "finder", "cd {root} && PYTHONPATH={root}/src {root}/.venv/bin/verify"),
        ("shop", "finder", '"$WORKSPACE_ROOT/.venv/bin/verify"'),
        ("outside", "plain", "verify"),
        ("off PATH", "path file", "{environment}/bin/verify"),
        ("off PATH", "plain", "{environment}/bin/python -I {environment}/bin/verify"),
        ("off PATH", "finder", 'env -i "$WORKSPACE_ROOT"/../environment/bin/verify'),
        ("off PATH", "finder", "PYTHONPATH=. sh run.sh"),
        ("off PATH", "plain", "sh run.sh"),
    ],
)
def test_a_check_runs_the_merged_code(shop: Repository, place: str, kind: str, command: str) -> None:
    check_broken_and_fixed_code(shop, place, kind, command)


def check_broken_and_fixed_code(shop: Repository, place: str, kind: str, command: str) -> None:
    environment = shop.root / ".venv" if place == "shop" else shop.root.parent / "environment"
    install(shop.write({"run.sh": f"{environment}/bin/verify\n"}), environment, kind)
    search_path = os.defpath if place == "off PATH" else f"{environment}/bin:{os.defpath}"
    line = command.format(root=shop.root, environment=environment)
    shop.ask(requests.SetCommand(name="test", command=line, search_path=search_path))
    task = start(shop).write({"src/pay.py": "OK = False\n"})

    report = merge(shop, check_with="test")

    assert report.merged is False
    assert "AssertionError: broken" in str(report.check)
    assert kind != "path file" or not shop.ask(requests.RunFlush(tree="task", checks=("test",))).flushed
    task.write({"src/pay.py": "OK = 1\n"})
    assert merge(shop, check_with="test").merged


@pytest.mark.system("package managers")
def test_a_python_that_cannot_be_copied_runs_the_merged_code_or_nothing(shop: Repository, tmp_path: Path) -> None:
    install(shop, tmp_path / "environment", "path file")
    (tmp_path / "shims").mkdir()
    (tmp_path / "shims/python").write_text(f'#!/bin/sh\nexec {tmp_path}/environment/bin/python "$@"\n')
    (tmp_path / "shims/python").chmod(0o755)
    shop.ask(requests.SetCommand(name="test", command="sh run.sh", search_path=f"{tmp_path}/shims:{os.defpath}"))
    task = start(shop).write({"src/pay.py": "raise SystemExit('broken')\n"})

    for call, output in (("PYTHONPATH=. python", "broken"), ("python -X dev -I", "ignore PYTHONPATH")):
        task.write({"run.sh": f"{call} -c 'import pay'\n"})
        report = merge(shop, check_with="test")
        assert report.merged is False
        assert output in str(report.check)

    shop.ask(requests.SetCommand(name="test", command="poetry run python -I -m pytest", search_path=os.defpath))
    with pytest.raises(errors.Unavailable, match="ignore PYTHONPATH"):
        merge(shop, check_with="test")


def test_missing_environments_get_an_install_hint(shop: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(environments, "clone_file", Mock(side_effect=OSError))
    shop.write({"uv.lock": "", ".venv/pyvenv.cfg": "", "web/yarn.lock": "", "web/node_modules/a.js": ""}).commit()

    assert "Run `uv sync && (cd web && yarn install)`" in shop.ask(requests.StartSession(name="task")).notes[1]


def test_program_linked_into_the_checkout_runs_from_the_copy(shop: Repository, tmp_path: Path) -> None:
    (shop.write({"cli.sh": "#!/bin/sh\nexit 0\n"}).root / "cli.sh").chmod(0o755)
    (tmp_path / "programs").mkdir()
    (tmp_path / "programs/verify").symlink_to(shop.root / "cli.sh")
    shop.commit().ask(requests.SetCommand(name="test", command="verify", search_path=f"{tmp_path}/programs"))
    start(shop).write({"cli.sh": "#!/bin/sh\nexit 1\n"})

    assert not merge(shop, check_with="test").merged


@pytest.mark.parametrize("can_clone", [True, False])
def test_installs_in_a_session_and_its_commands_leave_the_original_alone(
    shop: Repository, monkeypatch: pytest.MonkeyPatch, can_clone: bool
) -> None:
    if can_clone:  # few file systems of test machines can
        monkeypatch.setattr(environments, "clone_file", shutil.copy2)
    install(shop, shop.root / ".venv", "path file")
    shop.write({"node_modules/@scope/left/index.js": "1"})
    spoil = "python -c \"import site; open(site.getsitepackages()[0] + '/pay.pth', 'w')\"; rm -rf node_modules/@scope/*"
    for name in ("setup", "test"):
        shop.ask(requests.SetCommand(name=name, command=spoil, search_path=f"{shop.root}/.venv/bin:{os.defpath}"))
    before = describe_folder(shop.root)

    details = shop.ask(requests.StartSession(name="task"))

    assert details.notes[-1] == "The command setup succeeded."
    assert not can_clone or str(shop.root) not in Path(str(details.session.folder), ".venv/bin/verify").read_text()
    assert merge(shop, check_with="test").merged
    assert describe_folder(shop.root) == before


def test_installed_packages_go_with_the_folder_unless_they_were_edited(shop: Repository) -> None:
    task = start(shop).write({"node_modules/left/index.js": "patched", "node_modules/.package-lock.json": "{}"})
    os.utime(task.root / "node_modules/.package-lock.json", (1, 1))

    assert "node_modules/left/index.js" in merge(shop).notes[0]
    os.utime(task.root / "node_modules/left/index.js", (0, 0))
    assert shop.ask(requests.CleanSessions()).removed == [str(task.root)]


@needs_program("npm", "apt-get install npm")
def test_npm_install_leaves_the_original_scoped_package_alone(shop: Repository, tmp_path: Path) -> None:
    def run_npm(folder: Path, *words: str) -> None:
        subprocess.run(["npm", *words, "--offline", "--no-audit"], cwd=folder, env=shop.home.environ, check=True)

    package = Repository(tmp_path / "package", shop.home, git=False)
    run_npm(package.write({"package.json": '{"name": "@scope/left", "version": "1.0.0"}'}).root, "pack")
    run_npm(shop.write({"package.json": "{}"}).root, "install", str(package.root / "scope-left-1.0.0.tgz"))
    task = start(shop.commit(), folder=str(shop.root.with_name("task")))
    before = describe_folder(shop.root / "node_modules")

    run_npm(task.root, "install")

    assert (task.root / "node_modules/@scope/left/package.json").is_file()
    assert describe_folder(shop.root / "node_modules") == before


@needs_program("npm", "apt-get install npm")
def test_a_check_runs_the_merged_package_of_an_npm_workspace(shop: Repository) -> None:
    manifests = {
        "package.json": '{"workspaces": ["pay"]}',
        "pay/package.json": '{"name": "@shop/pay", "version": "1.0.0"}',
    }
    shop.write({**manifests, "pay/index.js": ""})
    subprocess.run(["npm", "install", "--offline", "--no-audit"], cwd=shop.root, env=shop.home.environ, check=True)
    shop.commit().ask(requests.SetCommand(name="test", command="node -e \"require('@shop/pay')\""))
    task = start(shop).write({"pay/index.js": "process.exit(1)"})

    assert not merge(shop, check_with="test").merged
    task.write({"pay/index.js": "// fine"})
    assert merge(shop, check_with="test").merged is True
    assert read(shop, "pay/index.js") == "// fine"
