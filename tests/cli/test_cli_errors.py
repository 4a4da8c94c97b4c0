"""Exit codes and error messages."""

import sys
from pathlib import Path
from typing import Any

import pytest
from argv import drive, run
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from cortex import errors
from cortex.cli import exit_codes
from cortex.cli.click_classes import Globals
from cortex.cli.main import main
from cortex.cli.run import run_operation
from cortex.dispatch.catalog import OPERATIONS
from cortex.errors import CortexError
from cortex.ops.context import Context
from cortex.ops.operation import Request, operation
from cortex.trust.ops.ledger.ledger import LedgerHistory
from sampling import examples


def tree(kind: type[CortexError]) -> list[type[CortexError]]:
    return [kind, *(found for below in kind.__subclasses__() for found in tree(below))]


@pytest.mark.parametrize("kind", tree(CortexError), ids=lambda kind: kind.__name__)
def test_every_error_has_an_exit_code(kind: type[CortexError]) -> None:
    assert exit_codes.describe_error(kind("x")).exit_code in (1, 2, 3)


def test_error_subclass_inherits_the_exit_code() -> None:
    assert exit_codes.describe_error(errors.RevisionConflict("x")).exit_code == 1
    assert exit_codes.describe_error(errors.RevisionConflict("x")).kind == "revision_conflict"


@pytest.mark.parametrize(
    ("argv", "code", "kind"),
    [
        (["show", "ffffffff"], 1, "not_found"),
        (["project", "rename", "nowhere", "new"], 1, "not_found"),
        (["store", ""], 2, "invalid"),
        (["store"], 2, "invalid"),
        (["store", "x", "--type", "t" * 100], 2, "too_large"),
        (["list", "--limit", "0"], 2, "invalid"),
        (["list", "--limit"], 2, "invalid"),
        (["nosuch"], 2, "invalid"),
        (["key"], 2, "invalid"),
        (["--nosuch"], 2, "invalid"),
        (["list", "--all-projects=x"], 2, "invalid"),
        (["list", "--db", ""], 2, "invalid"),
        (["list", "--db", "/dev/null/x.db"], 3, "unavailable"),
        (["completion", "tcsh"], 2, "invalid"),
        (["help", "nosuch"], 2, "invalid"),
    ],
)
def test_text_and_json_errors_have_the_same_code_and_kind(argv: list[str], code: int, kind: str) -> None:
    drive(["init"])

    told = drive(argv)
    answer = run([*argv, "--json"] if argv != ["list", "--limit"] else ["--json", *argv])

    assert told[:2] == (code, b"")
    assert told[2].startswith(f"error ({kind}): ".encode())
    assert answer.exit_code == code
    assert answer.error_kind == kind
    assert answer.stderr == ""


def test_a_refused_revision_is_a_conflict() -> None:
    stored = run(["store", "x", "--json"]).body

    answer = run(["revise", stored["id"], "--content", "y", "--if-revision", "7", "--json"])

    assert answer.exit_code == 1
    assert answer.error_kind == "revision_conflict"


def test_extra_argument_is_quoted_as_typed() -> None:
    assert drive(["list", "-x"])[2].splitlines()[0] == b"error (invalid): got unexpected extra argument (-x)"


def test_invalid_request_creates_no_database(home: Path) -> None:
    drive(["store", ""])

    assert not (home / ".cortex").exists()


READING = [["list"], ["search", "x"], ["status"], ["show", "ffffffff"], ["ledger", "verify"], ["projects"]]


@pytest.mark.parametrize("argv", READING, ids=lambda argv: argv[0])
def test_reading_a_missing_database_fails_without_creating_it(argv: list[str], home: Path) -> None:
    place = home / "mistyped.db"

    answer = run([*argv, "--db", str(place), "--json"])

    expected = {
        "kind": "unavailable",
        "message": f"database {place} does not exist",
        "hint": "create it with `cortex init`",
    }
    assert answer.exit_code == 3
    assert answer.body == {"error": expected}
    assert list(home.iterdir()) == [home / "work"]


@pytest.mark.parametrize("argv", [["init"], ["store", "x"], ["ledger", "init"]], ids=lambda argv: argv[0])
def test_writing_creates_the_database(argv: list[str], home: Path) -> None:
    place = home / "new.db"

    answer = run([*argv, "--db", str(place), "--json"])

    assert answer.exit_code == 0
    assert place.exists()


class Nothing(Request[LedgerHistory], frozen=True, kw_only=True):
    """A request that no database has to answer."""


@operation("test.nothing", effect="read", runs_on="machine", order="local", method="nothing", file="unused")
async def nothing(ctx: Context, request: Nothing) -> LedgerHistory:
    """Say who asks, and where."""
    return LedgerHistory(fact=f"{ctx.caller.face} {ctx.caller.project}", entries=[])


def test_operation_that_needs_no_database_runs_without_one(
    home: Path, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    code = run_operation(nothing, {}, Globals(json=True))

    assert code == 0
    assert capsysbinary.readouterr().out == b'{"fact":"cli here","entries":[]}\n'
    assert list(home.iterdir()) == [home / "work"]


def test_export_is_verified_without_a_database(home: Path) -> None:
    for argv in (["store", "x"], ["ledger", "export", "ledger.zip"]):
        run([*argv, "--db", "memory.db", "--json"])

    answer = run(["ledger", "verify-external", "ledger.zip", "--db", "nowhere.db", "--json"])

    assert answer.error_kind is None
    assert (answer.body or {}).get("status") == "valid"
    assert not (home / "work" / "nowhere.db").exists()


@pytest.mark.parametrize("place", ["http://node/memory.db", "https://a:secret@node", "file:///x.db", "file:x.db"])
def test_url_as_database_path_is_refused(place: str, home: Path) -> None:
    answer = run(["store", "x", "--db", place, "--json"])

    assert answer.exit_code == 2
    assert answer.error_kind == "invalid"
    assert "flag --db: db: expected a path, but got a URL" in answer.body["error"]["message"]
    assert "secret" not in str(answer.body)
    assert list(home.rglob("*")) == [home / "work"]


def test_setting_error_names_the_option_as_typed() -> None:
    _, _, err = drive(["mcp", "start", "--tools", "foo"])

    assert err.startswith(b"error (invalid): flag --tools: mcp_tools is 'foo'")


def test_unrelated_option_gets_no_suggestion() -> None:
    _, _, err = drive(["search", "x", "--zzz", "text"])

    assert b"no such option: --zzz" in err
    assert b"did you mean" not in err


def test_double_dash_hint_appears_only_for_free_text() -> None:
    assert b"put -- before an argument" in drive(["search", "--zzz"])[2]
    assert drive(["install", "--zzz"])[2].endswith(b"no such option: --zzz\n  see `cortex install --help`\n")


def test_unknown_variables_are_a_warning_on_standard_error(monkeypatch: pytest.MonkeyPatch) -> None:
    drive(["init"])
    monkeypatch.setenv("CORTEX_EDGE_SERVICE_HOST", "x")

    code, out, err = drive(["projects", "--json"])

    assert code == 0
    assert out[:1] == b"{"
    assert err.count(b"\n") == 1
    assert err.startswith(b"warning: ")


def test_internal_error_is_one_line(monkeypatch: pytest.MonkeyPatch) -> None:
    def fails(*_given: Any, **_named: Any) -> None:
        raise ZeroDivisionError("on purpose")

    monkeypatch.setattr("cortex.cli.run.open_routed_app", fails)

    code, out, err = drive(["store", "x"])

    assert code == 3
    assert out == b""
    assert err.splitlines(keepends=True)[-2] == b"error (internal): ZeroDivisionError: on purpose\n"
    assert (b"Traceback" in err) == sys.flags.dev_mode


class FakeReport:
    def __init__(self, **found: Any) -> None:
        self.__dict__.update(found)


@pytest.mark.parametrize(
    ("found", "code"),
    [
        ({}, 0),
        ({"ok": True}, 0),
        ({"ok": False}, 1),
        ({"valid": False}, 1),
        ({"valid": None}, 0),
        ({"exit_code": 3, "ok": False}, 3),
        ({"exit_code": 0, "valid": False}, 0),
    ],
)
def test_failed_check_exits_with_1_by_default(found: dict[str, Any], code: int) -> None:
    assert code == exit_codes.get_exit_code(FakeReport(**found))


# Words that only answer or are refused: what writes, copies or serves stays out, since junk would name its files.
_HARMLESS = [
    *("list", "search", "show", "history", "projects", "recall", "project", "rename", "help", "completion", "bash"),
    *("store", "store-batch", "revise", "retract", "forget", "config", "status", "nosuch"),
]
_OPTIONS = [
    *("--json", "--project", "--help", "-h", "--", "-", "--tag", "--limit", "--meta", "--version", "--type=x"),
    *("--all-projects", "--context", "--no-explain"),
]
_junk = st.lists(st.sampled_from(_HARMLESS) | st.sampled_from(_OPTIONS) | st.text(max_size=8), max_size=6)


@given(_junk, st.binary(max_size=20))
@settings(max_examples=examples(40, 200), deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_junk_input_never_crashes(argv: list[str], stdin: bytes) -> None:
    code, out, err = drive(argv, stdin)

    assert code in (0, 1, 2, 3), argv
    assert b"internal" not in out + err, (argv, out, err)
    assert b"Traceback" not in out + err


def test_usage_error_points_to_the_commands_own_help() -> None:
    for found in OPERATIONS:
        for line in found.cli:
            words = [word for word in line.usage.split() if word.islower()]

            code, _, err = drive([*words, "x", "--no-such-option-at-all"])

            assert code == 2
            assert f"see `cortex {' '.join(words)} --help`".encode() in err


def test_no_arguments_print_the_help(capsys: pytest.CaptureFixture[str]) -> None:
    assert main([]) == 0
    assert "Everyday commands:" in capsys.readouterr().out


@pytest.mark.parametrize(
    "line", ["restore x.db", "migrate", "serve", "quickstart", "witness serve", "benchmark --suite memory"]
)
def test_local_only_command_refuses_a_url(line: str, home: Path) -> None:
    answer = run(["--url", "http://127.0.0.1:1", *line.split(), "--json"])

    assert answer.exit_code == 2
    assert answer.error_kind == "invalid"
    assert answer.body["error"]["message"] == "this command does not support --url"
    assert list(home.rglob("*")) == [home / "work"]


def test_db_and_url_are_mutually_exclusive() -> None:
    answer = run(["status", "--url", "http://127.0.0.1:1", "--db", "x.db", "--json"])

    assert answer.body["error"]["message"] == "cannot combine --db with --url"


def test_restore_is_refused_when_cortex_url_is_set(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_URL", "http://127.0.0.1:1")

    answer = run(["restore", "x.db", "--json"])

    assert answer.body["error"]["message"] == "this command needs a local database, but CORTEX_URL specifies a server"
