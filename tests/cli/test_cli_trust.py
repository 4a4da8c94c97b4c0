"""Text output for votes, agents, the admin key and the voting policy."""

import hashlib
import hmac
import json
import re
from pathlib import Path
from typing import Any

import pytest
from nacl.signing import SigningKey
from tests.cli import argv

_ID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def run_text(*line: str) -> list[str]:
    """The lines that a command prints."""
    code, out, err = argv.drive([*line])
    assert code == 0, err.decode()
    assert err == b"", err.decode()
    return out.decode().splitlines()


def run_json(*line: str) -> Any:
    """The answer of a command as data."""
    return argv.run(["--json", *line]).body


def error(*line: str) -> tuple[int, str]:
    code, _, err = argv.drive([*line])
    return code, err.decode()


@pytest.fixture(autouse=True)
def agent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_AGENT", "tester")


@pytest.fixture
def fact() -> str:
    return str(run_json("store", "Invoices leave on the 3rd")["id"])


def test_vote_shows_weight_verdict_and_missing_support(fact: str) -> None:
    run_text("agent", "add", "bob")

    lines = run_text("vote", fact, "+1", "--agent", "bob")

    assert [
        f"voted +1  {fact[-8:]}  by bob  weight 1.099 (contributes +1.099)",
        "score 1.50  verdict none  sum +1.099",
        "still missing: 2 more vouched agents of positive weight (3 needed)",
    ] == [lines[0], lines[1], lines[2].partition(";")[0]]
    assert re.fullmatch(r"entry 2  [0-9a-f]{16}…", lines[3])
    assert len(lines) == 4


def test_zero_weight_reason_and_custody_are_shown(fact: str) -> None:
    lines = run_text("vote", fact, "-1")

    assert re.match(
        r"voted -1  [0-9a-f]{8}  by tester \(signed by the server\)  weight 0: the agent is untrusted", lines[0]
    )
    assert lines[-1] == "note: an author earns no reputation by voting on its own fact"
    assert any(
        "weight 0: the agent is untrusted" in line and "custody server" in line for line in run_text("votes", fact)
    )
    assert ["custody server" in line for line in run_text("agent", "list")] == [True]


def test_externally_signed_ballot_is_submitted_as_documented(fact: str, tmp_path: Path) -> None:
    key = SigningKey(bytes(range(32)))
    salt = bytes(16)
    reason = "read in the contract"
    (tmp_path / "ann.key").write_text(bytes(range(32)).hex())
    (tmp_path / "ann.key").chmod(0o600)
    run_text("agent", "add", "ann", "--key", str(tmp_path / "ann.key"))
    shown = run_json("show", fact)
    agent = run_json("agent", "show", "ann")
    ballot = {
        "agent": "ann", "at": agent["at"], "author": shown["actor"], "fact": fact,
        "fact_digest": shown["entry"]["digest"], "id": "00000000-0000-7000-8000-00000000000b",
        "key": key.verify_key.encode().hex(), "log": agent["log"],
        "reason_digest": hmac.new(salt, b"cortex-reason/v1\n" + reason.encode(), hashlib.sha256).hexdigest(),
        "v": 1, "vote": 1,
    }  # fmt: skip
    message = b"cortex-ballot/v1\n" + json.dumps(ballot, sort_keys=True, separators=(",", ":")).encode()
    (tmp_path / "ballot.json").write_text(json.dumps(ballot))
    signed = ("--ballot", f"@{tmp_path / 'ballot.json'}", "--sig", key.sign(message).signature.hex())

    lines = run_text("vote", fact, "+1", *signed, "--salt", salt.hex(), "--reason", reason)

    assert lines[0].startswith(f"voted +1  {fact[-8:]}  by ann  weight 1.099")
    assert any(reason in line for line in run_text("votes", fact))


def test_withdrawn_vote_no_longer_counts(fact: str) -> None:
    run_text("agent", "add", "bob")
    run_text("vote", fact, "+1", "--agent", "bob")

    lines = run_text("vote", fact, "0", "--agent", "bob")
    votes = run_text("votes", fact)

    assert lines[0] == f"withdrew its vote  {fact[-8:]}  by bob  no longer counts"
    assert re.sub(r"\d+s", "0s", votes[-1]) == "   0  bob  standard  no longer counts  (entry 3, 0s)"


def test_repeated_vote_is_reported(fact: str) -> None:
    name = "00000000-0000-7000-8000-00000000000a"
    run_text("vote", fact, "1", "--vote-id", name)

    assert run_text("vote", fact, "1", "--vote-id", name)[0].startswith("already counted: voted +1")


def test_the_votes_on_a_fact_are_listed_with_their_reasons(fact: str) -> None:
    run_text("agent", "add", "bob")
    run_text("agent", "add", "cassandra", "--trust", "trusted")
    run_text("vote", fact, "1", "--agent", "bob", "--reason", "I saw\n\n  the mail")
    run_text("vote", fact, "-1", "--agent", "cassandra")

    lines = [re.sub(r"\d+s\)", "0s)", line) for line in run_text("votes", fact)]

    assert lines[0] == f"{fact[-8:]}  revision 1"
    assert lines[1] == "score 0.50  verdict none  sum -1.099"
    assert lines[3:] == [
        "  +1  bob        standard  weight 1.099 (contributes +1.099)  (entry 3, 0s)",
        "      I saw the mail",
        "  -1  cassandra  trusted   weight 2.197 (contributes -2.197)  (entry 4, 0s)",
    ]


def test_no_votes_and_votes_on_earlier_revisions_are_reported(fact: str) -> None:
    assert run_text("votes", fact)[-1] == "  no votes yet"
    run_text("vote", fact, "1")
    run_text("revise", fact, "Invoices leave on the 4th")

    lines = run_text("votes", fact)

    assert lines[-2:] == ["  no votes on this revision", "votes on earlier revisions, which do not count: 1"]


def test_votes_beyond_the_limit_are_counted(fact: str) -> None:
    for name in ("ann", "bob", "cem"):
        run_text("vote", fact, "1", "--agent", name)

    assert run_text("votes", fact, "--limit", "1")[-1] == "and 2 more: raise --limit"


def test_votes_of_a_batch_take_two_lines_each(fact: str) -> None:
    run_text("agent", "add", "bob")

    lines = run_text("vote-batch", f'[{{"id": "{fact}", "vote": 1, "agent": "bob"}}]')

    assert lines[0] == f"voted +1  {fact[-8:]}  by bob  weight 1.099 (contributes +1.099)"
    assert re.fullmatch(r"  score 1.50  verdict none  sum \+1.099  entry 2  [0-9a-f]{16}…", lines[1])


def test_manual_resolution_is_marked(fact: str) -> None:
    run_text("vote", fact, "1")

    lines = run_text("resolve", fact, "false")
    opened = run_text("resolve", fact, "open")

    assert lines[0] == f"resolved as false  {fact[-8:]}  agent reputations affected: 0"
    assert lines[1].partition("  sum")[0] == "score 0.00  verdict disputed (resolved)"
    assert opened[0].startswith("reopened for voting")


def test_an_agent_is_registered_listed_and_shown(home: Path) -> None:
    assert (run_text("store", "x") and run_text("agent", "list")) == ["no agents"]

    added = run_text("agent", "add", "bob", "--projects", "bill*", "--projects", "mail")
    run_text("agent", "add", "ann", "--trust", "trusted")
    listed = run_text("agent", "list")
    shown = run_text("agent", "show", "bob")

    assert added[0] == "registered  bob  standard"
    assert re.fullmatch(r"key [0-9a-f]{64}  for bill\*, mail", added[1])
    assert added[2].startswith(f"private key in {home}")
    assert listed == [
        "ann  trusted    reputation 0.900  weight 2.197  votes: 0  keys: 1",
        "bob  standard   reputation 0.750  weight 1.099  votes: 0  keys: 1",
    ]
    assert run_text("agent", "list", "--limit", "1")[1:] == ["more: --cursor ann"]
    assert shown[0] == "bob  standard  reputation 0.750  weight 1.099"
    assert re.fullmatch(r"  [0-9a-f]{64}  from entry 1 on  custody agent  for bill\*, mail", shown[-1])


def test_keys_and_levels_are_changed(tmp_path: Path) -> None:
    run_text("agent", "add", "bob")

    rotated = run_text("agent", "rotate", "bob")
    device = run_text("agent", "key", "bob", "--out", str(tmp_path / "device.key"))
    ended = run_text("agent", "revoke", "bob", "--public", device[1].split()[1][:8])
    trusted = run_text("agent", "trust", "bob", "trusted")
    revoked = run_text("agent", "revoke", "bob")
    shown = run_text("agent", "show", "bob")

    assert rotated[0] == "key rotated  bob  standard"
    assert device[2:3] == [f"private key in {tmp_path}/device.key"]
    assert ended[0] == "key revoked  bob  standard"
    assert ended[1] == device[1]
    assert trusted[0] == "trust set  bob  trusted"
    assert revoked[0] == "revoked  bob"
    assert [line.split()[6] for line in shown[-3:]] == ["(rotated)", "(revoked)", "(revoked)"]


def test_externally_signed_event_is_read_from_file_or_stdin(tmp_path: Path) -> None:
    run_text("agent", "add", "bob")
    (tmp_path / "event.json").write_text("{}")

    from_file = argv.run(["--json", "agent", "submit", "agent", f"@{tmp_path}/event.json", f"--sig={'0' * 128}"])
    from_input = argv.run(["--json", "agent", "submit", "agent", "-", f"--sig={'0' * 128}"], b"{}")

    assert [from_file.error_kind, from_input.error_kind] == ["invalid", "invalid"]
    assert "malformed event of kind agent" in from_input.body["error"]["message"]


def test_the_admin_key_is_shown_rotated_and_locked(monkeypatch: pytest.MonkeyPatch) -> None:
    run_text("agent", "add", "bob")

    shown = run_text("admin", "show")
    rotated = run_text("admin", "rotate")
    refused = error("admin", "lock")

    assert shown[2].endswith(".key (plain, the current key)")
    assert re.fullmatch(r"admin key [0-9a-f]{64}", rotated[0])
    assert shown[1].split()[2] != rotated[0].split()[2]
    assert refused[0] == 1
    assert "set CORTEX_ADMIN_PASSPHRASE" in refused[1]


def test_mismatched_admin_key_file_is_reported() -> None:
    run_text("agent", "add", "bob")
    path = Path(run_json("admin", "show")["path"])
    old = path.read_bytes()
    run_text("admin", "rotate")
    path.write_bytes(old)

    lines = run_text("admin", "show")

    assert lines[2].endswith("(plain, NOT the current key)")
    assert re.fullmatch(r"the file's key is [0-9a-f]{64}", lines[3])


def test_policy_is_shown_and_set() -> None:
    run_text("agent", "add", "bob")

    before = run_text("vote-ledger", "policy")
    after = run_text("vote-ledger", "policy", "linear", "--set", "quorum=4", "--set", "prior.standard.for=5")

    assert "quorum           3" in before
    assert "prior.standard   3 for, 1 against" in before
    assert {"quorum           4", "rule             linear", "prior.standard   5 for, 1 against"} <= set(after)
    assert re.fullmatch(r"entry 2  [0-9a-f]{16}…", after[-2])
    assert after[-1] == "note: the linear rule counts all registered agents equally, including untrusted ones"
    assert (wrong := error("vote-ledger", "policy", "--set", "quorums=4"))[0] == 2
    assert "unknown policy parameter" in wrong[1]


def test_correct_clock_needs_no_confirmation() -> None:
    run_text("agent", "add", "bob")

    code, err = error("vote-ledger", "confirm-clock")

    assert code == 1
    assert "no gap to confirm" in err


def test_under_the_linear_rule_the_sum_of_weights_is_not_shown(fact: str) -> None:
    run_text("vote-ledger", "policy", "linear")

    lines = run_text("vote", fact, "+1")

    assert lines[1] == "score 1.10  verdict none"


def test_json_response_is_complete(fact: str) -> None:
    found = run_json("vote", fact, "1")

    assert _ID.fullmatch(found["vote_id"])
    assert found["custody"] == "server"
    assert found["level"] == "untrusted"
    assert found["entry"] == 2


def test_first_vote_reports_the_new_admin_key_and_agent(fact: str, home: Path) -> None:
    first = [line for line in run_text("vote", fact, "1") if line.startswith("note: ")]
    again = run_text("vote", fact, "-1")

    key = Path(run_json("admin", "show")["path"])
    assert key.exists()
    assert f"Created an admin key at {key}. You need it only for voting. Keep a copy elsewhere." in first[0]
    assert "this vote registered agent tester as untrusted (custody server" in first[1]
    assert first[1].endswith("vouch for it with `cortex agent trust tester standard`")
    assert not any("this vote registered" in line or "admin key" in line for line in again)


def test_first_agent_reports_the_admin_key_location() -> None:
    first = run_text("agent", "add", "bob")
    second = run_text("agent", "add", "ann")

    assert "Keep a copy elsewhere" in first[-1]
    assert not any("admin key" in line for line in second)


def test_refused_first_vote_still_reports_the_admin_key_location(fact: str) -> None:
    _, err = error("vote", "00000000", "1")

    assert "Keep a copy elsewhere" in err
    assert not any("Keep a copy elsewhere" in line for line in run_text("vote", fact, "1"))


def test_existing_log_is_not_announced_as_new(fact: str) -> None:
    run_text("init")

    lines = run_text("vote", fact, "1")

    assert not any("Created an admin key" in line for line in lines)


def test_vote_levels_are_aligned(fact: str) -> None:
    run_text("agent", "add", "bob")
    run_text("agent", "add", "cem", "--trust", "trusted")
    for name in ("tester", "bob", "cem"):
        run_text("vote", fact, "+1", "--agent", name)

    lines = [line for line in run_text("votes", fact) if line.startswith("  +1  ")]

    assert [line[6:31] for line in lines] == [
        "tester  untrusted  weight",
        "bob     standard   weight",
        "cem     trusted    weight",
    ]


def test_probable_typo_in_a_new_agent_name_is_reported(fact: str) -> None:
    run_text("agent", "add", "reviewer")

    slip = run_text("vote", fact, "1", "--agent", "reviewwer")
    numbered = [run_text("vote", fact, "1", "--agent", f"worker-{number}") for number in (1, 2)]

    assert any(
        "if you meant agent reviewer, withdraw this vote by voting 0, then vote as reviewer" in line for line in slip
    )
    assert not any("if you meant" in line for lines in numbered for line in lines)


def test_manual_resolution_shows_its_reason_and_unknown_author(fact: str) -> None:
    run_text("vote", fact, "1")
    run_text("resolve", fact, "false", "--reason", "the contract\n  says the 5th")

    votes = run_text("votes", fact)
    shown = run_text("show", fact)
    run_text("resolve", fact, "open")
    opened = run_text("votes", fact)

    for lines in (votes, shown):
        at = next(
            number for number, line in enumerate(lines) if line.startswith("resolved as false with the admin key ")
        )
        assert re.search(r" [0-9a-f]{16}…  \(entry 3, \d+s\)$", lines[at])
        assert lines[at + 1] == "    the contract says the 5th"
    assert any(line.startswith("reopened for voting with the admin key ") for line in opened)


def test_agent_vote_count_includes_only_current_votes(fact: str) -> None:
    others = [str(run_json("store", f"Fact number {number}")["id"]) for number in range(3)]
    for each in (fact, *others):
        run_text("vote", each, "1")
    before = run_text("agent", "list")
    run_text("vote", fact, "0")
    run_text("revise", others[0], "Another text")
    run_text("forget", others[1])

    assert "  votes: 4  " in before[0]
    assert "  votes: 1  " in run_text("agent", "list")[0]
    assert run_json("agent", "show", "tester")["votes"] == 1


def test_out_of_range_parameter_error_shows_the_range() -> None:
    run_text("agent", "add", "bob")

    single = error("vote-ledger", "policy", "--set", "quorum=0")
    prior = error("vote-ledger", "policy", "--set", "prior.standard.for=10001")

    assert single == (2, "error (invalid): quorum is out of range: 0\n  pass 1 to 1000\n")
    assert prior == (2, "error (invalid): prior.standard.for is out of range: 10001\n  pass 1 to 10000\n")


def test_missing_argument_is_named_by_its_option() -> None:
    code, err = error("agent", "key", "bob")

    assert code == 2
    assert err == "error (invalid): --out is missing\n  see `cortex agent key --help`\n"


def test_status_shows_the_votes_log_and_both_verifications(fact: str) -> None:
    before = run_text("status", "--full")
    run_text("vote", fact, "1")
    run_text("vote-ledger", "verify")

    after = run_text("status")

    assert "vote ledger           none yet: the first vote creates it" in before
    assert "vote ledger verified  never: run `cortex vote-ledger verify`" in before
    assert any(re.match(r"holds +3 entries, 1 vote, 1 agent; last entry at ", line) for line in after)
    assert "accepts votes         yes" in after
    assert "ledger verified       never: run `cortex ledger verify`" in after
    assert any(re.match(r"vote ledger verified  20\S+Z \(\d+s\), valid$", line) for line in after)
