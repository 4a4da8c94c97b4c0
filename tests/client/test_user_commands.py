"""The commands with --user, on a database file, through a server and on PostgreSQL."""

import csv
import json

import pytest

import cortex
from cortex.cli.main import main
from nodes import run_server
from postgres_servers import SIGNING_KEY
from user_stores import ON_POSTGRES

ANA = "quokka@example.com"
PEANUTS = "I am allergic to peanuts"


@pytest.fixture(params=["local", "server", ON_POSTGRES])
def memory(request, prefix, tmp_path, monkeypatch):
    """A memory with two users. The commands open the same one."""
    variables = {"DB": str(tmp_path / "chat.db")}
    if request.param == "on_postgres":
        variables = {"DB": request.getfixturevalue("contract_url"), "SIGNING_KEY": SIGNING_KEY}
    elif request.param == "server":
        node = request.getfixturevalue("shared_node")
        with cortex.open(node.url, key=node.key) as admin:
            key = admin.create_key(name=prefix, scopes=["write"], projects=[f"{prefix}/*"]).secret
        variables = {"URL": node.url, "KEY": key}
    for name, value in (variables | {"HOME": str(tmp_path / "home"), "EMBEDDER_KIND": "none"}).items():
        monkeypatch.setenv(f"CORTEX_{name}", value)
    with cortex.open() as memory:
        memory.for_user(ANA, prefix).add(PEANUTS, meta={"agent_id": "a1"})
        memory.for_user("bob", prefix).add("I sell peanuts")
        yield memory


@pytest.fixture
def command(memory, prefix, capfd):
    def run(*arguments, user=ANA):
        capfd.readouterr()
        code = main([*arguments, "--user", user, "--user-prefix", prefix])
        return code, *capfd.readouterr()

    return run


@pytest.mark.parametrize(
    "line", ["list", "list --all-projects", "list --changes", "search peanuts", "recall peanuts", "export"]
)
def test_reads_show_only_the_user(command, line):
    code, output, errors = command(*line.split())

    assert code == 0, errors
    assert PEANUTS in output
    assert "I sell" not in output


def test_fact_of_another_user_is_not_found(command):
    fact_id = command("list", "--ids")[1].strip()

    for name in ("show", "history"):
        assert PEANUTS in command(name, fact_id)[1]
    for name in ("show", "history", "retract", "forget"):
        assert command(name, fact_id, user="bob")[0] == 1
    assert command("forget", fact_id)[0] == 0
    assert command("list", "--ids")[1] == ""


def test_export_has_retracted_facts_and_their_history(command, tmp_path):
    fact_id = command("store", "Likes tea", "--ids")[1].strip()
    command("revise", fact_id, "Likes green tea")
    command("retract", fact_id)

    lines = command("export")[1].splitlines()
    assert command("export", str(tmp_path / "user.csv"), "--history")[0] == 0

    assert [json.loads(line)["content"] for line in lines] == [f"user: {PEANUTS}", "Likes green tea"]
    with (tmp_path / "user.csv").open(encoding="utf-8-sig") as file:
        assert [row["content"] for row in csv.DictReader(file)] == [f"user: {PEANUTS}", "Likes tea", "Likes green tea"]
    assert command("export", str(tmp_path / "user.csv"))[0] != 0
    assert command("export", "--tag", "food")[0] == 2


def test_user_is_erased_only_after_a_confirmation(command, memory, prefix):
    assert command("forget", "--yes")[0] == 2
    assert command("forget", "--all")[0] == 1
    assert len(memory.for_user(ANA, prefix).export()) == 1

    code, output, _ = command("forget", "--all", "--yes")

    assert code == 0
    assert "1 fact forgotten" in output
    assert memory.for_user(ANA, prefix).export() == []
    assert len(memory.for_user("bob", prefix).export()) == 1


@pytest.mark.parametrize("has_chatted", [False, True])
def test_erasure_on_a_server_holds_back_a_later_import(own_node, tmp_path, monkeypatch, has_chatted):
    monkeypatch.setenv("CORTEX_KEY", own_node.key)
    export = tmp_path / "mem0.json"
    export.write_text('{"results": [{"id": "m1", "memory": "Likes tea", "user_id": "ana"}]}')
    with cortex.open(own_node.url, key=own_node.key) as memory:
        if has_chatted:
            memory.for_user("ana").add("Delete my account")

        main(["forget", "--all", "--yes", "--user", "ana", "--url", own_node.url])

        assert memory.import_files([str(export)], user_prefix="users").stored == 0


def test_facts_are_erased_by_meta(command):
    command("store", "Likes tea")

    assert command("forget-many", "--meta", "agent_id=a1", "--yes")[0] == 0
    assert command("list")[1].count("\n") == 1


@pytest.mark.parametrize("line", ["forget --all", "forget --all --yes", "forget --all --yes --json", "export"])
def test_mistyped_id_is_an_error(command, line):
    code, output, errors = command(*line.split(), user=ANA.title())

    assert code == 1
    assert "check the user's id" in output + errors
    assert "forgotten" not in output


def test_empty_list_suggests_checking_the_id(command):
    assert "check the user's id" in command("list", user="nobody")[2]


def test_listed_name_opens_its_user(memory, prefix, capfd):
    assert main(["export", "--user-project", memory.for_user(ANA, prefix).project]) == 0
    assert PEANUTS in capfd.readouterr().out


def test_id_that_looks_like_a_listed_name_reaches_no_other_user(command, memory, prefix):
    code, output, errors = command("export", user=memory.for_user(ANA, prefix).project)

    assert code == 1
    assert output == ""
    assert "--user-project" in errors


@pytest.mark.parametrize(
    "options",
    [
        ["--user", ""],
        ["--user-prefix", "shop"],
        ["--user", "ana", "--project", "shop"],
        ["--user"],
        ["--user-project", "shop"],
        ["--user-project", "users/id=" + "0" * 32, "--user", "ana"],
    ],
)
def test_incomplete_options_erase_nothing(options, tmp_path):
    database = ["--db", str(tmp_path / "chat.db")]
    assert main([*database, "store", "Likes tea"]) == 0

    assert main([*database, "forget", "--all", "--yes", *options]) == 2


def test_id_is_in_no_file_or_log(tmp_path, capfd, monkeypatch):
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "client"))
    with run_server(tmp_path, CORTEX_LOG_LEVEL="debug") as node:
        monkeypatch.setenv("CORTEX_KEY", node.key)
        for place in (["--url", node.url], ["--db", str(tmp_path / "chat.db")]):
            for line in ("store tea", "list", "search tea", "export", "forget --all --yes"):
                assert main([*line.split(), "--user", ANA, *place]) == 0

    output = "".join(capfd.readouterr())
    assert "/v1/users/export" in output
    assert "quokka" not in output
    assert [path for path in tmp_path.rglob("*") if path.is_file() and b"quokka" in path.read_bytes()] == []
