"""Commands for RSpec, Rails, Minitest and Test::Unit."""

import re
from collections.abc import Iterator, Sequence

from cortex.code.answers.runners.project import (
    Plan,
    ProjectFiles,
    RunnerCommand,
    SelectedTest,
    group_tests,
    limit_names,
    list_files,
)
from cortex.git import paths

_MINITEST = re.compile(r"""^\s*require\s*\(?["']minitest/""", re.MULTILINE)
# `ruby` runs only its first argument. Minitest and Test::Unit run the loaded tests at exit.
_LOAD_ARGUMENTS = "require File.expand_path(ARGV.shift) until ARGV.empty?"


def plan_commands(files: ProjectFiles, tests: Sequence[SelectedTest]) -> Iterator[Plan]:
    for (folder, is_rspec), members in group_tests(tests, lambda path: _find_suite(files, path)).items():
        bundler = ["bundle", "exec"] if files.find_folder(paths.join(folder, "Gemfile"), "Gemfile") is not None else []
        names = list_files(members, folder)
        if is_rspec:
            yield RunnerCommand(folder, [*bundler, "rspec", *limit_names(names)])
        elif files.find_in(folder, "bin/rails"):
            yield RunnerCommand(folder, ["bin/rails", "test", *limit_names(names)])
        else:
            folders = ["-Ilib", "-Itest", *["-Ispec"] * any(name.startswith("spec/") for name in names)]
            loader = ["-e", _LOAD_ARGUMENTS] if len(names) > 1 else []
            yield RunnerCommand(folder, [*bundler, "ruby", *folders, *loader, *names])


def _find_suite(files: ProjectFiles, path: str) -> tuple[str, bool]:
    """Return the folder of a test's gem or application, and whether RSpec runs the test."""
    markers = (".gemspec", "/Gemfile", "/.rspec")
    projects = (
        folder
        for folder in paths.ancestors(path)
        if any(f"/{other}".endswith(markers) for other in files.view.files_in(folder))
    )
    folder = next(projects, "")
    sources = (path, paths.join(folder, "spec/spec_helper.rb"))
    is_minitest = not files.find_in(folder, ".rspec") and any(_MINITEST.search(files.read_text(one)) for one in sources)
    return folder, path.endswith("_spec.rb") and not is_minitest
