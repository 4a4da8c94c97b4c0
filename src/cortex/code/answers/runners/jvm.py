"""The choice between Gradle and Maven for Java and Kotlin tests."""

from collections.abc import Iterator, Sequence

from cortex.code.answers.runners import gradle, maven
from cortex.code.answers.runners.project import NoCommand, Plan, ProjectFiles, SelectedTest, group_tests


def plan_commands(files: ProjectFiles, tests: Sequence[SelectedTest]) -> Iterator[Plan]:
    for tool, members in group_tests(tests, lambda path: _choose_tool(files, path)).items():
        if tool is None:
            yield NoCommand(members, "found neither a Gradle nor a Maven build")
        else:
            yield from (gradle if tool == "gradle" else maven).plan_commands(files, members)


def _choose_tool(files: ProjectFiles, path: str) -> str | None:
    """Choose the tool of the nearest build file. If a folder has both kinds, a lone wrapper decides."""
    folder = files.find_folder(path, maven.MANIFEST, *gradle.BUILD_FILES, *gradle.SETTINGS_FILES)
    if folder is None:
        return None
    if not files.find_in(folder, maven.MANIFEST):
        return "gradle"
    has_only_gradlew = files.find_folder(path, "gradlew") is not None and files.find_folder(path, "mvnw") is None
    return "gradle" if has_only_gradlew and files.find_in(folder, *gradle.BUILD_FILES) else "maven"
