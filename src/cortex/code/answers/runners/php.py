"""Commands for PHPUnit and Pest."""

import posixpath
from collections.abc import Iterator, Sequence

from cortex.code.answers.runners.project import (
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
from cortex.git import paths

_MANIFEST = "composer.json"
_CONFIGURATIONS = ("phpunit.xml", "phpunit.xml.dist", "phpunit.dist.xml")
# Pest comes first, because it is built on PHPUnit.
_PROGRAMS = {"pestphp/pest": "pest", "phpunit/phpunit": "phpunit", "symfony/phpunit-bridge": "simple-phpunit"}


def plan_commands(files: ProjectFiles, tests: Sequence[SelectedTest]) -> Iterator[Plan]:
    for suite, members in group_tests(tests, lambda path: _find_suite(files, path)).items():
        if suite is None:
            yield NoCommand(members, "the test runner is not known")
            continue
        folder, program = suite
        program = make_relative(program, folder)
        # The shell would read a first word with `=` as an assignment, and run the next word.
        words = [f"./{program}" if "=" in program else protect_path(program)]
        names = list_files(members, folder)
        if len(names) == 1 or program.endswith("pest"):
            yield RunnerCommand(folder, [*words, *limit_names(names)])
            continue
        # Before version 10, PHPUnit accepts only one path.
        if not files.find_in(folder, *_CONFIGURATIONS):
            words.append(protect_path(posixpath.commonpath(names) or "."))
        chosen = "|".join(limit_names(files.list_class_names(test)[-1] for test in members))
        yield RunnerCommand(folder, [*words, *(["--filter", chosen] if chosen else [])])


def _find_suite(files: ProjectFiles, path: str) -> tuple[str, str] | None:
    """Return the folder to run a test in, and the path of the program that runs it."""
    configured = files.find_folder(path, *_CONFIGURATIONS)
    for folder in paths.ancestors(path):
        manifest = files.read_json(paths.join(folder, _MANIFEST))
        required = get_table(manifest, "require") | get_table(manifest, "require-dev")
        if program := next((name for package, name in _PROGRAMS.items() if package in required), None):
            settings = {key: value for key, value in get_table(manifest, "config").items() if isinstance(value, str)}
            programs = settings.get("bin-dir", f"{settings.get('vendor-dir', 'vendor')}/bin")
            return folder if configured is None else configured, paths.join(folder, f"{programs}/{program}")
    if configured is None:
        return None
    # Another package brings PHPUnit in.
    return configured, paths.join(files.find_folder(path, _MANIFEST) or "", "vendor/bin/phpunit")
