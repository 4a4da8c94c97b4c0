"""The test runners that the scripts of a `package.json` start, and the options that they pass."""

import posixpath
import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import NamedTuple

from cortex.code.languages.javascript.configuration import JsonObject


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


def has_unknown_runner(scripts: JsonObject) -> bool:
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
