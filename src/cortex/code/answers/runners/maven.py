"""Commands for Maven's Surefire and Failsafe plugins."""

import posixpath
import re
from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial
from typing import NamedTuple
from xml.etree.ElementTree import Element, ParseError  # nosec B405  # only types; defusedxml parses

from cortex.code.answers.runners.project import (
    Plan,
    ProjectFiles,
    RunnerCommand,
    SelectedTest,
    group_tests,
    limit_names,
    make_relative,
)
from cortex.git import paths

MANIFEST = "pom.xml"

_INTEGRATION_TEST = re.compile(r"IT[A-Z]\w*|\w*IT|\w*ITCase")
# `-pl` splits its value at commas, and reads these other characters as operators.
_PLAIN_MODULE = re.compile(r"[^-+!?,:][^,:]*")

_PomReader = Callable[[str], Element]


class _Build(NamedTuple):
    """One run of Maven: the folder of the top project, the profiles to activate, and the plugin that runs the tests."""

    root: str
    profiles: tuple[str, ...]
    uses_failsafe: bool


def plan_commands(files: ProjectFiles, tests: Sequence[SelectedTest]) -> Iterator[Plan]:
    read_pom = cache(partial(_read_pom, files))
    for build, members in group_tests(tests, partial(_find_build, files, read_pom)).items():
        modules = sorted({make_relative(files.find_folder(test.path, MANIFEST) or "", build.root) for test in members})
        words = [*(files.find_wrapper(build.root, "mvnw") or ["mvn"]), "verify" if build.uses_failsafe else "test"]
        if build.profiles:
            words.append(f"-P{','.join(build.profiles)}")
        has_modules = read_pom(build.root).find(".//{*}modules/{*}module") is not None
        if has_modules and all(map(_PLAIN_MODULE.fullmatch, modules)):
            words += ["-pl", ",".join(modules), "-am"]
        names = [files.format_jvm_class(test).rpartition(".")[2] for test in members]
        classes = ",".join(limit_names(names))
        # The modules that are built first have none of these tests, which is an error by default.
        if classes and build.uses_failsafe:
            words += [f"-Dit.test={classes}", "-Dtest=NoUnitTests", "-Dsurefire.failIfNoSpecifiedTests=false"]
            words += ["-Dfailsafe.failIfNoSpecifiedTests=false", "-Dit.failIfNoSpecifiedTests=false"] * has_modules
        elif classes:
            words += [f"-Dtest={classes}", *["-Dsurefire.failIfNoSpecifiedTests=false"] * has_modules]
        yield RunnerCommand(build.root, words)


def _find_build(files: ProjectFiles, read_pom: _PomReader, path: str) -> _Build:
    root = files.find_folder(path, MANIFEST) or ""
    chain = [root]
    profiles = set()
    for folder in paths.ancestors(root):
        for profile, section in _list_sections(read_pom(folder)):
            listed = (posixpath.normpath((one.text or "").strip()) for one in section.iterfind("{*}modules/{*}module"))
            if make_relative(root, folder) in (module.removesuffix(f"/{MANIFEST}") for module in listed):
                root = folder
                chain.append(folder)
                profiles.add(profile)
                break
    failsafe = None
    if _INTEGRATION_TEST.fullmatch(posixpath.basename(path).partition(".")[0]):
        sections = (section for folder in chain for section in _list_sections(read_pom(folder)))
        failsafe = next((profile for profile, section in sections if _has_failsafe(section)), None)
    return _Build(root, tuple(sorted(filter(None, {*profiles, failsafe}))), failsafe is not None)


def _list_sections(pom: Element) -> Iterator[tuple[str, Element]]:
    """Yield the project with an empty id, and then each of its profiles with its id."""
    yield "", pom
    for profile in pom.iterfind("{*}profiles/{*}profile"):
        yield profile.findtext("{*}id", "").strip(), profile


def _has_failsafe(section: Element) -> bool:
    plugins = section.iterfind("{*}build/{*}plugins/{*}plugin/{*}artifactId")
    return any((plugin.text or "").strip() == "maven-failsafe-plugin" for plugin in plugins)


def _read_pom(files: ProjectFiles, folder: str) -> Element:
    # Imported here, because only Maven projects need an XML parser.
    from defusedxml.ElementTree import fromstring  # type: ignore[import-untyped]

    try:
        pom: Element = fromstring(files.read_text(paths.join(folder, MANIFEST)))
    except ParseError, ValueError:
        return Element("project")
    return pom
