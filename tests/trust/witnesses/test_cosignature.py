"""Cosignatures of witnesses against the specification's example, a second implementation and forgeries."""

import base64
import hashlib

import pytest
from hypothesis import given
from hypothesis import strategies as st
from nacl.signing import SigningKey

from cortex.base import limits
from cortex.errors import Corrupt, CortexError, Invalid
from cortex.ledger import checkpoint
from cortex.ledger.checkpoint import Checkpoint, Signer
from cortex.trust.witnesses import cosignature
from cortex.trust.witnesses.cosignature import WitnessSigner

# The example of C2SP tlog-cosignature. Its keys are not published.
BODY = "example.com/behind-the-sofa\n20852163\nCsUYapGGPo4dkMgIAUqom/Xajj7h2fB2MPA3j2jxq2I=\n"
LOG_LINE = "— example.com/behind-the-sofa Az3grlgtzPICa5OS8npVmf1Myq/5IZniMp+ZJurmRDeOoRDe4URYN7u5/Zhcyv2q1gGzGku9nTo+zyWE+xeMcTOAYQ8=\n"
WITNESS_LINE = "— witness.example.com/w1 jWbPPwAAAABkGFDLEZMHwSRaJNiIDoe9DYn/zXcrtPHeolMI5OWXEhZCB9dlrDJsX3b2oyin1nPZqhf5nNo0xUe+mbIUBkBIfZ+qnA==\n"
AT = 1679315147

LOG = Signer("example.org/log", b"\x01" * 32)
WITNESS = WitnessSigner("witness.example.com/w1", b"\x02" * 32)
NOTE = checkpoint.sign(Checkpoint(LOG.name, 7, hashlib.sha256(b"root").digest()), LOG)
LINE = cosignature.cosign(NOTE, WITNESS, AT)
COSIGNED = NOTE + LINE


def test_published_note_has_a_signature_and_a_cosignature() -> None:
    _, (log, witness) = checkpoint.parse(f"{BODY}\n{LOG_LINE}{WITNESS_LINE}")

    assert len(log.signature) == 64
    assert len(witness.signature) == 72
    assert witness.key_id.hex() == "8d66cf3f"
    assert int.from_bytes(witness.signature[:8], "big") == AT
    assert cosignature.add_lines(f"{BODY}\n{LOG_LINE}", [WITNESS_LINE]) == f"{BODY}\n{LOG_LINE}{WITNESS_LINE}"


def test_signature_line_matches_the_specification() -> None:
    key = SigningKey(b"\x02" * 32)
    key_id = hashlib.sha256(b"witness.example.com/w1\n\x04" + bytes(key.verify_key)).digest()[:4]
    signed = key.sign(b"cosignature/v1\ntime 1679315147\n" + BODY.encode()).signature

    line = cosignature.cosign(f"{BODY}\n{LOG_LINE}", WITNESS, AT)

    by_hand = base64.b64encode(key_id + AT.to_bytes(8, "big") + signed).decode()
    assert f"— witness.example.com/w1 {by_hand}\n" == line
    raw = base64.b64encode(b"\x04" + bytes(key.verify_key)).decode()
    assert WITNESS.vkey == f"witness.example.com/w1+{key_id.hex()}+{raw}"


@given(st.integers(0, 2**63 - 1))
def test_verification_returns_the_cosignature_time(at: int) -> None:
    note = cosignature.add_lines(NOTE, [cosignature.cosign(NOTE, WITNESS, at)])

    assert at == cosignature.verify_cosignature(note, WITNESS.vkey)
    assert checkpoint.parse(NOTE)[0] == checkpoint.verify(note, [LOG.vkey], origin=LOG.name)


@pytest.mark.parametrize("at", [-1, 2**63])
def test_out_of_range_time_is_not_signed(at: int) -> None:
    with pytest.raises(Invalid):
        cosignature.cosign(NOTE, WITNESS, at)


def test_time_above_the_maximum_is_corrupt() -> None:
    raw = WITNESS.key.key_id + b"\xff" * 8 + b"\0" * 64

    with pytest.raises(Corrupt, match="has an invalid time"):
        cosignature.find_cosignature_time(f"{NOTE}— {WITNESS.name} {base64.b64encode(raw).decode()}\n", WITNESS.vkey)


def test_missing_and_invalid_cosignatures_are_distinguished() -> None:
    other = WitnessSigner("other.example", b"\x03" * 32)

    assert None is cosignature.find_cosignature_time(COSIGNED, other.vkey)
    with pytest.raises(Corrupt, match=r"no cosignature by other\.example"):
        cosignature.verify_cosignature(COSIGNED, other.vkey)
    with pytest.raises(Corrupt, match="invalid signature"):
        cosignature.find_cosignature_time(COSIGNED.replace("\n7\n", "\n8\n"), WITNESS.vkey)


def test_first_of_several_cosignatures_counts_and_all_must_be_valid() -> None:
    later = cosignature.cosign(NOTE, WITNESS, AT + 60)
    forged = cosignature.cosign(NOTE.replace("\n7\n", "\n8\n"), WITNESS, AT - 60)

    assert cosignature.verify_cosignature(NOTE + later + LINE, WITNESS.vkey) == AT
    with pytest.raises(Corrupt, match="invalid signature"):
        cosignature.verify_cosignature(NOTE + LINE + forged, WITNESS.vkey)


def test_log_and_witness_keys_are_not_interchangeable() -> None:
    log_of_same_seed = Signer(WITNESS.name, WITNESS.seed)

    with pytest.raises(Invalid, match="not an Ed25519 witness key"):
        cosignature.parse_witness_vkey(log_of_same_seed.vkey)
    with pytest.raises(Invalid, match="not an Ed25519 log key"):
        checkpoint.parse_vkey(WITNESS.vkey)
    assert WITNESS.key == cosignature.parse_witness_vkey(WITNESS.vkey)
    assert None is cosignature.find_cosignature_time(checkpoint.sign_text(BODY, log_of_same_seed), WITNESS.vkey)


def test_witness_hides_its_seed_and_requires_a_valid_name() -> None:
    assert "seed" not in repr(WITNESS)
    assert repr(WITNESS.seed) not in repr(WITNESS)
    for name, seed in (("a b", b"\x02" * 32), ("a", b"\x02" * 31)):
        with pytest.raises(Invalid):
            WitnessSigner(name, seed)


def test_only_checkpoints_are_cosigned() -> None:
    with pytest.raises(Corrupt):
        cosignature.cosign(checkpoint.sign_text("any text\n", LOG), WITNESS, AT)


def test_lines_are_added_once_per_key() -> None:
    again = cosignature.add_lines(COSIGNED, [LINE, cosignature.cosign(NOTE, WITNESS, AT + 1), LINE.rstrip("\n")])

    assert again == COSIGNED
    assert cosignature.add_lines(NOTE, [LINE.rstrip("\n"), LINE]) == COSIGNED


@pytest.mark.parametrize(
    "line",
    ["", "\n", LINE + "\n", LINE + LINE, "\n" + LINE, LINE[2:], LINE.replace("— ", "- "), LINE[:-3] + "\n", "— a b\n"],
)
def test_a_malformed_line_is_not_added(line: str) -> None:
    with pytest.raises(Corrupt):
        cosignature.add_lines(NOTE, [line])


def test_signature_lines_per_note_are_limited() -> None:
    lines = [
        cosignature.cosign(NOTE, WitnessSigner(f"w{n}", b"\x05" * 32), AT) for n in range(limits.NOTE_SIGNATURES_MAX)
    ]

    assert len(checkpoint.parse(cosignature.add_lines(NOTE, lines[:-1]))[1]) == limits.NOTE_SIGNATURES_MAX
    with pytest.raises(Corrupt, match="too many signatures: 65"):
        cosignature.add_lines(NOTE, lines)


@given(st.data())
def test_no_changed_note_is_cosigned(data: st.DataObject) -> None:
    at = data.draw(st.integers(0, len(COSIGNED) - 1))
    changed = COSIGNED[:at] + data.draw(st.text(max_size=3)) + COSIGNED[at + data.draw(st.integers(0, 3)) :]

    try:
        cosignature.verify_cosignature(changed, WITNESS.vkey)
    except CortexError:
        return

    assert checkpoint.parse(NOTE)[0] == checkpoint.parse(changed)[0]
