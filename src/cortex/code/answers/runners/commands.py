"""The commands that run selected tests from the root of the tree. They are shown but never run."""

import shlex
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.questions import SHORT_COMMAND_CHARS
from cortex.code.answers.runners import dotnet, go, javascript, jvm, php, python, ruby, rust
from cortex.code.answers.runners.project import (
    NAMED_FILES_MAX,
    NoCommand,
    Plan,
    ProjectFiles,
    RunnerCommand,
    SelectedTest,
    group_tests,
    protect_path,
)
from cortex.code.testing import is_script, is_test_case, is_test_code, is_test_file
from cortex.code.trees.model import name_some
from cortex.code.units import MODULE_UNIT, TYPE_KINDS, Unit, UnitId
from cortex.git.paths import ancestors

_Planner = Callable[[ProjectFiles, Sequence[SelectedTest]], Iterator[Plan]]

_PLANNERS: dict[str | None, _Planner] = {
    "python": python.plan_commands,
    "go": go.plan_commands,
    "rust": rust.plan_commands,
    "java": jvm.plan_commands,
    "kotlin": jvm.plan_commands,
    "csharp": dotnet.plan_commands,
    "ruby": ruby.plan_commands,
    "php": php.plan_commands,
}
# The runners of these languages select tests by class.
_CLASS_LANGUAGES = ("java", "kotlin", "csharp", "php")
_PROJECT_FILES = ("pyproject.toml", "setup.py", "manage.py", "package.json", "go.mod", "Cargo.toml", "pom.xml")


def build_commands(inquiry: Inquiry, tests: Iterable[UnitId]) -> list[str]:
    """Build one command for each project and runner. Add a note for the tests that get none."""
    files = ProjectFiles(inquiry.view)
    selected = [SelectedTest(test.path, inquiry.get_unit(test)) for test in _list_runnable(inquiry, tests)]
    commands: set[str] = set()
    unknown: dict[str, set[str]] = defaultdict(set)
    for planner, members in group_tests(selected, lambda path: _choose_planner(inquiry, path)).items():
        for plan in planner(files, members):
            if isinstance(plan, NoCommand):
                unknown[plan.reason].update(test.path for test in plan.tests)
                continue
            if not (line := _format_command(plan)).isprintable():
                inquiry.notes.append("Left out a command, because it has a character that cannot be printed.")
                continue
            commands.add(line)
            if plan.note:
                inquiry.notes.append(plan.note)
    inquiry.notes += [f"No command for {name_some(sorted(paths))}: {reason}." for reason, paths in unknown.items()]
    if commands and len({test.path for test in selected}) > NAMED_FILES_MAX:
        inquiry.notes.append(f"A command for more than {NAMED_FILES_MAX} test files may run its whole suite.")
    return sorted(commands)


def build_suite_commands(inquiry: Inquiry, changed: Collection[str], tests: Collection[UnitId] = ()) -> list[str]:
    """Build the commands for the whole suites of the projects that have the changed files, and for `tests`."""
    files = ProjectFiles(inquiry.view)
    sources = inquiry.view.sources if changed else ()
    test_files = [path for path in sources if is_test_code(path) and inquiry.has_edges(path)]
    selected: dict[_Planner, set[str]] = defaultdict(set)
    for test in tests:
        selected[_choose_planner(inquiry, test.path)].add(test.path)
    plans: list[Plan] = []
    projects = {
        (planner, files.find_folder(path, *_PROJECT_FILES) or "")
        for path in changed
        for planner in _list_suite_planners(inquiry, path, test_files)
    }
    for planner, folder in projects:
        if planner is rust.plan_commands and files.find_in(folder, "Cargo.toml"):  # any Rust file may have tests
            plans.append(RunnerCommand(folder, ["cargo", "test"]))
            continue
        candidates = [path for path in test_files if _choose_planner(inquiry, path) is planner]
        candidates = [path for path in candidates if is_test_file(path) or _has_script_tests(inquiry, path)]
        selected[planner].update([path for path in candidates if folder in ancestors(path)] or candidates)
    for planner, paths in selected.items():
        if planner is python.plan_commands:
            plans += python.plan_suites(files, sorted(paths))
        elif paths:
            cases = (case for path in sorted(paths) for case in _list_cases(inquiry, UnitId(path, MODULE_UNIT)))
            plans += planner(files, [SelectedTest(case.path, inquiry.get_unit(case)) for case in cases])
    commands = [plan for plan in plans if isinstance(plan, RunnerCommand)]
    inquiry.notes += [command.note for command in commands if command.note]
    return sorted(set(filter(str.isprintable, map(_format_command, commands))))


def build_shorter_commands(inquiry: Inquiry, tests: Sequence[UnitId], commands: list[str]) -> list[list[str]]:
    """Build ever shorter replacements for long commands. They run the tests' whole files, and then their suites."""
    length = len("".join(commands))
    # A Rust test may need a feature that the command for its file would not turn on.
    if length <= SHORT_COMMAND_CHARS or any(test.path.endswith(".rs") for test in tests):
        return []
    note_count = len(inquiry.notes)
    files = sorted({UnitId(test.path, MODULE_UNIT) for test in _list_runnable(inquiry, tests)})
    replacements = []
    for candidate in (build_commands(inquiry, files), build_suite_commands(inquiry, (), files)):
        if len(candidate) == len(commands) and len("".join(candidate)) < length:
            replacements.append(candidate)
            length = len("".join(candidate))
    del inquiry.notes[note_count:]  # the notes describe only the commands themselves
    return replacements


def _list_suite_planners(inquiry: Inquiry, path: str, test_files: Sequence[str]) -> set[_Planner]:
    """List the planners whose tests may use a file. Code in any language may render a template."""
    if inquiry.has_edges(path) and "templates/" not in path:
        return {_choose_planner(inquiry, path)}
    return {_choose_planner(inquiry, test) for test in test_files}


def _has_script_tests(inquiry: Inquiry, path: str) -> bool:
    """Check a file's content, because Mocha runs the files of a folder whatever their names."""
    return is_script(path) and any(unit.kind == "test" for unit in inquiry.view.units(path))


def _choose_planner(inquiry: Inquiry, path: str) -> _Planner:
    if not path.isprintable():
        return _refuse_unprintable
    return javascript.plan_commands if is_script(path) else _PLANNERS.get(inquiry.view.language(path), _refuse_unknown)


def _refuse_unknown(files: ProjectFiles, tests: Sequence[SelectedTest]) -> Iterator[Plan]:
    yield NoCommand(tests, "the test runner is not known")


def _refuse_unprintable(files: ProjectFiles, tests: Sequence[SelectedTest]) -> Iterator[Plan]:
    yield NoCommand(tests, "the path has a character that cannot be printed")


def _format_command(command: RunnerCommand) -> str:
    settings = (setting.partition("=") for setting in command.environment)
    line = " ".join([*(f"{name}={shlex.quote(value)}" for name, _, value in settings), shlex.join(command.words)])
    return f"(cd {shlex.quote(protect_path(command.folder))} && {line})" if command.folder else line


def _list_runnable(inquiry: Inquiry, tests: Iterable[UnitId]) -> list[UnitId]:
    """Add the subclasses that inherit each test. They replace a test of an abstract class or a mixin."""
    runnable: dict[UnitId, None] = {}
    subclasses: dict[UnitId, list[UnitId]] = {}
    for test in tests:
        for case in _list_cases(inquiry, test):
            unit = inquiry.get_unit(case)
            owner = case if unit.kind in TYPE_KINDS else UnitId(case.path, unit.parent or MODULE_UNIT)
            if owner not in subclasses:
                subclasses[owner] = _find_concrete_subclasses(inquiry, owner)
            if not subclasses[owner] or not _is_abstract(inquiry.view.language(owner.path), inquiry.get_unit(owner)):
                runnable[case] = None
            runnable |= dict.fromkeys(subclasses[owner])
    return list(runnable)


def _list_cases(inquiry: Inquiry, test: UnitId) -> list[UnitId]:
    """Replace a whole file by its test cases or classes if its runner cannot select files."""
    if test.ordinal != MODULE_UNIT or inquiry.view.language(test.path) not in _CLASS_LANGUAGES:
        return [test]
    units = list(enumerate(inquiry.view.units(test.path)))
    cases = [ordinal for ordinal, unit in units if is_test_case(test.path, unit)]
    classes = [ordinal for ordinal, unit in units if unit.kind == "class" and unit.parent == MODULE_UNIT]
    return [UnitId(test.path, ordinal) for ordinal in cases or classes] or [test]


def _find_concrete_subclasses(inquiry: Inquiry, base: UnitId) -> list[UnitId]:
    language = inquiry.view.language(base.path)
    if inquiry.get_unit(base).kind not in TYPE_KINDS or language not in ("python", *_CLASS_LANGUAGES):
        return []
    pending = [base]
    seen = {base}
    while pending:
        subclasses = {edge.source for edge in inquiry.ask(inquiry.resolver.subclasses, pending.pop())} - seen
        seen.update(subclasses)
        pending += subclasses
    return [one for one in sorted(seen - {base}) if not _is_abstract(language, inquiry.get_unit(one))]


def _is_abstract(language: str | None, unit: Unit) -> bool:
    if unit.kind not in TYPE_KINDS:
        return False
    if language == "python":
        return python.is_mixin(unit)
    return language in _CLASS_LANGUAGES and (unit.kind != "class" or "abstract" in unit.signature.split())
