"""Commands for pytest, unittest and Django, run through uv, Poetry, PDM or Pipenv if the project uses one."""

import posixpath
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from cortex.code.answers.runners.project import (
    NAMED_FILES_MAX,
    NAMED_TESTS_MAX,
    NoCommand,
    Plan,
    ProjectFiles,
    RunnerCommand,
    SelectedTest,
    get_table,
    group_tests,
    limit_names,
    list_files,
    make_relative,
    protect_path,
)
from cortex.code.languages.javascript.configuration import list_strings
from cortex.code.testing import is_test_case
from cortex.code.units import MODULE_UNIT, Unit
from cortex.git import paths

_PYPROJECT = "pyproject.toml"
_MANIFESTS = (_PYPROJECT, "setup.py", "setup.cfg", "pytest.ini", "tox.ini", "Pipfile")
_LOCK_FILES = {"uv.lock": "uv", "poetry.lock": "poetry", "pdm.lock": "pdm", "Pipfile": "pipenv"}
_PYTEST_SECTIONS = {"tox.ini": "[pytest]", "setup.cfg": "[tool:pytest]"}
_PYTEST_REQUIREMENT = re.compile(r"^\s*(pytest(?:[-_][\w-]+)?)\s*(?:$|[\[<>=!~;@#(])", re.MULTILINE | re.IGNORECASE)
_IMPORT = re.compile(r"^(?:from|import)\s+(\w+)", re.MULTILINE)
# A command with longer selectors than this names classes and files instead of tests.
_SELECTOR_CHARS_MAX = 500
_BASE_DEPTH_MAX = 4

# A file, followed by the names of a class or a test in it.
_Selector = tuple[str, ...]

EXCLUDE_TAG = "--exclude-tag="

_SCRIPT = re.compile(r"(?i)(makefile|justfile|gulpfile\.js|package\.json|(tasks|noxfile)\.py|\.(sh|ya?ml|toml|ini))$")
# Between two words of a command that is written as a list, or that continues on the next line.
_WORD_BREAK = re.compile(r"""["'],\s*["'](?![\w:-]+["']:)|\\\r?\n""")
_SETTINGS = re.compile(r"(?:--settings[= ]|DJANGO_SETTINGS_MODULE=)[\"']?([\w.]+)")
_TAG = re.compile(r"--exclude-tag[= ][\"']?(\w[\w-]*)")
_SELECTS_TESTS = re.compile(r"--tag\b|\+\s*$|manage\.py test +\w")


class _Suite(NamedTuple):
    runner: str
    folder: str


def plan_suites(files: ProjectFiles, test_files: Sequence[str]) -> Iterator[RunnerCommand]:
    """Plan the commands for the whole suites that some files belong to."""
    # A name such as `settings/test.py` does not make a file a test.
    has_tests = files.cache_until_change("Python test files", partial(_has_tests, files))
    tests = [SelectedTest(path, files.view.units(path)[MODULE_UNIT]) for path in test_files if has_tests(path)]
    return (plan for plan in plan_commands(files, tests, whole=True) if isinstance(plan, RunnerCommand))


def plan_commands(files: ProjectFiles, tests: Sequence[SelectedTest], *, whole: bool = False) -> Iterator[Plan]:
    list_packages = files.cache_until_change("pytest packages", partial(_list_pytest_packages, files))
    find_suite = files.cache_until_change("Python suites", partial(_find_suite, files, list_packages))
    choose_launcher = files.cache_until_change("Python launchers", partial(_choose_launcher, files))
    for suite, members in group_tests(tests, find_suite).items():
        if suite is None:
            yield NoCommand(members, "the test runner is not known")
            continue
        folder, launcher = choose_launcher(suite)
        words = ["-m", suite.runner]
        if suite.runner == "django":
            words = ["manage.py", "test", *_find_django_options(files, suite.folder)]
        if not whole or folder != suite.folder or not all(_is_discovered(files, suite, test.path) for test in members):
            is_pytest = suite.runner == "pytest"
            words += _select_ids(files, members, folder) if is_pytest else _select_labels(files, members, suite)
        tags = ", ".join(word.removeprefix(EXCLUDE_TAG) for word in words if word.startswith(EXCLUDE_TAG))
        note = f"Like the project's own scripts, the command skips the tests with these tags: {tags}." if tags else ""
        yield RunnerCommand(folder, [*launcher, "python", *words], note=note)


def _has_tests(files: ProjectFiles, path: str) -> bool:
    return any(is_test_case(path, unit) or "Test" in unit.signature for unit in files.view.units(path))


def _is_discovered(files: ProjectFiles, suite: _Suite, path: str) -> bool:
    """Check whether a runner finds a test file by default."""
    name = posixpath.basename(path)
    if suite.runner == "pytest":
        return name.startswith("test_") or name.endswith("_test.py")
    packages = (folder for folder in paths.ancestors(path) if len(folder) > len(suite.folder))
    return name.startswith("test") and all(files.find_in(folder, "__init__.py") for folder in packages)


def is_collected_class(unit: Unit) -> bool:
    """Check whether a class's own name or bases show that a runner collects it."""
    return unit.name.startswith("Test") or re.search(r"\(.*TestCase\b", unit.signature) is not None


def is_mixin(unit: Unit) -> bool:
    """Check whether a class's tests run only in its subclasses. A base of the project's own may be a `TestCase`."""
    return (
        not is_collected_class(unit) and re.search(r"\((?!\s*(?:object|(?:abc\.)?ABC)?\s*\))", unit.signature) is None
    )


def _find_suite(files: ProjectFiles, list_packages: Callable[[str], set[str]], path: str) -> _Suite | None:
    folder = files.find_folder(path, *_MANIFESTS) or ""
    imports = set(_IMPORT.findall(files.read_text(path)))
    packages = set().union(*map(list_packages, paths.ancestors(path)))
    tests = [unit for unit in files.view.units(path) if unit.name.startswith("test") and unit.kind != "variable"]
    classes = [unit for unit in files.view.units(path) if unit.kind == "class" and unit.parent == MODULE_UNIT]
    owners = [files.view.units(path)[unit.parent] for unit in tests if unit.parent]
    # Only pytest collects plain functions, and classes without a base.
    needs_pytest = (
        "pytest" in imports
        or any(unit.parent == MODULE_UNIT for unit in tests)
        or any(unit.name.startswith("Test") and "(" not in unit.signature for unit in owners)
    )
    site = files.find_folder(path, "manage.py")
    if site is not None and "django" in files.read_text(paths.join(site, "manage.py")):
        if "pytest-django" not in packages and not (
            needs_pytest and (packages or not _has_test_case(classes, imports))
        ):
            return _Suite("django", site)
        folder = max(folder, site, key=len) if not list_packages(folder) else folder
    is_unittest = "unittest" in imports or any(
        "TestCase" in unit.signature or ("(" in unit.signature and not unit.name.startswith("Test")) for unit in classes
    )
    # If the bases of a `Test` class are in other files, pytest runs it whatever they are.
    if packages or needs_pytest or (classes and not is_unittest):
        return _Suite("pytest", folder)
    # Django's tests need settings, which only the project's own script provides.
    return _Suite("unittest", folder) if is_unittest and "django" not in imports else None


def _has_test_case(classes: Sequence[Unit], imports: set[str]) -> bool:
    """Check whether a file is written for unittest, so that a plain `test_` function or `Test` class is a helper."""
    return "pytest" not in imports and any("TestCase" in unit.signature for unit in classes)


def _list_pytest_packages(files: ProjectFiles, folder: str) -> set[str]:
    """List pytest and its plugins, as far as the files in a folder require or configure them."""
    pyproject = files.read_toml(paths.join(folder, _PYPROJECT))
    texts = [
        files.read_text(path)
        for path in (*files.view.files_in(folder), *files.view.files_in(paths.join(folder, "requirements")))
        if ("requirements" in path and path.endswith((".txt", ".in")))
        or posixpath.basename(path) in ("Pipfile", *_PYTEST_SECTIONS)
    ]
    texts += [requirement for _, requirements in _list_requirements(files, folder) for requirement in requirements]
    packages = {name.lower().replace("_", "-") for text in texts for name in _PYTEST_REQUIREMENT.findall(text)}
    settings = [
        *(files.read_text(paths.join(folder, name)) for name in ("pytest.ini", ".pytest.ini", "pytest.toml")),
        *(files.read_text(paths.join(folder, name)).partition(header)[2] for name, header in _PYTEST_SECTIONS.items()),
        *get_table(pyproject, "tool", "pytest"),
        *get_table(pyproject, "tool", "pytest", "ini_options"),
    ]
    if any(settings) or files.find_in(folder, "conftest.py", "pytest.ini"):
        packages.add("pytest")
    if any("DJANGO_SETTINGS_MODULE" in setting for setting in settings):
        packages.add("pytest-django")
    return packages


def _list_requirements(files: ProjectFiles, folder: str) -> Iterator[tuple[list[str], list[str]]]:
    """Yield each list of requirements in a `pyproject.toml`, after the options with which uv installs it."""
    pyproject = files.read_toml(paths.join(folder, _PYPROJECT))
    project, uv, poetry = (get_table(pyproject, *keys) for keys in (["project"], ["tool", "uv"], ["tool", "poetry"]))
    groups = get_table(pyproject, "dependency-groups")
    defaults = list(list_strings(uv.get("default-groups", "dev")))
    installed = [name for name in groups if name in defaults or defaults == ["all"]]
    for name in installed:  # the list grows by the groups that these include
        installed += [other for other in list_strings(groups[name]) if other in groups and other not in installed]
    yield [], list(list_strings([project.get("dependencies"), uv.get("dev-dependencies"), *map(groups.get, installed)]))
    for option, table in (("--group", groups), ("--extra", get_table(project, "optional-dependencies"))):
        for name in sorted(table, key=lambda name: not name.startswith("test")):
            if re.fullmatch(r"\w[\w.-]*", name):
                yield [option, name], list(list_strings(table[name]))
    tables = [get_table(poetry, "group", name, "dependencies") for name in get_table(poetry, "group")]
    yield [], [name for table in (*tables, get_table(poetry, "dev-dependencies")) for name in table]


def _choose_launcher(files: ProjectFiles, suite: _Suite) -> tuple[str, list[str]]:
    """Return the folder to run in, and the words that enter the project's environment."""
    tool, root = _find_tool(files, suite.folder)
    if tool != "uv":
        return suite.folder, [tool, "run"] if tool else []
    if suite.runner != "pytest":
        return suite.folder, ["uv", "run"]
    member = files.find_folder(paths.join(suite.folder, _PYPROJECT), _PYPROJECT) or ""
    is_workspace = "workspace" in get_table(files.read_toml(paths.join(root, _PYPROJECT)), "tool", "uv")
    for folder in (member, root):
        for options, requirements in _list_requirements(files, folder):
            if any(map(_PYTEST_REQUIREMENT.match, requirements)):
                # In a member's folder uv omits the root's groups. At the root it omits the members.
                everything = ["--all-packages"] if is_workspace and folder == root else []
                return suite.folder if folder == member else root, ["uv", "run", *everything, *options]
    return suite.folder, ["uv", "run", "--with", "pytest"]


def _find_tool(files: ProjectFiles, start: str) -> tuple[str, str]:
    """Find the tool that manages a folder's environment, and the folder that it manages."""
    for folder in paths.ancestors(paths.join(start, _PYPROJECT)):
        tables = get_table(files.read_toml(paths.join(folder, _PYPROJECT)), "tool")
        if lock_file := files.find_in(folder, *_LOCK_FILES):
            return _LOCK_FILES[posixpath.basename(lock_file)], folder
        if "workspace" in get_table(tables, "uv"):
            return "uv", folder
        if "poetry" in tables:
            return "poetry", folder
    return "", start


def _list_selectors(files: ProjectFiles, tests: Sequence[SelectedTest]) -> list[tuple[str, list[str]]]:
    """List the files, classes and tests to name. Return [] if there are too many files."""
    test_files = {test.path for test in tests}
    if len(test_files) > NAMED_FILES_MAX:
        return []
    named = {_name_test(files, test) for test in tests}
    selectors = {selector for selector in named if named.isdisjoint(_list_groups(selector))}
    if len(tests) > NAMED_TESTS_MAX:
        sizes: Counter[_Selector] = Counter()
        for path in test_files:
            for unit in filter(partial(is_test_case, path), files.view.units(path)):
                selector = (path, *unit.qualified_name.split("."))
                sizes.update([selector, *_list_groups(selector)])
        selectors = _shorten_selectors(selectors, sizes)
    return [(path, names) for path, *names in sorted(selectors)]


def _name_test(files: ProjectFiles, test: SelectedTest) -> _Selector:
    """Select a test by name. Runners reject the name of a nested function or of a mixin's method, so use its file."""
    chain = files.list_enclosing(test)
    classes = chain[:-1] if test.unit.name.startswith("test") else chain
    # A `TestCase` is nested in another class to hide it from the runner.
    is_hidden = any("(" in unit.signature for unit in classes[1:])
    if is_hidden or not all(unit.kind == "class" and _is_collected(files, unit) for unit in classes):
        return (test.path,)
    return (test.path, *(unit.name for unit in chain))


def _is_collected(files: ProjectFiles, unit: Unit) -> bool:
    return is_collected_class(unit) or _extends_test_case(files, unit, _BASE_DEPTH_MAX)


def _extends_test_case(files: ProjectFiles, unit: Unit, depth: int) -> bool:
    """Follow a class's bases to a `TestCase`, as far as their names are unique in the project."""
    view = files.view
    for name in re.findall(r"(\w+)\s*[,)]", unit.signature):
        if name.endswith("TestCase"):
            return True
        bases = [base for path in view.find_files_defining(name) for base in view.units(path) if base.name == name]
        if depth and len(bases) == 1 and _extends_test_case(files, bases[0], depth - 1):
            return True
    return False


def _list_groups(selector: _Selector) -> list[_Selector]:
    return [selector[:length] for length in range(1, len(selector))]


def _shorten_selectors(selectors: set[_Selector], sizes: Counter[_Selector]) -> set[_Selector]:
    """Replace tests by their class or file if that adds few tests, or until the command is short enough."""
    while True:
        groups: dict[_Selector, set[_Selector]] = defaultdict(set)
        for selector in selectors:
            for group in _list_groups(selector):
                groups[group].add(selector)
        if not groups:
            return selectors
        # The cost of a group is the number of tests that it adds for each selector that it replaces.
        costs = {group: (sizes[group] - sum(sizes[one] for one in own)) / len(own) for group, own in groups.items()}
        cheapest = min(sorted(costs), key=costs.__getitem__)
        if costs[cheapest] >= 1 and sum(len("::".join(selector)) for selector in selectors) <= _SELECTOR_CHARS_MAX:
            return selectors
        selectors = selectors - groups[cheapest] | {cheapest}


def _select_ids(files: ProjectFiles, tests: Sequence[SelectedTest], folder: str) -> list[str]:
    # pytest reads `[` in an argument as the start of a test's parameters, so such a file is run through its folder.
    if any("[" in make_relative(test.path, folder) for test in tests):
        prefixes = (make_relative(test.path, folder).partition("[") for test in tests)
        return limit_names(protect_path(paths.parent(path) or "." if cut else path) for path, cut, _ in prefixes)
    selectors = _list_selectors(files, tests)
    ids = {"::".join([protect_path(make_relative(path, folder)), *names]) for path, names in selectors}
    return sorted(ids) or limit_names(list_files(tests, folder)) or _list_common_folder(tests, folder)


def _list_common_folder(tests: Sequence[SelectedTest], folder: str) -> list[str]:
    common = posixpath.commonpath([test.path for test in tests])
    return [] if common == folder else [protect_path(make_relative(common, folder))]


def _select_labels(files: ProjectFiles, tests: Sequence[SelectedTest], suite: _Suite) -> list[str]:
    selectors = _list_selectors(files, tests) or [(test.path, []) for test in tests]
    labels = set()
    for path, names in selectors:
        parts = make_relative(path, suite.folder).removesuffix(".py").split("/")
        if parts[0].startswith("-") or any("." in part for part in parts):
            # No module name leads to this file, so it has to be discovered.
            return []
        labels.add(".".join([*parts, *names]))
    # Discovery skips folders that are not packages, so unittest is given every module.
    return limit_names(labels) if suite.runner == "django" else sorted(labels)


# The options with which a project's own scripts run `manage.py test`. Without them, its tests may fail.


def _find_django_options(files: ProjectFiles, site: str) -> list[str]:
    """Return the settings module that the scripts name, and the tags that they exclude from every full run."""
    commands = list(_list_commands(files, site))
    modules = [module for command in commands for module in _SETTINGS.findall(command)]
    settings = [f"--settings={module}" for module in modules if files.find_in(site, f"{module.replace('.', '/')}.py")]
    tags = [set(_TAG.findall(command)) for command in commands if not _SELECTS_TESTS.search(command)]
    excluded = sorted(set.intersection(*tags)) if tags else []
    return settings[:1] + [EXCLUDE_TAG + tag for tag in excluded]


def _list_commands(files: ProjectFiles, site: str) -> Iterator[str]:
    for folder in dict.fromkeys([site, "", "scripts", ".github/workflows"]):
        for path in filter(_SCRIPT.search, files.view.files_in(folder)):
            for line in _WORD_BREAK.sub(" ", files.read_text(path)).splitlines():
                if "manage.py test" in line and not line.lstrip().startswith(("#", "//")):
                    yield from (command for command in re.split(r"&&|;", line) if "manage.py test" in command)
