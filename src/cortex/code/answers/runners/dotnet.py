"""Commands for `dotnet test`."""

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
    make_relative,
    protect_path,
)
from cortex.git import paths


def plan_commands(files: ProjectFiles, tests: Sequence[SelectedTest]) -> Iterator[Plan]:
    for projects, members in group_tests(tests, lambda path: _find_projects(files, path)).items():
        if not projects:
            yield NoCommand(members, "found no .csproj file")
        for project in projects:
            # `global.json` chooses the SDK and the test platform, and is looked up from the current folder.
            folder = files.find_folder(project, "global.json") or ""
            platform = get_table(files.read_json(paths.join(folder, "global.json")), "test").get("runner")
            argument = protect_path(make_relative(project, folder))
            if platform == "Microsoft.Testing.Platform":  # its filters differ between test frameworks
                yield RunnerCommand(folder, ["dotnet", "test", "--project", argument])
                continue
            classes = limit_names(files.list_class_names(test)[-1] for test in members)
            chosen = "|".join(f"FullyQualifiedName~{name}" for name in classes)
            yield RunnerCommand(folder, ["dotnet", "test", argument, *(["--filter", chosen] if chosen else [])])


def _find_projects(files: ProjectFiles, path: str) -> tuple[str, ...]:
    for folder in paths.ancestors(path):
        if projects := tuple(other for other in files.view.files_in(folder) if other.endswith(".csproj")):
            return projects
    return ()
