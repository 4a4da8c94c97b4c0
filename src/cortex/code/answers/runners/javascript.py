"""Commands for JavaScript and TypeScript tests in npm, pnpm, yarn and bun projects.

A test file's imports name its runner, if it has such imports. The nearest folder whose scripts or configuration files
name the runner is the place to start it. Dependencies are the weakest evidence, and count only if there is no other.
"""

import posixpath
import re
import shlex
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from functools import cache
from itertools import chain
from typing import NamedTuple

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
)
from cortex.code.languages.javascript.configuration import JsonObject
from cortex.git import paths

_MANIFEST = "package.json"
_IMPORTED_RUNNERS = {
    "vitest": "vitest",
    "@jest/globals": "jest",
    "node:test": "node",
    "bun:test": "bun",
    "ava": "ava",
    "mocha": "mocha",
    "tap": "tap",
    "@playwright/test": "playwright",
    "playwright/test": "playwright",
    # No command is known for these, but their tests must not be given to another runner.
    **{name: name for name in ("tape", "uvu", "qunit", "@japa/runner", "@hapi/lab")},
}
_PACKAGES = {name: name for name in ("vitest", "jest", "mocha", "ava", "jasmine", "tap", "react-scripts")}
# These programs run the tests of another runner.
_FRONT_ENDS = {"react-scripts": "jest", "craco": "jest", "tsx": "node"}
_CONFIGURATION = re.compile(
    r"(vitest|jest|ava|playwright|cypress)\.(?:config|workspace|projects)\.\w+|\.(mocha|tap)rc(?:\.\w+)?"
)
_BROWSER_RUNNERS = ("playwright", "cypress")
# The name comes before the lookbehind, so that the regex engine can use a fast literal search.
_GLOBALS = {"vitest": re.compile(r"vi(?<!\wvi)\.\w+\("), "jest": re.compile(r"jest(?<!\wjest)\.\w+\(")}
# Comments and strings are matched too, so that an import inside one is skipped.
_IMPORT = re.compile(
    r"""//[^\n]*|/\*.*?\*/|`(?:[^`\\]|\\.)*`|\bimport\s+type\b[^'"]*['"][^'"\n]*['"]|"""
    r"""\b(?:from|import|require)\s*\(?\s*['"]([^'"\n]+)['"]|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'""",
    re.DOTALL,
)
_QUOTED_RUNNER = re.compile(f"""['"](?:{"|".join(map(re.escape, _IMPORTED_RUNNERS))})['"]""")
_HEADER_CHARS = 8_000
_GLOB_CHARACTER = re.compile(r"[\[\]{}()*?!]")
_WORDS = {
    "vitest": ("vitest", "run"),
    "jest": ("jest",),
    "react-scripts": ("react-scripts", "test", "--watchAll=false"),
    "craco": ("craco", "test", "--watchAll=false"),
    "mocha": ("mocha",),
    "ava": ("ava",),
    "jasmine": ("jasmine",),
    "tap": ("tap",),
    "playwright": ("playwright", "test"),
    "cypress": ("cypress", "run"),
    "bun": ("bun", "test"),
    "node": ("node", "--test"),
    "tsx": ("tsx", "--test"),
}


class _Options(NamedTuple):
    """A runner's options. Those that are kept decide how tests load. The rest report, watch or select other tests."""

    kept_with_value: str
    kept_flags: str = ""
    dropped_with_value: str = ""


class ScriptRun(NamedTuple):
    """A start of a test runner by the script `script`. `patterns` are the files or folders that it selects.

    `is_incomplete` is true if the script sets up more than `environment` and `options` hold.
    """

    runner: str
    script: str = ""
    environment: tuple[str, ...] = ()
    options: tuple[str, ...] = ()
    patterns: tuple[str, ...] = ()
    is_incomplete: bool = False


_NODE = _Options(
    "--import --loader --experimental-loader --require -r --conditions -C --env-file --test-concurrency --test-timeout",
    "--expose-gc --enable-source-maps --no-warnings",
    "--test-reporter --test-reporter-destination --test-name-pattern",
)
_JEST = _Options(
    "--config -c --env --testEnvironment --rootDir --testTimeout --preset --transformIgnorePatterns",
    "--runInBand -i --forceExit",
    "--maxWorkers -w --reporters --coverageDirectory --testNamePattern -t",
)
_OPTIONS = {
    "vitest": _Options(
        "--config -c --root -r --dir --environment --mode --pool --workspace --testTimeout",
        "--globals --dom --no-file-parallelism",
        "--reporter --project --outputFile --exclude --testNamePattern -t",
    ),
    "jest": _JEST,
    "react-scripts": _JEST,
    "craco": _JEST,
    "mocha": _Options(
        "--config --require -r --import --loader --file --ui -u --timeout -t --node-option -n --compilers",
        "--exit --expose-gc --no-config",
        "--reporter -R --grep -g --slow -s --extension --ignore --exclude --jobs -j",
    ),
    "ava": _Options("--config --timeout -T --node-arguments", "--serial -s --no-worker-threads", "--match -m"),
    "playwright": _Options("--config -c", "", "--project --reporter --workers --grep -g"),
    "cypress": _Options("--config-file -C", "--component", "--browser -b --spec -s"),
    "jasmine": _Options("--config --require --helper"),
    "tap": _Options("--node-arg --timeout -t", "--ts", "--reporter -R --jobs -j"),
    "bun": _Options("--preload --timeout --conditions"),
    "node": _NODE,
    "tsx": _NODE._replace(kept_with_value=f"{_NODE.kept_with_value} --tsconfig"),
}
# These programs run tests only if they get this argument.
_TEST_ARGUMENTS = {
    "playwright": "test",
    "cypress": "run",
    "bun": "test",
    "react-scripts": "test",
    "craco": "test",
    "node": "--test",
    "tsx": "--test",
}
_PACKAGE_MANAGERS = ("npm", "pnpm", "yarn", "bun")
# These start the program that a later argument names.
_WRAPPERS = (*_PACKAGE_MANAGERS, "npx", "bunx", "cross-env", "env", "c8", "nyc", "dotenv", "xvfb-run", "node")
# These run the scripts of other packages, or only print.
_NEUTRAL_PROGRAMS = (*_PACKAGE_MANAGERS, "turbo", "nx", "lerna", "run-s", "run-p", "npm-run-all", "echo")
# Other runners are recognized by their name or their first argument, as in `ng test` and `node scripts/test.js`.
_OTHER_RUNNER = re.compile(r"\b(?:tests?|specs?|karma|wtr|uvu|tape|qunit|testem|lab|borp|wdio|nodeunit)\b")
_SETTING = re.compile(r"[A-Za-z_][A-Za-z0-9_]*=.*")
_DEFAULT_VALUE = re.compile(r"\$\{\w+:?[-=]([^}]*)\}")
# A printed command quotes every word, so the shell would not expand these.
_EXPANSION = re.compile(r"[$`]|(?:^|=)~")
_CALLED_SCRIPTS_MAX = 50


def list_runs(scripts: JsonObject) -> list[ScriptRun]:
    """List the starts of test runners. A script that `test` calls is listed under both names."""
    runs = (_parse_run(name, words) for name in scripts for words in _list_commands(scripts, name))
    return [run for run in runs if run is not None]


def _has_unknown_runner(scripts: JsonObject) -> bool:
    """Check whether the `test` script starts a test runner, but none that is known."""
    commands = list(_list_commands(scripts, "test"))
    if any(_parse_run("test", words) for words in commands):
        return False
    starts = (
        [word for word in words if word != "cross-env" and not _SETTING.fullmatch(word)][:2] for words in commands
    )
    return any(start[0] not in _NEUTRAL_PROGRAMS for start in starts if _OTHER_RUNNER.search(" ".join(start)))


def _list_commands(scripts: JsonObject, name: str) -> Iterator[list[str]]:
    """Yield the words of each command in a script. A call of another script is replaced by that script's commands."""
    pending = _split_commands(scripts.get(name))
    calls = 0
    while pending:
        words = pending.pop(0)
        settings = list(filter(_SETTING.fullmatch, words))
        rest = [word for word in words if word not in (*settings, "cross-env", "run", "run-script", "--", "-s")]
        is_call = len(rest) > 1 and rest[0] in _PACKAGE_MANAGERS and rest[1] in scripts and words[:2] != ["bun", "test"]
        if is_call and calls < _CALLED_SCRIPTS_MAX:
            calls += 1
            pending[:0] = [[*settings, *called, *rest[2:]] for called in _split_commands(scripts[rest[1]])]
        elif rest == ["export"]:
            pending = [[*settings, *later] for later in pending]
        elif words[0] == "cd":  # the paths in later commands are relative to another folder
            return
        else:
            yield words


def _split_commands(script: object) -> list[list[str]]:
    if not isinstance(script, str) or not script.isprintable():
        return []
    lexer = shlex.shlex(script, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    lexer.commenters = ""
    commands: list[list[str]] = [[]]
    try:
        for word in lexer:
            if word.strip(lexer.punctuation_chars):
                commands[-1].append(word)
            else:
                commands.append([])
    except ValueError:  # an unclosed quote
        return []
    return [words for words in commands if words]


def _parse_run(script: str, words: Sequence[str]) -> ScriptRun | None:
    programs = [re.sub(r"^_|\.[cm]?js$", "", posixpath.basename(word)) for word in words]
    first = next((index for index, word in enumerate(words) if not _SETTING.fullmatch(word)), 0)
    for index in range(first, len(words) if programs[first] in _WRAPPERS else first + 1):
        runner = programs[index]
        arguments = words[index + 1 :]
        required = _TEST_ARGUMENTS.get(runner)
        if runner not in _OPTIONS or (required and required not in arguments):
            continue
        if runner == "vitest" and {"bench", "typecheck"} & {*arguments[:1]}:
            return None
        settings = [_simplify_setting(word) for word in words[:index] if _SETTING.fullmatch(word)]
        if "node" in programs[:index] and (
            flags := [word for word in words[:index] if word.startswith("--experimental")]
        ):
            settings.append(f"NODE_OPTIONS={' '.join(flags)}")
        groups, patterns = _split_arguments(runner, [word for word in arguments if word != required])
        environment = tuple(one for one in settings if not one.endswith("=") and not _EXPANSION.search(one))
        options = tuple(word for group in groups if not any(map(_EXPANSION.search, group)) for word in group)
        is_incomplete = "dotenv" in programs[:index] or any(map(_EXPANSION.search, chain(settings, *groups)))
        return ScriptRun(runner, script, environment, options, patterns, is_incomplete)
    return None


def _simplify_setting(setting: str) -> str:
    """Replace variables by their defaults, and remove the earlier value from a list of options."""
    name, _, value = _DEFAULT_VALUE.sub(r"\1", setting).partition("=")
    return f"{name}={' '.join(word for word in value.split(' ') if word not in (f'${name}', f'${{{name}}}'))}"


def _split_arguments(runner: str, arguments: Sequence[str]) -> tuple[list[list[str]], tuple[str, ...]]:
    """Return the options to keep, each with its value, and the patterns that select files."""
    with_value, flags, dropped = (names.split() for names in _OPTIONS[runner])
    options = []
    patterns = []
    remaining = iter(arguments)
    for word in remaining:
        name = word.partition("=")[0]
        group = [word, next(remaining, "")] if word in (*with_value, *dropped) else [word]
        is_experiment = word.startswith("--experimental-") and "coverage" not in word
        if name in (*with_value, *flags) or is_experiment:
            options.append(group)
        elif not word.startswith("-") and word not in ("run", "watch", "dev"):
            patterns.append(word)
    return options, tuple(patterns)


class _Suite(NamedTuple):
    folder: str
    run: ScriptRun


def plan_commands(files: ProjectFiles, tests: Sequence[SelectedTest]) -> Iterator[Plan]:
    find_suite = files.cache_until_change("JavaScript suites", _SuiteFinder(files).find_suite)
    for suite, members in group_tests(tests, find_suite).items():
        if isinstance(suite, str):
            yield NoCommand(members, suite)
            continue
        folder, run = suite
        launcher = [] if run.runner in ("node", "bun") else _choose_launcher(files, folder, run.runner)
        names = list_files(members, folder)
        if run.runner in ("node", "tsx"):
            # `--test` reads its arguments as patterns, and passes `./-a.js` on as the option `-a.js`. A file also runs
            # its tests as a script.
            scripts = [name for name in names if _GLOB_CHARACTER.search(name) or name.startswith("./-")]
            for name in scripts:
                yield RunnerCommand(folder, [*launcher, run.runner, *run.options, name], run.environment)
            if not (names := [name for name in names if name not in scripts]):
                continue
        words = [*launcher, *_WORDS[run.runner], *run.options, *_select_files(run, names)]
        yield RunnerCommand(folder, words, run.environment, _describe_limits(suite, names))


def _select_files(run: ScriptRun, names: Sequence[str]) -> list[str]:
    runner = _FRONT_ENDS.get(run.runner, run.runner)
    # Only these runners are sure to find every test without arguments.
    if not limit_names(names) and runner in ("vitest", "jest", "bun", *_BROWSER_RUNNERS):
        return []
    match runner:
        case "jest":  # otherwise the arguments are regular expressions
            return ["--runTestsByPath", *names]
        case "playwright":
            # Its arguments are regular expressions for the whole path.
            escaped = (re.sub(r"[\[\]{}()*?+^$|\\]", r"\\\g<0>", name) for name in names)
            return [name.removeprefix(".") if name.startswith("./") else name for name in escaped]
        case "bun":  # otherwise the arguments are parts of names
            return [name if name.startswith("./") else f"./{name}" for name in names]
        case "cypress":
            return ["--spec", ",".join(_GLOB_CHARACTER.sub("?", name).replace(",", "?") for name in names)]
        case "ava" | "jasmine" | "tap":
            return [_GLOB_CHARACTER.sub("?", name) for name in names]
    return list(names)


def _describe_limits(suite: _Suite, names: Sequence[str]) -> str:
    folder, run = suite
    if run.is_incomplete:
        manifest = paths.join(folder, _MANIFEST)
        return f"The command leaves out variables or options that the script in {manifest} sets. Check them first."
    has_loader = any(
        option.startswith(("--import", "--loader", "--experimental", "-r", "--require")) for option in run.options
    )
    is_typescript = any(name.endswith((".ts", ".mts", ".cts")) for name in names)
    if run.runner == "node" and is_typescript and not has_loader and not run.environment:
        return "`node --test` runs TypeScript only in Node.js 22.18 and later."
    return ""


def _choose_launcher(files: ProjectFiles, start: str, program: str) -> list[str]:
    """Return the words that start an installed package's program."""
    for folder in paths.ancestors(paths.join(start, _MANIFEST)):
        manager = str(files.read_json(paths.join(folder, _MANIFEST)).get("packageManager"))
        if manager.startswith("pnpm@") or files.find_in(folder, "pnpm-lock.yaml", "pnpm-workspace.yaml"):
            return ["pnpm", "exec"]
        if manager.startswith("bun@") or files.find_in(folder, "bun.lock", "bun.lockb"):
            return ["bunx"]
        if re.match(r"yarn@(?!1\.)", manager) or files.find_in(folder, ".yarnrc.yml"):
            # Yarn 2 and later may have no `node_modules`. A workspace sees the root's programs only with `-T`.
            own = _list_dependencies(files.read_json(paths.join(start, _MANIFEST)))
            is_own = folder == start or any(re.search(rf"(^|[@/]){program}(/test)?$", name) for name in own)
            return ["yarn", "run", "-B"] if is_own else ["yarn", "run", "-T", "-B"]
        if files.find_in(folder, "package-lock.json", "yarn.lock"):
            break
    return ["npx"]


def _list_dependencies(manifest: JsonObject) -> set[str]:
    return {*get_table(manifest, "dependencies"), *get_table(manifest, "devDependencies")}


class _SuiteFinder:
    """Finds the runner of test files. The evidence in each folder is read once."""

    def __init__(self, files: ProjectFiles) -> None:
        self._files = files
        self._list_runs = cache(self._read_runs)

    def find_suite(self, path: str) -> _Suite | str:
        """Find the folder and the run for a test file, or the reason why there is none."""
        header = self._files.read_text(path)[:_HEADER_CHARS]
        specifiers = _IMPORT.findall(header) if _QUOTED_RUNNER.search(header) else []
        imported = [_IMPORTED_RUNNERS[name] for name in specifiers if name in _IMPORTED_RUNNERS]
        # A file may import only `expect` from Playwright, or `mock` from Node.js.
        runner = min(imported, key=lambda name: name in ("playwright", "node"), default=None)
        if runner is not None and runner not in _WORDS:
            return f"no command is known for {runner}"
        for folder in paths.ancestors(path):
            if runs := self._select_runs(path, folder, self._list_runs(folder), runner):
                return self._choose_run(path, folder, runs)
            if runner is None and _has_unknown_runner(get_table(self._read_manifest(folder), "scripts")):
                return f"the test runner is not known; see the test script in {paths.join(folder, _MANIFEST)}"
        for folder in paths.ancestors(path):
            installed = _list_dependencies(self._read_manifest(folder))
            declared = [ScriptRun(name) for name in _PACKAGES if name in installed]
            if runs := self._select_runs(path, folder, declared, runner):
                # Vitest also reads the Vite configuration of the folder that it starts in.
                vite = self._files.find_folder(
                    path, *(f"vite.config.{ending}" for ending in ("ts", "js", "mts", "mjs"))
                )
                return self._choose_run(
                    path, max(folder, vite or "", key=len) if runs[0].runner == "vitest" else folder, runs
                )
        if runner is None:
            return "the test runner is not known"
        return _Suite(self._files.find_folder(path, _MANIFEST) or "", ScriptRun(runner))

    def _read_manifest(self, folder: str) -> JsonObject:
        return self._files.read_json(paths.join(folder, _MANIFEST))

    def _read_runs(self, folder: str) -> list[ScriptRun]:
        """List the runs that a folder's scripts start, and a plain run for each runner that it configures."""
        manifest = self._read_manifest(folder)
        configured = [name for name in ("jest", "mocha", "ava", "tap") if isinstance(manifest.get(name), dict)]
        for path in self._files.view.files_in(folder):
            name = posixpath.basename(path)
            if match := _CONFIGURATION.fullmatch(name):
                configured.append(match[1] or match[2])
            elif name.startswith("vite.config.") and re.search(r"\btest\s*:\s*\{", self._files.read_code(path)):
                configured.append("vitest")
        if self._files.find_in(folder, "spec/support/jasmine.json", "spec/support/jasmine.mjs"):
            configured.append("jasmine")
        runs = list_runs(get_table(manifest, "scripts"))
        return [*runs, *map(ScriptRun, configured)]

    def _select_runs(self, path: str, folder: str, runs: Sequence[ScriptRun], runner: str | None) -> list[ScriptRun]:
        """Select the runs that could include a test file, given the runner that it imports."""
        if runner is not None:
            return [run for run in runs if _FRONT_ENDS.get(run.runner, run.runner) == runner]
        if in_browser := [run for run in runs if self._is_browser_test(path, folder, run.runner)]:
            return in_browser
        runs = [run for run in runs if run.runner not in _BROWSER_RUNNERS]
        if len({run.runner for run in runs}) > 1:
            code = self._files.read_text(path)
            used = [name for name, pattern in _GLOBALS.items() if pattern.search(code)]
            return [run for run in runs if run.runner in used] or runs
        return runs

    def _is_browser_test(self, path: str, folder: str, runner: str) -> bool:
        relative = make_relative(path, folder)
        if runner == "cypress":
            return ".cy." in posixpath.basename(path) or relative.startswith("cypress/")
        if runner != "playwright":
            return False
        configuration = self._files.find_in(folder, *(f"playwright.config.{ending}" for ending in ("ts", "js", "mjs")))
        places = re.findall(r"""\btestDir\s*:\s*['"]([^'"]+)""", self._files.read_code(configuration or ""))
        # Such tests import `test` from a file of fixtures. They are recognized by the fixtures that they request.
        uses_fixtures = re.search(r"async\s*\(\s*\{", self._files.read_text(path)) is not None
        return uses_fixtures and any(
            place == "." or paths.is_at_or_below(relative, place) for place in map(posixpath.normpath, places or ["."])
        )

    def _choose_run(self, path: str, folder: str, runs: Sequence[ScriptRun]) -> _Suite | str:
        relative = make_relative(path, folder)
        ranks = [_rank_run(run, relative) for run in runs]
        best = [run for run, rank in zip(runs, ranks, strict=True) if rank == max(ranks)]
        runners = sorted({_FRONT_ENDS.get(run.runner, run.runner) for run in best})
        if len(runners) > 1:
            return f"the test runner is not known; it may be {' or '.join(runners)}"
        run = min(best, key=lambda run: (run.runner not in _FRONT_ENDS, len(run.script)))
        return _Suite(folder, run._replace(script=""))


def _rank_run(run: ScriptRun, path: str) -> tuple[bool, ...]:
    """Rank a run by how likely it is to be meant for a test file. `path` is relative to the run's folder."""
    patterns = [re.sub(r"\*\*/|\{.*?\}|[@+?]?\(.*?\)", "*", posixpath.normpath(one)) for one in run.patterns]
    is_selected = any(fnmatchcase(path, one) or fnmatchcase(path, f"{one}/*") for one in patterns)
    # The script `test:e2e` is for `app.e2e-spec.ts` and for the folder `e2e`.
    labels = set(re.findall(r"[a-z0-9]+", run.script.lower())) - {"test", "tests", "spec"}
    is_labelled = bool(labels) and labels <= set(re.findall(r"[a-z0-9]+", path.lower()))
    is_general = is_selected or not patterns
    return (
        is_labelled and is_general,
        is_selected,
        is_general and run.script == "test",
        is_general and run.script in ("test:unit", "unit"),
        run.script == "test",
        not run.script and not run.options,
    )
