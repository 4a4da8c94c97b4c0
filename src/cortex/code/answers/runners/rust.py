"""Commands for `cargo test`."""

import posixpath
import re
from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from typing import NamedTuple

from cortex.code.answers.runners.project import (
    NAMED_TESTS_MAX,
    NoCommand,
    Plan,
    ProjectFiles,
    RunnerCommand,
    SelectedTest,
    get_table,
    group_tests,
    limit_names,
    make_relative,
)
from cortex.code.languages.javascript.configuration import JsonObject, as_object, list_strings
from cortex.git import paths

_MANIFEST = "Cargo.toml"
_TARGET_FOLDERS = {"test": "tests", "bin": "src/bin", "example": "examples", "bench": "benches"}
_DISCOVERY_SWITCHES = {"test": "autotests", "bin": "autobins", "example": "autoexamples", "bench": "autobenches"}
_MODULE = re.compile(r"((?:#\[[^\]]*\]\s*)*)(?:pub(?:\([^)]*\))?\s+)?\bmod\s+(?:r#)?(\w+)\s*([;{])")
_CONDITION = re.compile(r"\bcfg\((.*?)\)\s*(?:\]|$)", re.DOTALL)
_NEGATION = re.compile(r"\bnot\((?:[^()]|\([^()]*\))*\)")


class _Target(NamedTuple):
    """A crate of a package. `settings` is its table in the manifest."""

    kind: str
    name: str
    root: str
    settings: JsonObject


def plan_commands(files: ProjectFiles, tests: Sequence[SelectedTest]) -> Iterator[Plan]:
    for folder, members in group_tests(tests, lambda path: files.find_folder(path, _MANIFEST)).items():
        manifest = {} if folder is None else files.read_toml(paths.join(folder, _MANIFEST))
        name = get_table(manifest, "package").get("name")
        if folder is None or not isinstance(name, str) or not re.fullmatch(r"\w[\w-]*", name):
            yield NoCommand(members, "found no Cargo package")
            continue
        workspace = _find_workspace(files, folder)
        words = ["cargo", "test", *([] if workspace is None else ["-p", name])]
        words += _select_tests(files, _list_targets(files, folder, name), members, _list_features(manifest))
        is_ignored = any(
            re.match(r"(#\[)?ignore\b", attribute) for test in members for attribute in test.unit.decorators
        )
        note = "Cargo skips the tests marked `#[ignore]` unless you pass `--include-ignored` after `--`." * is_ignored
        yield RunnerCommand(folder if workspace is None else workspace, words, note=note)


def _find_workspace(files: ProjectFiles, package: str) -> str | None:
    """Find the root of the workspace that has this package as a member."""
    for folder in paths.ancestors(paths.join(package, _MANIFEST)):
        if "workspace" not in (manifest := files.read_toml(paths.join(folder, _MANIFEST))):
            continue
        table = get_table(manifest, "workspace")
        parts = make_relative(package, folder).split("/")
        patterns = [posixpath.normpath(member).split("/") for member in list_strings(table.get("members"))]
        is_listed = any(len(one) == len(parts) and all(map(fnmatchcase, parts, one, strict=False)) for one in patterns)
        excluded = map(posixpath.normpath, list_strings(table.get("exclude")))
        is_excluded = any(paths.is_at_or_below("/".join(parts), other) for other in excluded)
        return folder if (folder == package and patterns) or (is_listed and not is_excluded) else None
    return None


def _list_features(manifest: JsonObject) -> set[str]:
    """List the features that can be turned on: those that the package defines, unless they are on by default."""
    features = get_table(manifest, "features")
    optional = {name for name, one in get_table(manifest, "dependencies").items() if as_object(one).get("optional")}
    available = {*features, *optional}
    pending = ["default"]
    while pending:
        if (name := pending.pop()) in available:
            available.remove(name)
            pending += list_strings(features.get(name))
    return available


def _list_targets(files: ProjectFiles, folder: str, package: str) -> list[_Target]:
    manifest = files.read_toml(paths.join(folder, _MANIFEST))
    library = get_table(manifest, "lib")
    roots = {("lib", ""): str(library.get("path", "src/lib.rs")), ("bin", package): "src/main.rs"}
    settings = {("lib", ""): library}
    for kind, place in _TARGET_FOLDERS.items():
        top = paths.join(folder, place)
        discovered = [path.removesuffix(".rs") for path in files.view.files_in(top) if path.endswith(".rs")]
        roots |= {(kind, posixpath.basename(stem)): make_relative(f"{stem}.rs", folder) for stem in discovered}
        for path in files.view.files_named("main.rs"):
            if paths.parent(paths.parent(path)) == top:
                roots[kind, posixpath.basename(paths.parent(path))] = make_relative(path, folder)
        tables = manifest.get(kind)
        for table in map(as_object, tables if isinstance(tables, list) else ()):
            key = kind, str(table.get("name"))
            if isinstance(table.get("path"), str):
                root = posixpath.normpath(table["path"])
                roots = {other: path for other, path in roots.items() if path != root} | {key: root}
            settings[key] = table
    return [
        _Target(*key, path, settings.get(key, {}))
        for key, root in roots.items()
        if files.view.has_file(path := posixpath.normpath(paths.join(folder, root)))
        and (key in settings or get_table(manifest, "package").get(_DISCOVERY_SWITCHES[key[0]]) is not False)
    ]


def _select_tests(
    files: ProjectFiles, targets: Sequence[_Target], tests: Sequence[SelectedTest], available: set[str]
) -> list[str]:
    chosen: dict[str, _Target] = {}
    features: set[str] = set()
    is_placed = True
    for path in sorted({test.path for test in tests}):
        places = ((target, _trace_module(files, target.root, path)) for target in targets)
        target, attributes = next((place for place in places if place[1] is not None), (None, None))
        if target is None:  # a macro or `include!` brings the file in, so every target has to run
            is_placed = False
            continue
        chosen[target.root] = target
        features.update(list_strings(target.settings.get("required-features")))
        features.update(_list_required_features(attributes or ()) & available)
    for test in tests:
        features.update(_list_required_features(_list_attributes(files, test)) & available)
    options = [word for target in sorted(chosen.values()) for word in _format_target(target)] if is_placed else []
    if features:
        options += ["--features", ",".join(sorted(features))]
    # A target with its own harness may not accept names.
    has_names = all(test.unit.name for test in tests) and all(
        target.settings.get("harness") is not False for target in chosen.values()
    )
    names = limit_names((test.unit.name for test in tests), NAMED_TESTS_MAX) if has_names else []
    return [*options, "--", *names] if names else options


def _format_target(target: _Target) -> list[str]:
    if target.kind == "lib":
        return ["--lib"]
    return [f"--{target.kind}={target.name}"] if target.name.startswith("-") else [f"--{target.kind}", target.name]


def _trace_module(files: ProjectFiles, root: str, wanted: str) -> list[str] | None:
    """List the attributes of the modules from a crate's root down to a file. Return None if it is not in the crate."""
    pending: list[tuple[str, list[str]]] = [(root, [])]
    seen = {root}
    while pending:
        path, attributes = pending.pop()
        if path == wanted:
            return attributes + re.findall(r"#!\[[^\]]*\]", files.read_code(path))
        code = files.read_code(path)
        stem = path.removesuffix(".rs")
        folder = paths.parent(path) if path == root or stem.endswith("/mod") else stem
        for own, name, ending in _MODULE.findall(code) if "mod " in code else ():
            moved = re.search(r'\bpath\s*=\s*"([^"]*)"', own)
            child = files.find_in(folder, f"{name}.rs", f"{name}/mod.rs")
            if moved:
                child = posixpath.normpath(paths.join(paths.parent(path), moved[1]))
            if ending != ";" or child is None or child in seen:
                continue
            if child == wanted or wanted.startswith(f"{child.removesuffix('.rs').removesuffix('/mod')}/"):
                seen.add(child)
                pending.append((child, [*attributes, own, *re.findall(r"#!\[[^\]]*\]", code)]))
    return None


def _list_attributes(files: ProjectFiles, test: SelectedTest) -> list[str]:
    """List the attributes of a test and of the inline modules around it."""
    modules = test.unit.qualified_name.split(".")[:-1]
    declarations = _MODULE.findall(files.read_code(test.path)) if modules else []
    return [*test.unit.decorators, *(own for own, name, ending in declarations if ending == "{" and name in modules)]


def _list_required_features(attributes: Iterable[str]) -> set[str]:
    features = set()
    for attribute in attributes:
        for condition in _CONDITION.findall(attribute):
            names = re.findall(r'\bfeature\s*=\s*"(\w[^"]*)"', _NEGATION.sub("", condition))
            # One alternative is enough, and two may exclude each other.
            features.update(names[:1] if condition.startswith("any(") else names)
    return features
