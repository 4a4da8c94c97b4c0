"""A check does not pass because of a package that a new install would lack."""

import json
import shutil
from pathlib import Path

import pytest
from tests.code.sessions.history_shop import name_user
from tests.code.sessions.shop import merge, start, start_virtual
from tests.repositories import Repository

from cortex import requests
from cortex.errors import Conflict

PACKAGES = ".venv/lib/python3/site-packages"


def install(name: str, *needed: str, module: str = "") -> dict[str, str]:
    return {
        ".venv/pyvenv.cfg": "",
        f"{PACKAGES}/{name}-1.dist-info/INSTALLER": "pip\n",
        f"{PACKAGES}/{name}-1.dist-info/RECORD": f"{module or name}/__init__.py,,\n",
        f"{PACKAGES}/{name}-1.dist-info/METADATA": "".join(f"Requires-Dist: {other}\n" for other in needed),
    }


def install_folder(folder: Path, name: str, *needed: str) -> dict[str, str]:
    folder.mkdir(exist_ok=True)
    origin = json.dumps({"dir_info": {"editable": True}, "url": folder.as_uri()})
    return install(name, *needed) | {f"{PACKAGES}/{name}-1.dist-info/direct_url.json": origin}


def use_outside_environment(shop: Repository, tmp_path: Path, packages: dict[str, str]) -> None:
    shutil.rmtree(shop.root / ".venv")
    outside = Repository(tmp_path / "outside", shop.home, git=False)
    outside.write(packages | {".venv/bin/pytest": "#!/bin/sh\n"})
    (outside.root / ".venv/bin/pytest").chmod(0o700)
    shop.ask(requests.SetCommand(name="test", command=f"{outside.root}/.venv/bin/pytest"))


@pytest.fixture
def shop(shop: Repository) -> Repository:
    shop.ask(requests.SetCommand(name="test", command="echo pytest"))
    files = {"requirements.txt": "web\n"} | install("web", "urls") | install("urls")
    return name_user(shop).write(files).commit()


def test_orphan_of_an_uninstall_must_go(shop: Repository) -> None:
    task = start(shop).write({"requirements.txt": ""} | install("urls"))
    shutil.rmtree(task.root / PACKAGES / "web-1.dist-info", ignore_errors=True)

    with pytest.raises(Conflict, match="no longer need urls"):
        merge(shop, check_with="test")
    shutil.rmtree(task.root / PACKAGES / "urls-1.dist-info")

    assert merge(shop, check_with="test").merged


def test_removed_package_that_a_personal_tool_needs_must_be_unused(shop: Repository) -> None:
    shop.write({"links.py": "import urls\n"}).commit()
    task = start(shop).write({"requirements.txt": ""} | install("urls") | install("debugger", "urls"))
    shutil.rmtree(task.root / PACKAGES / "web-1.dist-info", ignore_errors=True)

    with pytest.raises(Conflict, match=r"links\.py imports urls"):
        merge(shop, check_with="test")
    task.write({"links.py": ""})

    assert merge(shop, check_with="test").merged


@pytest.mark.parametrize(
    "code",
    [
        "import os, yaml as y\n",
        "def load():\n    from yaml.loader import Loader\n",
        "try:\n    import fast\nexcept ImportError:\n    pass\ndef load():\n    import yaml\n",
        "try:\n    import yaml\nfinally:\n    pass\n",
    ],
)
def test_new_import_of_a_leftover_must_be_declared(shop: Repository, code: str) -> None:
    leftover = install("PyYAML", module="yaml")
    task = start(shop.write(leftover)).write({"config.py": code})

    with pytest.raises(Conflict, match=r"config\.py imports yaml, but the package pyyaml"):
        merge(shop, check_with="test")
    task.write({"requirements.txt": "web\nPyYAML\n"} | leftover)

    assert merge(shop, check_with="test").merged


@pytest.mark.parametrize(
    "code",
    [
        'import {\n  v4,\n} from "@old/ids/v4";\n',
        'const web = require("web"), ids = require("@old/ids");\n',
        'run(() => {\n  require("@old/ids");\n}).catch(log);\n',
    ],
)
def test_new_import_of_an_extraneous_module_is_refused(shop: Repository, code: str) -> None:
    needs = {"": ["web"], "node_modules/web/": ["urls"], "node_modules/urls/": [], "node_modules/@old/ids/": []}
    for folder, names in needs.items():
        shop.write({f"{folder}package.json": json.dumps({"dependencies": dict.fromkeys(names, "*")})})
    task = start(shop.commit()).write({"a.ts": code})

    with pytest.raises(Conflict, match=r"a\.ts imports @old/ids"):
        merge(shop, check_with="test")
    task.write({"a.ts": 'require("urls");\n// require("@old/ids");\nBuffer.from("@old/ids");\n'})
    task.write({"c.js": """const example = "import ids from '@old/ids'";\n"""})
    task.write({"b.js": 'try {\n  require("@old/ids");\n} catch {}\ntry { require("@old/ids") } catch {}\n'})

    assert merge(shop, check_with="test").merged


@pytest.mark.parametrize(
    "files",
    [
        {"a.py": "import urls, pytest\n"},
        {"a.py": "import faker\n"},
        {"a.py": "try:\n    import debugger\nexcept ImportError:\n    pass\n"},
        {"a.py": "import debugger\n", "debugger.py": ""},
        {"a.py": "import debugger\n", "tox.ini": "[testenv]\ndeps =\n    debugger>=1\n"},
        {"a.py": "import debugger\n", "Dockerfile": "RUN pip install web debugger\n"},
        {"a.py": '"""Example:\n\n    import debugger\n"""\n'},
        {"a.py": "try:\n    import debugger\n\nexcept Exception:\n    pass\n"},
        {"a.py": "with suppress(ImportError):\n    import debugger\n"},
        {"a.py": "import debugger\n", "hatch.toml": '[envs.default]\ndependencies = ["debugger"]\n'},
        {"a.py": "import debugger\n", "Makefile": "test:\n\t.venv/bin/debugger -q\n"},
    ],
    ids=[
        "indirect",
        "already imported",
        "optional",
        "own module",
        "tox",
        "docker",
        "docstring",
        "broad handler",
        "suppress",
        "hatch",
        "make",
    ],
)
def test_other_undeclared_packages_get_a_note(shop: Repository, files: dict[str, str]) -> None:
    tools = install("pip") | install("pytest") | install("faker") | install("debugger", "colors") | install("colors")
    start_virtual(shop.write(tools | {"conftest.py": "import faker\n"}).commit(), "task", files)

    report = merge(shop, check_with="test")

    assert report.merged
    assert "no manifest asks for there: debugger, faker." in str(report.notes)


def test_exact_install_gets_no_note(shop: Repository) -> None:
    start_virtual(shop, "task", {"a.py": "import urls\n"})

    assert "no manifest" not in str(merge(shop, check_with="test").notes)


@pytest.mark.parametrize("requirement", ["-e ../lib", "acme"])
def test_requirements_of_an_outside_library_are_declared(shop: Repository, tmp_path: Path, requirement: str) -> None:
    library = install_folder(tmp_path / "lib", "acme", "colors") | install("colors")
    shop.write(library | {"requirements.txt": f"web\ncolors\n{requirement}\n"}).commit()
    start(shop).write(library | {"requirements.txt": f"web\n{requirement}\n", "a.py": "import acme, colors\n"})

    report = merge(shop, check_with="test")

    assert report.merged
    assert "no manifest" not in str(report.notes)


@pytest.mark.parametrize("source", ["checkout", "session", "undeclared library"])
def test_other_source_installs_declare_nothing(shop: Repository, tmp_path: Path, source: str) -> None:
    shop.write({"setup.py": "setup(name='acme')\n"} if source != "undeclared library" else {"b.py": ""}).commit()
    task = start(shop).write({"a.py": "import colors\n"})
    folder = {"checkout": shop.root, "session": task.root}.get(source, tmp_path / "lib")
    shop.write(install_folder(folder, "acme", "colors") | install("colors"))

    with pytest.raises(Conflict, match="imports colors"):
        merge(shop, check_with="test")


@pytest.mark.parametrize(
    "files",
    [
        {"poetry.lock": '[[package]]\nname = "web"\nversion = "1"\n[package.extras]\ncache = ["redis"]\n'},
        {"compose.yml": "depends_on:\n  - redis\n"},
        {"Makefile": "# Maybe add redis later.\n"},
    ],
    ids=["unused extra", "service", "comment"],
)
def test_mention_does_not_declare_a_package(shop: Repository, files: dict[str, str]) -> None:
    start_virtual(shop.write(files | install("redis")).commit(), "task", {"a.py": "import redis\n"})

    with pytest.raises(Conflict, match="imports redis"):
        merge(shop, check_with="test")


def test_upgrade_is_not_blamed_for_an_earlier_orphan(shop: Repository, tmp_path: Path) -> None:
    use_outside_environment(shop, tmp_path, install("web") | install("colors"))
    shop.write({"a.py": "import colors\n"})
    start(shop.write({"requirements.txt": "web>=0.9\n"}).commit()).write({"requirements.txt": "web>=1\n"})

    assert merge(shop, check_with="test").merged


def test_orphan_of_an_upgrade_may_stay_unless_imported(shop: Repository) -> None:
    shop.write({"requirements.txt": "web>=0.9\n", "links.py": "import urls\n"}).commit()
    task = start(shop).write({"requirements.txt": "web>=1\n"} | install("web") | install("urls"))

    with pytest.raises(Conflict, match="imports urls"):
        merge(shop, check_with="test")
    task.write({"links.py": ""})

    assert merge(shop, check_with="test").merged


def test_hint_names_every_orphan(shop: Repository) -> None:
    orphans = install("a") | install("b") | install("c") | install("d")
    task = start(shop.write(install("web", *"abcd"))).write({"requirements.txt": ""} | orphans)
    shutil.rmtree(task.root / PACKAGES / "web-1.dist-info", ignore_errors=True)

    with pytest.raises(Conflict) as refusal:
        merge(shop, check_with="test")

    assert "a b c d" in str(refusal.value.hint)


@pytest.mark.parametrize("files", [{"INSTALLER": "pip"}, {"INSTALLER": "uv", "REQUESTED": ""}], ids=["pip", "uv"])
def test_outside_orphan_must_be_unused(shop: Repository, tmp_path: Path, files: dict[str, str]) -> None:
    record = {f"{PACKAGES}/urls-1.dist-info/{name}": text for name, text in files.items()}
    use_outside_environment(shop, tmp_path, install("urls") | record)
    task = start(shop.write({"links.py": "import urls\n"}).commit()).write({"requirements.txt": ""})

    with pytest.raises(Conflict, match="imports urls"):
        merge(shop, check_with="test")
    task.write({"links.py": ""})

    assert merge(shop, check_with="test").merged


def test_requirements_of_the_docs_count_only_there(shop: Repository) -> None:
    shop.write({"docs/requirements.txt": "theme\n"} | install("theme")).commit()
    task = start(shop).write({"docs/conf.py": "import theme\n", "pages.py": "import theme\n"})

    with pytest.raises(Conflict, match=r"pages\.py imports theme"):
        merge(shop, check_with="test")
    task.write({"pages.py": ""})

    assert merge(shop, check_with="test").merged


@pytest.mark.parametrize(
    ("marker", "is_needed"),
    [("python_version < '3.9'", False), ("os_name == 'java'", False), ("python_version < '3.10'", True), ("?", True)],
)
def test_indirect_requirement_counts_if_its_marker_applies(shop: Repository, marker: str, is_needed: bool) -> None:
    shop.write(install("web", f"urls; {marker}") | {".venv/pyvenv.cfg": "version = 3.9.2\n"})
    start_virtual(shop, "task", {"a.py": "import urls\n"})

    result = shop.run_cli("session", "merge", "task", "--check", "test")

    assert (result.returncode == 0) == is_needed
    assert ("urls is not declared" in result.stderr) != is_needed


def test_package_from_the_manifest_of_another_folder_gets_a_note(shop: Repository) -> None:
    shop.write({"ci/requirements.txt": "faker\n"} | install("faker")).commit()
    start_virtual(shop, "task", {"test_a.py": "import faker\n"})

    assert "no manifest asks for there: faker." in str(merge(shop, check_with="test").notes)


def test_folder_in_the_command_declares_no_package(shop: Repository) -> None:
    shop.ask(requests.SetCommand(name="test", command="echo .venv/bin/pytest tests/redis"))
    start_virtual(shop.write(install("pytest") | install("redis")), "task", {"a.py": "import pytest, redis\n"})

    with pytest.raises(Conflict, match="redis is not declared"):
        merge(shop, check_with="test")
