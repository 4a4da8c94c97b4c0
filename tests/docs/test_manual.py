"""Run the commands of the manual as a reader would.

The `sh` blocks of a page run in order in one `bash -e`, in an empty folder and HOME, without a terminal.

- `setup/<folder>-<page>.sh` is sourced first. It may use the functions of `shell_helpers.sh`, and it may define
  `before_block`, which is called with the text of each block.
- Each port in `DOCUMENTED_PORTS` is replaced by a free one, in the page and in its set-up. The default ports of
  `cortex serve` and of the MCP server are changed to match. So a page can simply say `http://127.0.0.1:8484`.
- After a line that starts a Cortex server with `&`, the shell waits until that server listens.
- A block after `<!-- not run: reason -->` is not run. Its `cortex` commands and options must still exist.
- In the README and the tutorials, each `text` block must be part of the page's output. `…` stands for any text, and
  ids, dates, ages and host names may differ.
- Short `cortex` commands run as forks (see `forked_cortex.py`). With CORTEX_TESTS=full, each starts an interpreter.

`pytest tests/docs -k guides/sessions -s` prints the output of every block.
"""

import os
import random
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import textwrap
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

import click
import pytest
from tests.docs.forked_cortex import serve_commands

from cortex.cli.command_tree import build_root
from earlier_releases import LAST_RELEASE, read_files, read_manual
from local_model import FOLDER as MODEL_FOLDER
from local_model import needs_model
from sampling import PROFILE

HERE = Path(__file__).parent
DOCS = HERE.parents[1] / "docs"
README = "../README.md"
SERVE_PORT = 8484
MCP_PORT = 9999
DOCUMENTED_PORTS = (*range(SERVE_PORT, 8490), MCP_PORT)
# Below the range from which Linux picks the ports of outgoing connections and of servers that ask for port 0.
TEST_PORTS = range(12_000, 20_000)
PAGE_TIMEOUT_SECONDS = 240
# Every process of a page inherits this variable, even one that detaches. Cortex's daemons drop CORTEX_* variables.
RUN_VARIABLE = "MANUAL_TEST_RUN"

BLOCK = re.compile(
    r"(?P<skip><!-- not run: [^\n]+ -->\s*\n)?^(?P<indent> *)```sh\n(?P<text>.*?)^(?P=indent)```$",
    re.DOTALL | re.MULTILINE,
)
SHOWN_OUTPUT = re.compile(r"^```text\n(.*?)^```$", re.DOTALL | re.MULTILINE)
VARYING_TEXT = re.compile(r"\b(?:[0-9a-f]{8}|\d{4}-\d\d-\d\d|\d+[smhd])\b|(?<=\w@)[\w.-]+")
BACKGROUND_SERVER = re.compile(r"^[^#\n]*\bcortex\b(?:.|\\\n)* (?:serve|ui|mcp start)\b(?:.|\\\n)*(?<!&)&(?= *(?:#.*)?$)", re.MULTILINE)  # fmt: skip

needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="a page's processes are found in /proc")


@dataclass(frozen=True)
class Block:
    line: int
    text: str
    is_run: bool


def list_pages(*folders: str) -> list[str]:
    return [f"{folder}/{path.name}" for folder in folders for path in sorted((DOCS / folder).glob("*.md"))]


def list_runnable_pages() -> list[str]:
    return [README, *list_pages("getting-started", "guides")]


def name_setup(page: str) -> str:
    return page.removeprefix("../").removesuffix(".md").replace("/", "-").lower()


def find_unprinted_outputs(markdown: str, output: str) -> list[str]:
    """Return the page's `text` blocks that are not part of this output."""

    def normalize(text: str) -> str:
        return " ".join(VARYING_TEXT.sub("*", text).split())

    def is_printed(block: str) -> bool:
        parts = [re.escape(normalize(part)) for part in block.split("…")]
        return re.search(".*?".join(parts), normalize(output)) is not None

    return [block for block in SHOWN_OUTPUT.findall(markdown) if not is_printed(block)]


def parse_blocks(markdown: str) -> list[Block]:
    return [
        Block(markdown.count("\n", 0, match.start("text")), textwrap.dedent(match["text"]), not match["skip"])
        for match in BLOCK.finditer(markdown)
    ]


def reserve_port(stack: ExitStack) -> int:
    """Return a free port. An abstract socket named after it keeps concurrent runs of these tests from choosing it."""
    for port in random.sample(TEST_PORTS, len(TEST_PORTS)):
        with suppress(OSError), ExitStack() as attempt, socket.socket() as probe:
            attempt.enter_context(socket.socket(socket.AF_UNIX)).bind(f"\0cortex-manual-port-{port}")
            probe.bind(("127.0.0.1", port))
            stack.push(attempt.pop_all())
            return port
    raise AssertionError("no port is free")


def find_processes(run_id: str) -> list[int]:
    """Return the ids of the live processes that inherited this run's variable."""
    marker = f"{RUN_VARIABLE}={run_id}".encode()
    pids = []
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if marker in (path / "environ").read_bytes().split(b"\0"):
                pids.append(int(path.name))
    return pids


def kill_processes(run_id: str) -> None:
    """Kill the processes of a run. Two scans in a row must be empty, since one can miss a process that is starting."""
    empty_scans = 0
    while empty_scans < 2:
        pids = find_processes(run_id)
        empty_scans = 0 if pids else empty_scans + 1
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(0.05)


def build_environment(folder: Path, run_id: str, ports: dict[int, int], closed_port: int) -> dict[str, str]:
    proxy = f"http://127.0.0.1:{closed_port}"
    return {
        RUN_VARIABLE: run_id,
        "HOME": str(folder / "home"),
        "TMPDIR": str(folder / "tmp"),
        "PATH": os.pathsep.join([str(folder / "bin"), str(Path(sys.executable).parent), os.environ["PATH"]]),
        "LANG": "C.UTF-8",
        "CORTEX_SERVE_PORT": str(ports[SERVE_PORT]),
        "CORTEX_MCP_PORT": str(ports[MCP_PORT]),
        "GIT_CONFIG_NOSYSTEM": "1",
        "GIT_CEILING_DIRECTORIES": str(folder),
        # A request to another host fails at once.
        "HF_HUB_OFFLINE": "1",
        "http_proxy": proxy,
        "https_proxy": proxy,
        "no_proxy": "127.0.0.1,localhost,::1",
    }


def build_script(setup: str, blocks: list[Block], folder: Path) -> str:
    """Join the blocks. Each writes to a log named after its line, so the last log belongs to the block that failed."""
    parts = [f"source {shlex.quote(str(HERE / 'shell_helpers.sh'))}", "before_block() { :; }", setup]
    for block in blocks:
        parts += [
            f"exec >>{shlex.quote(str(folder / f'{block.line}.log'))} 2>&1",
            f"before_block {shlex.quote(block.text)}",
            BACKGROUND_SERVER.sub(r"\g<0> wait_for_listener $!", block.text),
            "(exit $?)",  # `bash -e` alone ignores a failed `a && b` or `! a`
        ]
    return "\n".join([*parts, f"touch {shlex.quote(str(folder / 'finished'))}\n"])


def run_blocks(setup: str, blocks: list[Block], folder: Path, run_id: str) -> str | None:
    """Run the blocks and print their output. Return a description of the failure, if there is one."""
    for name in ("home", "tmp", "work"):
        (folder / name).mkdir(exist_ok=True)
    (folder / "home" / ".gitconfig").write_text(
        "[user]\nname = Ada\nemail = ada@example.org\n[init]\ndefaultBranch = main\n"
    )
    with ExitStack() as stack:
        ports = {port: reserve_port(stack) for port in DOCUMENTED_PORTS}
        documented_port = re.compile(rf"(?<![\w.-])({'|'.join(map(str, ports))})\b")
        script = documented_port.sub(lambda match: str(ports[int(match[0])]), build_script(setup, blocks, folder))
        (folder / "page.sh").write_text(script)
        closed = stack.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        stack.callback(kill_processes, run_id)
        if PROFILE == "quick":
            stack.enter_context(serve_commands(folder / "bin" / "cortex"))
        try:
            code = subprocess.run(
                ["bash", "-e", folder / "page.sh"],
                cwd=folder / "work",
                env=build_environment(folder, run_id, ports, closed.getsockname()[1]),
                stdin=subprocess.DEVNULL,
                stdout=stack.enter_context((folder / "0.log").open("ab")),
                stderr=subprocess.STDOUT,
                start_new_session=True,
                timeout=PAGE_TIMEOUT_SECONDS,
                check=False,
            ).returncode
            outcome = f"exited with {code}"
        except subprocess.TimeoutExpired:
            outcome = f"was still running after {PAGE_TIMEOUT_SECONDS} seconds"

    reports = []
    for block in [Block(0, setup, is_run=True), *blocks]:
        if (log := folder / f"{block.line}.log").exists():
            title = f"the block at line {block.line}" if block.line else "the set-up"
            reports.append((title, f"{block.text}--- output\n{log.read_text(errors='replace')}"))
            print("=== {}\n{}".format(*reports[-1]))
    title, report = reports[-1]
    return None if (folder / "finished").exists() else f"{title} {outcome}:\n{report}"


def find_cortex_commands(text: str) -> Iterator[list[str]]:
    """Yield the arguments of each `cortex` command, also after `sudo`, `docker compose exec SERVICE` and the like."""
    for line in text.replace("\\\n", " ").splitlines():
        lexer = shlex.shlex(line.replace('"$(', "$(").replace(')"', ")"), posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        words: list[str] = []
        with suppress(ValueError):  # a quotation that continues on the next line
            words.extend(lexer)
        command: list[str] = []
        for word in [*words, ";"]:
            if word.strip("();<>|&") or not word:
                command.append(word)
                continue
            if (arguments := strip_launcher(command)) is not None:
                yield arguments
            command = []


def strip_launcher(words: list[str]) -> list[str] | None:
    """Return the arguments that a shell command passes to `cortex`, or None if it does not run Cortex."""
    while words and re.match(r"\w+=", words[0]):
        words = words[1:]
    if words[:1] == ["cortex"]:
        return words[1:]
    # After another program, `cortex` may also be the name of a user, a service or an image.
    commands = build_root().list_commands(click.Context(build_root()))
    if words and words[0] in ("sudo", "ssh", "docker", "podman", "kubectl", "env"):
        for index, word in enumerate(words[:-1]):
            if Path(word).name == "cortex" and words[index + 1] in commands:
                return words[index + 1 :]
    return None


def find_unknown_word(arguments: list[str]) -> str | None:
    """Return the first command or option that the command line does not have."""
    command: click.Command = build_root()
    words = iter(arguments)
    for word in words:
        context = click.Context(command, **command.context_settings)
        if word == "--":
            break
        if re.match(r"--?[a-zA-Z]", word):
            name, equals, _ = word.partition("=")
            options = [each for each in command.get_params(context) if name in (*each.opts, *each.secondary_opts)]
            if not options:
                return name
            if not (equals or getattr(options[0], "is_flag", False)):
                next(words, None)
        elif isinstance(command, click.Group):
            if (subcommand := command.get_command(context, word)) is None:
                return word
            command = subcommand
    return None


def list_commands_to_run(markdown: str) -> list[str]:
    return [block.text for block in parse_blocks(markdown) if block.is_run]


def run_page(page: str, markdown: str, setup: str, folder: Path) -> None:
    blocks = [block for block in parse_blocks(markdown) if block.is_run]
    if any("cortex mirror" in block.text for block in blocks):
        pytest.importorskip("surrealdb")
    # A copy, because a page may remove the model.
    shutil.copytree(MODEL_FOLDER, folder / "home" / ".cache" / "cortex" / "models" / MODEL_FOLDER.name)

    failure = run_blocks(setup, blocks, folder, uuid.uuid4().hex)

    shutil.rmtree(folder / "home" / ".cache", ignore_errors=True)
    if failure:
        pytest.fail(f"docs/{page}: {failure}", pytrace=False)


@needs_linux
@needs_model
@pytest.mark.parametrize("page", list_runnable_pages())
def test_page_runs(page: str, tmp_path: Path) -> None:
    markdown = (DOCS / page).read_text()
    setup = HERE / "setup" / f"{name_setup(page)}.sh"

    run_page(page, markdown, setup.read_text() if setup.exists() else "", tmp_path)

    if not page.startswith("guides/"):
        output = "".join(log.read_text(errors="replace") for log in tmp_path.glob("*.log"))
        assert find_unprinted_outputs(markdown, output) == []


@needs_linux
@needs_model
@pytest.mark.system
def test_pages_of_the_last_release_run(tmp_path: Path) -> None:
    """Run the pages whose commands have changed since. The test above runs the others."""
    setups = read_files(LAST_RELEASE, "tests/docs/setup")
    for name, markdown in read_manual(LAST_RELEASE).items():
        page = os.path.relpath(name, "docs")
        is_runnable = page == README or page.startswith(("getting-started/", "guides/"))
        today = (DOCS / page).read_text() if (DOCS / page).exists() else ""
        if is_runnable and list_commands_to_run(markdown) != list_commands_to_run(today):
            setup = setups.get(f"tests/docs/setup/{name_setup(page)}.sh", b"").decode()
            run_page(page, markdown, setup, tmp_path / name_setup(page))


def test_output_that_was_not_printed_is_found() -> None:
    page = "```text\n1a2b3c4d  Pay on … (ann@laptop, 6d)\n```\n```text\nPay on Fridays\n```\n"

    unprinted = find_unprinted_outputs(page, "9f8e7d6c Pay on\n  Mondays (ann@ci-7, 2s)")

    assert unprinted == ["Pay on Fridays\n"]


@pytest.mark.parametrize("page", list_pages("getting-started", "guides", "concepts"))
def test_commands_that_are_not_run_exist(page: str) -> None:
    assert [
        f"line {block.line}: unknown {word} in `cortex {shlex.join(arguments)}`"
        for block in parse_blocks((DOCS / page).read_text())
        if not block.is_run or page.startswith("concepts/")
        for arguments in find_cortex_commands(block.text)
        if (word := find_unknown_word(arguments))
    ] == []


def test_every_setup_file_has_a_page() -> None:
    pages = {name_setup(page) for page in list_runnable_pages()}

    assert set() == {path.stem for path in (HERE / "setup").glob("*.sh")} - pages


@needs_linux
def test_failure_is_reported_and_leaves_no_process(tmp_path: Path) -> None:
    page = """
```sh
cortex init
setsid sleep 600 &
cortex serve &  # a comment
: >/dev/tcp/127.0.0.1/8484
```
<!-- not run: an example -->
```sh
false
```
1. A list:
   ```sh
   echo broken && false && true
   ```
```sh
echo unreached
```
"""
    run_id = uuid.uuid4().hex

    failure = run_blocks("", [block for block in parse_blocks(page) if block.is_run], tmp_path, run_id)

    assert failure == "the block at line 13 exited with 1:\necho broken && false && true\n--- output\nbroken\n"
    assert find_processes(run_id) == []


@pytest.mark.parametrize(
    ("line", "unknown"),
    [
        ("cortex --db a.db ledger verify --json | jq -r .ok  # cortex nothing", [None]),
        ('A=1 cortex serch x && B="$(cortex search --nope)"', ["serch", "--nope"]),
        ("sudo -u cortex cortex ledger verifyy", ["verifyy"]),
        ("docker compose exec cortex cortex status \\\n --nope=1", ["--nope"]),
        ("systemctl enable cortex --now", []),
    ],
)
def test_unknown_commands_and_options_are_found(line: str, unknown: list[str | None]) -> None:
    assert unknown == [find_unknown_word(arguments) for arguments in find_cortex_commands(line)]
