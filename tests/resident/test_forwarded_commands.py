"""A forwarded command prints and exits as it does in a process of its own, and the others are never forwarded."""

import fcntl
import json
import multiprocessing
import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from tests.hooks.teams import TEAM_FACT, Team
from tests.resident.conftest import FACT
from tests.resident.machines import Machine, Outcome, has_open, wait_until

import local_model
from cortex.base import ids
from cortex.cli.command_tree import list_command_specs
from cortex.cli.resident.forwarded import ForwardedInvocation
from cortex.cli.thin_client import FORWARDED, is_forwardable
from cortex.cli.usage import parse_usage
from cortex.dispatch.catalog import OPERATIONS
from cortex.ops.file_fields import file_fields
from cortex.settings import load
from cortex.settings.connections import Connection, update_connections
from sampling import PROFILE

pytestmark = pytest.mark.xdist_group("forwarded")

# Whether the local run of a comparison starts an interpreter. The forwarded run always does.
IS_FRESH = PROFILE == "full"
SOURCE = "class Card:\n    pass\n\n\ndef charge():\n    return Card()\n\n\ndef pay():\n    charge()\n"
EXAMPLES = [
    "activity",
    "entities",
    "graph Berlin",
    "history {id}",
    "hook-facts --prompt invoices",
    "list",
    "path Berlin Ana",
    "projects",
    "recall",
    "recall 'when are bills mailed'",
    "search 'when are bills mailed'",
    "show {id}",
    "status",
    f"store '{FACT}'",
    "votes {id}",
    "document list",
    "episode list",
    "pattern list",
    "lock list",
    "session list",
    "session show fix",
    "session status fix",
    "workspace list",
    "workspace show",
    "code callees pay",
    "code callers charge",
    "code cycles",
    "code dependencies .",
    "code facts",
    "code graph pay",
    "code hierarchy Card",
    "code impact charge",
    "code map",
    "code outline pay.py",
    "code paths pay charge",
    "code references Card",
    "code search charge",
    "code show charge",
    "code similar charge",
    "code status",
    "code tests charge",
    "code unused",
]
# Each of these reports the time of the one before. test_forwarded_verify.py compares them.
CHECKS = ["ledger verify", "vote-ledger verify"]
MISTAKES = [
    "show ffffffff",
    "show fffff",
    "list --ids --tag a,b",
    "search when are bills mailed --limit 1 --type errox",
    "show ffffffff --json",
    "list --limt 3",
    "list --limit 1 --limit 2",
    "search",
    "search nothing-like-this --mode text",
    "store ''",
    "code callers missing",
    "--json --project '' list",
]


def make_repository(folder: Path, files: dict[str, str]) -> Path:
    folder.mkdir(exist_ok=True)
    for name, text in files.items():
        (folder / name).write_text(text)
    for words in ("init -q --template=", "add -A", "commit -q --allow-empty -m First"):
        subprocess.run(
            ["git", "-c", "user.name=A", "-c", "user.email=a@example.org", *words.split()], cwd=folder, check=True
        )
    return folder


@pytest.fixture(scope="module")
def resident_machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    """A memory, an indexed repository, and a resident process with the model if that is installed."""
    with closing(Machine(tmp_path_factory.mktemp("served"), model=True)) as machine:
        make_repository(machine.work, {"pay.py": SOURCE})
        with machine.open() as memory:
            machine.fact_id = memory.store(FACT).id
            memory.store(
                "Ana works in Berlin, on the café's 支付 service, whose description is longer than a narrow line"
            )
        for words in ("session start fix", "code index", "code embed", "embed", "search bills"):
            machine.run_alone(*words.split())
        machine.start_resident()
        yield machine


def hide_timings(outcome: Outcome) -> Outcome:
    """Durations, ages and the sizes of files that the worker has open, differ between any two runs."""
    varying = rb'("\w*(?:_ms|ms|seconds|_bytes|_mb)": ?)[\d.]+|[\d.]+ (?:m?s|MB)\b|\b\d+[sm]\b'
    return replace(outcome, out=re.sub(varying, rb"\1", outcome.out))


def assert_same(forwarded: Outcome, alone: Outcome) -> None:
    assert forwarded.was_forwarded is True
    assert alone.was_forwarded is False
    assert hide_timings(alone) == hide_timings(forwarded)


def test_only_commands_that_read_and_store_are_forwarded() -> None:
    listed = {f"{group} {word}".strip() for group, words in FORWARDED.items() for word in words.split()}
    operations = {" ".join(parse_usage(line.usage).words): each for each in OPERATIONS for line in each.cli}

    assert listed == {" ".join(line.words) for line in list_command_specs() if is_forwardable(list(line.words))}
    assert [name for name in listed if operations[name].effect != "read"] == ["store"]
    assert [name for name in listed if operations[name].destructive] == []
    with_files = [f"{name} --{field.name}" for name in listed for field in file_fields(operations[name].request)]
    assert [line for line in with_files if is_forwardable(line.split())] == []
    assert [name for name in listed if not any(f"{line} ".startswith(f"{name} ") for line in EXAMPLES + CHECKS)] == []


@pytest.mark.parametrize("line", EXAMPLES)
def test_forwarded_json_and_narrow_terminal_text_match_local(resident_machine: Machine, line: str) -> None:
    words = shlex.split(line.format(id=resident_machine.fact_id))

    forwarded = resident_machine.run(*words, "--json")
    assert_same(forwarded, resident_machine.run_alone(*words, "--json", fresh=IS_FRESH))
    assert forwarded.code == 0
    assert_same(
        resident_machine.run_at_terminal(*words, columns=42),
        resident_machine.run_at_terminal(*words, columns=42, env={"CORTEX_RESIDENT": "off"}, fresh=IS_FRESH),
    )


def test_piped_text_is_forwarded(resident_machine: Machine) -> None:
    outcome = resident_machine.run("store", "--ids", data=f"{FACT}\n".encode())

    assert outcome.was_forwarded
    assert resident_machine.fact_id == outcome.out.decode().strip()


@pytest.mark.parametrize("line", MISTAKES)
def test_errors_and_warnings_are_the_same(resident_machine: Machine, line: str) -> None:
    forwarded = resident_machine.run(*shlex.split(line))

    assert_same(forwarded, resident_machine.run_alone(*shlex.split(line), fresh=IS_FRESH))
    assert forwarded.code or forwarded.err


@pytest.mark.parametrize(
    ("env", "is_bold"),
    [
        ({}, True),
        ({"NO_COLOR": "1"}, False),
        ({"COLUMNS": "20"}, True),
        ({"PYTHONIOENCODING": "ascii"}, True),
        ({"CORTEX_PROJEKT": "x"}, True),
    ],
    ids=str,
)
def test_the_clients_environment_decides_colour_width_and_encoding(
    resident_machine: Machine, env: dict[str, str], is_bold: bool
) -> None:
    forwarded, alone = (
        resident_machine.run_at_terminal(
            "search", "Berlin", columns=70, env={**env, "CORTEX_RESIDENT": on}, fresh=fresh
        )
        for on, fresh in (("on", True), ("off", IS_FRESH))
    )

    assert_same(forwarded, alone)
    assert is_bold == (b"\x1b[1m" in forwarded.out)


def test_clients_folder_and_database_are_used(resident_machine: Machine, tmp_path: Path) -> None:
    with resident_machine.open(tmp_path / "other.db") as memory:
        memory.store("The other database has this")
    (resident_machine.work / "below").mkdir(exist_ok=True)

    for words, cwd in (
        (["--db", "other.db", "list"], tmp_path),
        (["code", "outline", "../pay.py"], resident_machine.work / "below"),
    ):
        forwarded = resident_machine.run(*words, cwd=cwd)
        assert_same(forwarded, resident_machine.run_alone(*words, cwd=cwd, fresh=True))
        assert re.search(b"other database|charge", forwarded.out)


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs a device that is always full")
def test_an_output_that_cannot_be_written_fails_the_same(resident_machine: Machine) -> None:
    reading, closed_pipe = os.pipe()
    os.close(reading)
    with Path("/dev/full").open("wb") as full, os.fdopen(closed_pipe, "wb") as pipe:
        for stdout, code in ((full, 3), (pipe, 141)):
            forwarded = resident_machine.run("list", stdout=stdout)
            alone = resident_machine.run_alone("list", stdout=stdout, fresh=True)
            assert forwarded.code == code
            assert forwarded == alone
            assert "cortex.app" not in forwarded.modules


def test_the_thin_client_imports_few_of_our_modules_and_nothing_slow(resident_machine: Machine) -> None:
    ours = {
        "cortex",
        "cortex.__main__",
        "cortex.cli",
        "cortex.cli.command_aliases",
        "cortex.cli.thin_client",
        "cortex.base",
        "cortex.base.channel",
        "cortex.base.module_path",
    }

    for outcome in (
        resident_machine.run("list"),
        resident_machine.run("code", "callers", "charge"),
        resident_machine.hook_in_time("SessionStart"),
    ):
        assert outcome.out
        assert outcome.modules <= ours | {"gc", "io", "zlib", "_socket"}


def test_a_store_takes_standard_input_and_the_clients_name(machine: Machine) -> None:
    machine.start_resident()
    text = "Grüße " * 5_000 + "end"

    stored = machine.run("store", "-", "--json", data=text.encode(), env={"LOGNAME": "ana"})

    assert stored.was_forwarded is True
    assert stored.read_json()["actor"] == "ana"
    assert text in machine.list_contents()


def test_standard_input_is_not_lost_when_the_command_is_handed_back(machine: Machine) -> None:
    machine.start_resident()

    stored = machine.run("--db", "new.db", "store", "-", "--json", data=b"From a pipe\n")

    assert stored.was_forwarded is False
    assert stored.read_json()["content"] == "From a pipe"


def test_destructive_command_still_prompts_on_a_terminal(resident_machine: Machine) -> None:
    outcome = resident_machine.run_at_terminal("forget", resident_machine.fact_id, typed=b"n\n")

    assert outcome.was_forwarded is False
    assert b"[y/N]" in outcome.out
    assert FACT in resident_machine.list_contents()


def test_a_read_that_needs_consent_asks_in_its_own_process(machine: Machine) -> None:
    env = {"CORTEX_PROJECT": None}
    owner = make_repository(machine.folder / "owner", {})
    project = machine.run_alone("store", "A fact of the owner", "--json", cwd=owner, env=env).read_json()["project"]
    clone = make_repository(machine.folder / "clone", {".cortex.toml": f'project = "{project}"\n'})
    machine.start_resident()

    outcome = machine.run_at_terminal("list", typed=b"y\n", cwd=clone, env=env)

    assert outcome.was_forwarded is False
    assert outcome.out.count(b"[y/N]") == 1
    assert b"A fact of the owner" in outcome.out


def test_a_value_from_a_file_is_read_by_the_client(machine: Machine) -> None:
    machine.start_resident()
    (machine.work / "meta.json").write_text('{"from": "a file"}')

    stored = machine.run("store", "With meta", "--meta", "@meta.json", "--json")

    assert stored.was_forwarded is False
    assert stored.read_json()["meta"] == {"from": "a file"}


def test_progress_is_drawn_on_the_clients_terminal(resident_machine: Machine, tmp_path: Path) -> None:
    folder = make_repository(tmp_path / "many", {f"m{number}.py": f"def f{number}(): pass\n" for number in range(30)})

    outcome = resident_machine.run_at_terminal("code", "callers", "f1", cwd=folder)

    assert outcome.code == 0
    assert "cortex.app" not in outcome.modules
    assert re.search(rb"30/30.*No callers", re.sub(rb"\x1b\[[\d;?]*\w", b"", outcome.out), re.DOTALL)


def test_twenty_clients_at_once_each_get_their_own_project(machine: Machine) -> None:
    machine.start_resident()
    folders = [make_repository(machine.folder / f"repo{number}", {}) for number in range(20)]

    def store_and_list(folder: Path) -> tuple[bool, list[tuple[str, str]]]:
        options = {"cwd": folder, "env": {"CORTEX_PROJECT": None, "CORTEX_AGENT": folder.name}}
        stored = machine.run("store", f"A fact of {folder.name}", **options)
        listed = machine.run("list", "--json", **options)
        facts = [
            (fact["content"], fact["actor"], fact["project"].partition("-")[0]) for fact in listed.read_json()["facts"]
        ]
        return stored.was_forwarded and listed.was_forwarded, facts

    with ThreadPoolExecutor(20) as threads:
        answers = list(threads.map(store_and_list, folders))

    assert [(True, [(f"A fact of {each.name}", each.name, each.name)]) for each in folders] == answers


def test_hooks_answer_the_same(resident_machine: Machine) -> None:
    for event, fields in (
        ("SessionStart", {"source": "startup"}),
        ("UserPromptSubmit", {"prompt": "are invoices sent each month?"}),
    ):
        forwarded, alone = (
            resident_machine.hook_in_time(event, env={"CORTEX_RESIDENT": on}, **fields) for on in ("on", "off")
        )
        assert_same(forwarded, alone)
        assert FACT.encode() in forwarded.out


def test_forwarded_hook_tells_of_a_retraction(machine: Machine) -> None:
    fact = machine.run("store", FACT, "--json").read_json()
    machine.start_resident()
    wait_until(lambda: FACT.encode() in machine.hook("SessionStart", source="startup").out)
    machine.run("retract", fact["id"])

    outcome = machine.hook("UserPromptSubmit", prompt="ok")

    assert outcome.was_forwarded
    assert b"was retracted" in outcome.out


def test_connected_projects_hook_runs_once_in_its_own_process(machine: Machine, tmp_path: Path) -> None:
    machine.run_alone("store", FACT)
    machine.start_resident()
    with closing(Team(tmp_path / "server")) as team:
        connection = Connection(url=team.url, key=team.key.secret, projects=("here",))
        update_connections(load(environ=machine.environ, cwd=machine.work), lambda _: [connection])
        options = ("UserPromptSubmit", "--project=here")
        prompt = "which service numbers the invoices?"

        assert TEAM_FACT.encode() in wait_until(lambda: machine.hook(*options, prompt=prompt).out)
        repeated = machine.hook(*options, prompt=prompt)

    assert not repeated.was_forwarded
    assert TEAM_FACT.encode() not in repeated.out
    assert machine.hook_in_time("SessionStart").was_forwarded


def test_connected_clone_names_each_target_once(machine: Machine, tmp_path: Path) -> None:
    machine.run_alone("store", FACT)
    machine.start_resident()
    with closing(Team(tmp_path / "server")) as team:
        connection = Connection(url=team.url, key=team.key.secret, projects=("here",))
        update_connections(load(environ=machine.environ, cwd=machine.work), lambda _: [connection])

        verified = machine.run("ledger", "verify", "--project=here")
        health = machine.run("health", "--project=here")

    assert verified.err.count(b"target: ") == 1
    assert team.url.encode() in verified.err
    assert health.err == b"target: this machine\n"


def test_hook_uses_the_resident_process_of_its_home(resident_machine: Machine, tmp_path: Path) -> None:
    outcome = resident_machine.hook_in_time(
        "SessionStart", f"--home={resident_machine.home}", env={"CORTEX_HOME": str(tmp_path)}
    )

    assert outcome.was_forwarded is True
    assert FACT.encode() in outcome.out


def test_hook_finds_the_resident_process_through_cortex_data(resident_machine: Machine, tmp_path: Path) -> None:
    here = resident_machine.hook_in_time(
        "SessionStart", env={"CORTEX_HOME": "", "CORTEX_DATA": str(resident_machine.home)}
    )
    elsewhere = resident_machine.hook_in_time(
        "SessionStart", env={"CORTEX_HOME": str(resident_machine.home), "CORTEX_DATA": str(tmp_path)}
    )

    for outcome in (here, elsewhere):
        assert outcome.was_forwarded
        assert FACT.encode() in outcome.out


# A client that is slow to give up on its input, as on a loaded machine, finds the connection already closed.
SLOW_TO_GIVE_UP = """
import select, stat
wait = thin_client._PendingInput.wait

def wait_until_closed(self, seconds):
    data = wait(self, seconds)
    poller = select.poll()
    for name in os.listdir("/dev/fd"):
        if os.path.exists(f"/dev/fd/{name}") and stat.S_ISSOCK(os.fstat(int(name)).st_mode):
            poller.register(int(name), 0)  # only a hang-up is reported
    poller.poll(60_000)
    return data

thin_client._PendingInput.wait = wait_until_closed
"""


@pytest.mark.parametrize("before", ["", SLOW_TO_GIVE_UP], ids=["usual", "slow client"])
def test_a_hook_whose_input_never_ends_times_out_once(machine: Machine, before: str) -> None:
    machine.start_resident()

    with machine.start("hook", "claude-code", "SessionStart", env={"BEFORE": before}) as process:
        assert process.wait(100) == 0

    lines = (machine.home / "hooks" / "trouble.log").read_text().splitlines()
    assert [line.partition(" ")[2] for line in lines] == ["claude-code SessionStart: timed out after 2 s"]


def test_a_forwarded_hook_saves_with_the_clients_environment(machine: Machine) -> None:
    machine.start_resident()

    outcome = machine.hook_in_time(
        "UserPromptSubmit", prompt="Remember that we always deploy on Tuesdays.", env={"CORTEX_PROJECT": "own"}
    )

    assert outcome.was_forwarded
    wait_until(lambda: b"Tuesdays" in machine.run_alone("list", "--project", "own").out)


@local_model.needs_model
def test_prompt_hook_finds_a_just_stored_fact_semantically(tmp_path: Path) -> None:
    with closing(Machine(tmp_path, model=True)) as machine:
        machine.run_alone("init")
        machine.start_resident()
        machine.run("store", FACT)
        prompt = "what day are bills mailed out to customers?"

        forwarded = machine.hook_in_time("UserPromptSubmit", prompt=prompt).out
        alone = machine.hook("UserPromptSubmit", prompt=prompt, session_id="two", env={"CORTEX_RESIDENT": "off"})

    assert FACT in json.loads(forwarded)["hookSpecificOutput"]["additionalContext"]
    assert alone.out == b""


def test_a_forwarded_hook_records_the_parent_of_its_client(machine: Machine) -> None:
    machine.start_resident()

    assert machine.hook_in_time("SessionStart").was_forwarded

    records = b"".join(path.read_bytes() for path in machine.home.glob("*activity*/**/*") if path.is_file())
    assert f'"processes":[{os.getpid()}'.encode() in records


@pytest.mark.skipif(not Path("/proc/self").exists(), reason="looks into /proc")
def test_timed_out_hook_does_not_mark_facts_as_shown(machine: Machine) -> None:
    pid = machine.start_resident()
    machine.hook_in_time("SessionStart")
    state = machine.home / "hooks" / "sessions" / f"{ids.uuid8('one')}.json"

    with state.open("wb") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        assert machine.hook("SessionStart").out == b""
    wait_until(lambda: not has_open(pid, state))

    assert state.read_bytes() == b""


def test_command_is_over_before_its_client_gets_the_response() -> None:
    client, server = multiprocessing.Pipe()
    forwarded = ForwardedInvocation(
        server, folder="/", environ={}, streams={}, columns=0, parent_pid=1, pid_namespace="", view=""
    )
    forwarded.write("stdout", bytes(16 << 20))  # sending this much blocks until the client reads it

    with server, ThreadPoolExecutor() as pool, client:
        pool.submit(forwarded.finish, 0)
        assert client.poll(100)
        assert forwarded.is_over


def test_new_database_is_created_by_the_client(resident_machine: Machine) -> None:
    assert not resident_machine.run(
        "--db", str(resident_machine.home / "new.db"), "store", "In a new file"
    ).was_forwarded


def test_without_the_code_worker_hooks_run_once_in_their_own_process(resident_machine: Machine) -> None:
    outcome = resident_machine.hook_in_time("SessionStart", env={"CORTEX_CODE_WORKER": "off"})

    assert not outcome.was_forwarded


def test_forwarded_command_is_an_agents_only_in_its_shell(resident_machine: Machine) -> None:
    database = ("--db", str(resident_machine.home / "reviewed.db"))
    assert resident_machine.run_alone(*database, "init").code == 0
    assert resident_machine.run_alone(*database, "project", "set", "work", "--admit", "reviewed", "--yes").code == 0

    by_agent = resident_machine.run(*database, "store", "Parcels need a label", env={"CODEX_THREAD_ID": "1"})
    by_person = resident_machine.run(*database, "store", "Refunds need a second person")

    assert by_agent.was_forwarded
    assert b"This is a proposal" in by_agent.out + by_agent.err
    assert by_person.was_forwarded
    assert b"This is a proposal" not in by_person.out + by_person.err
