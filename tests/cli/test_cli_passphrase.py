"""A locked admin key prompts for its passphrase on a terminal. Otherwise the error names the variable to set."""

import os
import pty
import sys

import pytest
from nacl.pwhash import argon2id
from tests.cli.argv import drive

import forked
from cortex.trust.votes.keys import admin_key

pytestmark = pytest.mark.skipif(os.name == "nt", reason="needs a pseudo-terminal")

SECRET = "a long secret of several words"
EASY = admin_key.KdfCost(argon2id.OPSLIMIT_MIN, argon2id.MEMLIMIT_MIN)


def _at_terminal(answer: str, *words: str) -> tuple[int, str]:
    mine, theirs = pty.openpty()
    child = forked.Popen(
        [sys.executable, "-m", "cortex", *words], stdin=theirs, stdout=theirs, stderr=theirs, start_new_session=True
    )
    os.close(theirs)
    told = b""
    while b"Passphrase" not in told:
        told += os.read(mine, 4096)
    os.write(mine, f"{answer}\n".encode())
    while True:
        try:
            told += os.read(mine, 4096)
        except OSError:  # the other end is closed
            break
    os.close(mine)
    return child.wait(), told.decode()


def test_terminal_prompts_for_the_passphrase(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_AGENT", "ana")
    drive(["init"])
    with monkeypatch.context() as named:
        named.setenv("CORTEX_ADMIN_PASSPHRASE", SECRET)
        named.setattr(admin_key, "KdfCost", lambda: EASY)
        drive(["admin", "lock"])

    refused, _, why = drive(["agent", "add", "bob", "--trust", "trusted"])
    code, told = _at_terminal(SECRET, "agent", "add", "bob", "--trust", "trusted")
    wrong, said = _at_terminal("not that", "agent", "add", "eve", "--trust", "trusted")

    assert refused == 1
    assert b"CORTEX_ADMIN_PASSPHRASE" in why
    assert code == 0
    assert "trusted" in told
    assert SECRET not in told
    assert wrong == 1
    assert b"eve" not in drive(["agent", "list"])[1]
    assert "wrong" in said or "passphrase" in said
