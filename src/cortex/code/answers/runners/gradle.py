"""Commands for Gradle. Its build files are programs, so only their usual statements are understood."""

import posixpath
import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cortex.code.answers.runners.project import (
    NoCommand,
    Plan,
    ProjectFiles,
    RunnerCommand,
    SelectedTest,
    group_tests,
    limit_names,
    make_relative,
    protect_path,
)
from cortex.git import paths

BUILD_FILES = ("build.gradle", "build.gradle.kts")
SETTINGS_FILES = ("settings.gradle", "settings.gradle.kts")

_INCLUDE = re.compile(r"""\binclude\b\s*\(?((?:\s*["'][^"'\n]*["']\s*,?)+)(?!\s*\+)""")
_MOVE = re.compile(
    r"""\bproject\(\s*["']([^"']+)["']\s*\)\.projectDir\s*=\s*(?:new\s+)?[fF]ile\("""
    r"""(?:\s*(?:settingsDir|rootDir)\s*,)?\s*["'](?:\$\{?(?:settingsDir|rootDir)\}?/)?([^"'$]+)["']\s*\)"""
)
_RENAME = re.compile(r"(?<!rootProject)\.name\s*=(?!=)")
_SOURCE_SET = re.compile(r"(?:(.*)/)?src/([^/]+)/(?:java|kotlin|groovy)/")
_ANDROID = re.compile(r"\bandroid\s*\{|com\.android\.(?:application|library)|\bandroid\.?(?i:application|library)")
_JVM_TARGET = re.compile(r"""\bjvm\s*(?:\(\s*(?:["'](\w+)["'])?|\{)""")
_DEVICE_SETS = ("androidTest", "androidInstrumentedTest")


class _Task(NamedTuple):
    name: str
    # The option that selects classes, if the task has one.
    option: str = "--tests"
    note: str = ""


def plan_commands(files: ProjectFiles, tests: Sequence[SelectedTest]) -> Iterator[Plan]:
    for (module, source_set), members in group_tests(tests, lambda path: _find_source_set(files, path)).items():
        task = _choose_task(files, module, source_set)
        if task is None:
            yield NoCommand(members, f"the Gradle task of the source set {source_set} is not known")
            continue
        root = files.find_folder(paths.join(module, "src"), *SETTINGS_FILES)
        root = module if root is None else root
        project = _find_project_path(files, root, module)
        words = files.find_wrapper(root, "gradlew") or ["gradle"]
        if project is None:
            words += ["-p", protect_path(make_relative(module, root)), task.name]
        else:
            words.append(f"{project}:{task.name}" if project or _list_projects(files, root) else task.name)
        classes = limit_names(map(files.format_jvm_class, members)) if task.option else []
        if task.option == "--tests":
            words += [word for name in classes for word in ("--tests", name)]
        elif classes:
            words.append(f"{task.option}={','.join(classes)}")
        yield RunnerCommand(root, words, note=task.note)


def _find_source_set(files: ProjectFiles, path: str) -> tuple[str, str]:
    """Return the folder of a test's module and the name of its source set. A module needs no build file."""
    built = files.find_folder(path, *BUILD_FILES, *SETTINGS_FILES) or ""
    layout = _SOURCE_SET.match(path)
    if layout and paths.is_at_or_below(layout[1] or "", built):
        return layout[1] or "", layout[2]
    return built, "test"


def _list_projects(files: ProjectFiles, root: str) -> dict[str, str]:
    """Map the folders of the included projects, relative to the root, to their project paths."""
    settings = files.read_code(files.find_in(root, *SETTINGS_FILES) or "")
    names = [name for listed in _INCLUDE.findall(settings) for name in re.findall(r"""["']([^"']*)["']""", listed)]
    folders = {name.lstrip(":"): name.lstrip(":").replace(":", "/") for name in names if "$" not in name}
    folders |= {name.lstrip(":"): posixpath.normpath(folder) for name, folder in _MOVE.findall(settings)}
    return {folder: f":{name}" for name, folder in folders.items()}


def _find_project_path(files: ProjectFiles, root: str, module: str) -> str | None:
    """Return a module's path, such as `:app:core`, or None if the settings compute it. The root's path is ""."""
    if module == root:
        return ""
    if _RENAME.search(files.read_code(files.find_in(root, *SETTINGS_FILES) or "")):
        return None
    return _list_projects(files, root).get(make_relative(module, root))


def _choose_task(files: ProjectFiles, module: str, source_set: str) -> _Task | None:
    scripts = [path for path in files.view.files_in(module) if path.endswith((".gradle", ".gradle.kts"))]
    build = "\n".join(
        line for path in scripts for line in files.read_code(path).split("\n") if "apply false" not in line
    )
    has_manifest = files.find_in(module, "src/main/AndroidManifest.xml") is not None
    if source_set in (*_DEVICE_SETS, "androidUnitTest") or (
        source_set.startswith("test") and (has_manifest or _ANDROID.search(build))
    ):
        return _choose_android_task(source_set, build)
    if source_set == "test":
        return _Task("test")
    if files.view.has_folder(paths.join(module, "src/commonMain")) or source_set in ("commonTest", "jvmTest"):
        return _choose_multiplatform_task(source_set, build)
    # A test suite's task is named after its source set.
    inherited = [files.find_in(folder, *BUILD_FILES) or "" for folder in paths.ancestors(module)]
    declared = re.compile(
        rf"""(?:\btask\s+|\b(?:task|register|create)\b[^\n(]*\(\s*["']){re.escape(source_set)}\b[^\n]*Test"""
        rf"""|(?:register|create)<\w*Test\w*>\(\s*"{re.escape(source_set)}"|"""
        rf"""\b{re.escape(source_set)}\b[^\n]*(?:JvmTestSuite|\(Test::class\)|<Test>)"""
    )
    is_declared = any(map(declared.search, [build, *map(files.read_code, inherited)]))
    return _Task(source_set) if is_declared and source_set.isidentifier() else None


def _choose_android_task(source_set: str, build: str) -> _Task:
    if source_set in _DEVICE_SETS:
        note = "Android's instrumented tests need a connected device or an emulator."
        return _Task("connectedAndroidTest", "-Pandroid.testInstrumentationRunnerArguments.class", note)
    if "productFlavors" in build or source_set not in ("test", "testDebug", "androidUnitTest"):
        return _Task("test", "", "Android's `test` task runs every variant, and cannot select classes.")
    note = "The Android command assumes the variant `debug`. With product flavors, use `test<Flavor>DebugUnitTest`."
    return _Task("testDebugUnitTest", note=note)


def _choose_multiplatform_task(source_set: str, build: str) -> _Task:
    target = _JVM_TARGET.search(build)
    jvm_task = f"{target[1] or 'jvm'}Test" if target else None
    if source_set in ("jvmTest", jvm_task):
        return _Task(jvm_task or source_set)
    if source_set == "commonTest" and jvm_task:
        return _Task(jvm_task, note="The command runs Kotlin's common tests on the JVM only. `allTests` runs the rest.")
    return _Task("allTests", "", "Kotlin's `allTests` task runs every target, and cannot select classes.")
