"""Everyday tasks, typed in the words of git and similar tools."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest
from tests.cli.argv import drive
from tests.cli.test_cli_guesses import read_fact, type_command

from cortex.base import times
from cortex.cli.command_aliases import ALIASES, expand_alias
from cortex.cli.command_tree import find, list_command_specs


def read_json(line):
    return json.loads(type_command(f"{line} --json"))


@pytest.fixture(params=["here", "user"])
def fact_id(request, monkeypatch):
    """The id of a shared or a private fact."""
    type_command("init")
    if request.param == "user":
        type_command("private enable")
    monkeypatch.setenv("CORTEX_PROJECT", request.param)
    return read_json("remember 'Deploys run on Monday' --tags ci,ops --source wiki")["id"]


def test_aliases_name_existing_commands_and_hide_none():
    for line in ALIASES:
        _, command = find(line.split())
        assert set(re.findall(r"--\S+", line)) <= {name for option in command.params for name in option.opts}
    for spec in list_command_specs():
        assert expand_alias([*spec.words, "x"]) == [*spec.words, "x"]


def test_guessed_reads_run(fact_id):
    for line in (
        "ls -n 1",
        "ls -5 --format json",
        "--no-pager log --oneline",
        "fact list -t ci --since 2.weeks.ago",
        "list --as-of today --known-at today",
        "find deploys -n3 --source WIKI",
        "context when deploys run --source wiki",
        f"get {fact_id}",
        f"log {fact_id}",
    ):
        assert "Monday" in type_command(line), line
    for line in ("list", "search deploys", "recall", "recall deploys"):
        assert "Monday" not in type_command(f"{line} --source other"), line


def test_destructive_and_ambiguous_guesses_change_nothing(fact_id):
    for line in (f"rm {fact_id}", f"hide {fact_id}", "undo", "create project shop", "forget --before today -y"):
        assert "did you mean" in type_command(line, 2), line
    assert read_fact()["id"] == fact_id


def test_option_spellings_stay_text_in_values():
    type_command("store -p --source -t")

    assert read_fact()["content"] == "-p"
    assert read_fact()["source"] == "-t"
    type_command("search -1")


def test_undo_restores_every_field(fact_id):
    before = read_fact()
    type_command(f"edit {fact_id} -m 'Deploys run on Friday' --key day --meta a=b --clear tags --clear source")
    type_command(f"undo {fact_id}")

    after = read_fact()
    assert after == before | {"revision": 3, "recorded_at": after["recorded_at"]}
    assert "Friday" in type_command(f"revise {fact_id} --to-revision 2")
    assert "no revision 9" in type_command(f"revise {fact_id} --to-revision 9", 1)


@pytest.mark.parametrize("word", ["undo", "restore"])
def test_undo_brings_back_a_retracted_fact_but_no_forgotten_one(fact_id, word):
    type_command(f"retract {fact_id} -y")
    type_command(f"{word} {fact_id}")
    type_command(f"forget {read_fact()['id']}")

    assert "not_found" in type_command(f"{word} {fact_id}", 1)


def test_advice_undoes_a_replacement(fact_id):
    new_id = read_json(f"store 'Deploys run on Friday' --replaces {fact_id}")["id"]
    for line in re.findall("`cortex (.*?)`", type_command(f"undo {new_id}", 1)):
        type_command(line)

    assert read_fact()["id"] == fact_id


def test_tags_are_counted_across_pages(fact_id, monkeypatch):
    type_command("store 'Tests need Docker' -t ci")
    type_command(f"tag {fact_id} a b")
    type_command(f"untag {fact_id} ops b")
    monkeypatch.setattr("cortex.base.limits.PAGE_MAX", 1)

    assert read_json("tags")["counts"] == {"ci": 2, "a": 1}


def test_log_goes_by_the_time_of_each_change(fact_id):
    type_command("store 'Tests need Docker' --valid-from 2020-01-01")
    type_command(f"retract {fact_id}")

    assert [change["kind"] for change in read_json("log --since 1h")["changes"]] == ["retracted", "stored"]
    assert read_json("log -1")["more"]


def test_terminal_names_the_file(monkeypatch):
    Path("notes.md").write_text("# Deploys\n\n" + "Deploys run on Monday after the tests pass.\n" * 9)
    type_command("import notes.md")
    monkeypatch.setattr("cortex.cli.terminal.is_terminal", lambda _: True)

    (line,) = type_command("list").splitlines()
    assert "notes.md, " in line
    assert "notes.md]" in type_command("search monday")
    assert re.search(r"recorded +\S+ \S+ [+-]\d{4}", type_command(f"show {line[:8]}"))


def run_at_terminal(process, line, rows, term="xterm"):
    """Return the lines that a command printed itself. Its pager writes to the file `paged`."""
    import termios

    leader, follower = os.openpty()
    termios.tcsetwinsize(follower, (rows, 50))
    process(*line.split(), stdin=follower, stdout=follower, env=os.environ | {"PAGER": "cat > paged", "TERM": term})
    os.write(follower, b"end\n")
    printed = b""
    while not printed.endswith(b"end\r\n"):
        printed += os.read(leader, 65536)
    os.close(follower)
    os.close(leader)
    return printed.decode().splitlines()[:-1]


@pytest.mark.skipif(sys.platform == "win32", reason="needs a pseudo-terminal")
@pytest.mark.parametrize("line", ["ls", "search deploys", "activity --unused"])
def test_long_output_goes_to_the_pager(process, line):
    type_command("store 'Deploys run on Monday'")
    type_command("store 'Deploys need Docker'")

    assert run_at_terminal(process, line, rows=24)
    assert run_at_terminal(process, f"{line} --no-pager", rows=1)
    assert not Path("paged").exists()
    assert run_at_terminal(process, line, rows=1) == []
    assert "Deploys" in Path("paged").read_text()


@pytest.mark.skipif(sys.platform == "win32", reason="needs a pseudo-terminal")
def test_list_is_one_page_without_a_pager(process):
    drive(["store-batch", json.dumps([{"content": f"Table {number} is archived"} for number in range(60)])])

    *facts, more = run_at_terminal(process, "list", rows=24, term="dumb")

    assert len(facts) == 50
    assert more.startswith("more: ")


def test_paused_hooks_are_silent_and_reported(process):
    type_command("store 'Deploys run on Monday' -t decision")
    event = json.dumps({"session_id": "one", "cwd": str(Path.cwd()), "source": "startup"}).encode()
    type_command("hooks off")

    assert process("hook", "claude-code", "SessionStart", input=event).stdout == b""
    assert "cortex resume" in type_command("status")
    assert b"cortex resume" in drive(["doctor"])[1]
    type_command("resume")
    assert b"Monday" in process("hook", "claude-code", "SessionStart", input=event).stdout


def test_ps_lists_an_mcp_server():
    command = [sys.executable, "-P", "-m", "cortex", "--project", "shop", "mcp", "start"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        server.stdin.write(b'{"jsonrpc":"2.0","id":1,"method":"ping"}\n')
        server.stdin.flush()
        server.stdout.readline()
        roles = {process["pid"]: process["role"] for process in read_json("ps")["processes"]}
        pids = [server.pid, *(child.pid for child in psutil.Process(server.pid).children())]  # Windows has a launcher

    assert [roles.get(pid) for pid in pids].count("MCP server") == 1


def test_ps_lists_windows_processes_without_their_launchers(monkeypatch: pytest.MonkeyPatch):
    user = psutil.Process().username()
    script = r"C:\Users\Ann Lee\.venv\Scripts\cortex.exe"
    table = [
        (10_000_001, 1, user, [script, "serve"]),
        (10_000_002, 10_000_001, user, [r"C:\Users\Ann Lee\.venv\Scripts\python.exe", script, "serve"]),
        (10_000_003, 10_000_002, user, [r"C:\Program Files\Python\python.exe", script, "serve"]),
        (10_000_004, 1, user, [r"C:\Python\pythonw.exe", "-P", "-m", "cortex.cli.resident"]),
        (10_000_005, 1, "another user", [r"C:\Python\python.exe", "-m", "cortex", "ui"]),
        (10_000_006, 1, user, None),
    ]
    infos = [dict(zip(["pid", "ppid", "username", "cmdline"], row, strict=True)) for row in table]
    monkeypatch.setattr(psutil, "process_iter", lambda _: [SimpleNamespace(info=info) for info in infos])
    monkeypatch.setattr("cortex.cli.commands.processes.sys", SimpleNamespace(platform="win32"))

    roles = {process["pid"]: process["role"] for process in read_json("ps")["processes"]}

    assert roles == {10_000_003: "server", 10_000_004: "resident process"}


def test_uninstall_names_a_database_outside_the_home():
    type_command("init --db other.db")

    assert "other.db  (database)" in type_command("uninstall --db other.db")


@pytest.mark.parametrize(
    ("typed", "standard"),
    [
        ("2026-03-04 9:00", "2026-03-04 09:00"),
        ("2026-03-04 09:00:00 +0100", "2026-03-04T08:00:00Z"),
        ("Wed Mar 4 09:00:00 2026 +0100", "2026-03-04T08:00:00Z"),
        ("Wed, 4 Mar 2026 09:00:00 +0100", "2026-03-04T08:00:00Z"),
        ("March 4, 2026", "2026-03-04"),
        ("monday", "2026-03-02"),
        ("last week", "7d"),
    ],
)
def test_other_forms_of_a_time(typed, standard):
    now = "2026-03-05T12:00:00.000000Z"

    assert times.read_span(typed, now) == times.read_span(standard, now)


def test_removal_spells_out_its_cutoff(fact_id):
    assert "(6 minutes ago)" in type_command("forget --until 6min")


def test_a_negative_number_stays_in_a_query(fact_id):
    type_command("store 'The proxy answers with -32601'")

    assert "proxy" in type_command("search error -32601 --mode text")


def test_an_export_of_all_projects_can_leave_out_private_facts(fact_id):
    type_command("store --private 'The door code is in the drawer'")

    assert "drawer" in type_command("export --all-projects")
    assert "drawer" not in type_command("export --all-projects --no-include-private")
