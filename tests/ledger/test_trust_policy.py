"""How a witness parses trust files: log lines, ignored lines and errors."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cortex.base import limits
from cortex.errors import Invalid
from cortex.ledger.checkpoint import Signer
from cortex.trust.witness_server import protocol
from cortex.trust.witnesses.cosignature import WitnessSigner

ORIGIN = "example.org/log"
LOG = Signer(ORIGIN, bytes([1]) * 32)
LOG_LINE = f"log {LOG.vkey}"
WITNESS = WitnessSigner("X1.example", bytes([10]) * 32).vkey


def test_logs_may_share_a_key_but_not_be_listed_twice() -> None:
    other = Signer("example.org/other", LOG.seed)

    logs = protocol.parse_logs(f"{LOG_LINE}\nlog {other.vkey} https://example.org/\n")

    assert [(log.name, log.vkey) for log in logs] == [(ORIGIN, LOG.vkey), ("example.org/other", other.vkey)]
    with pytest.raises(Invalid, match="line 2: duplicate key"):
        protocol.parse_logs(f"{LOG_LINE}\n{LOG_LINE}\n")


def test_verifier_only_lines_are_ignored() -> None:
    lines = [f"genesis {'ab' * 32}", f"witness w {WITNESS}", "group all any w", "quorum all", "threshold 1"]

    logs = protocol.parse_logs("\n".join([LOG_LINE, *lines, ""]))

    assert [(log.name, log.vkey) for log in logs] == [(ORIGIN, LOG.vkey)]


def test_blank_lines_and_comments_are_allowed() -> None:
    logs = protocol.parse_logs(f"# é\n\n \t \n\t{LOG_LINE} \thttps://log.example/ \n  # {LOG_LINE}\n")

    assert [(log.name, log.vkey) for log in logs] == [(ORIGIN, LOG.vkey)]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("log", "got 0"),
        (f"{LOG_LINE} u v", "got 3"),
        (f"quorum none\nlog {WITNESS}", "line 2: the key of X1.example is not an Ed25519 log key"),
        (f"log {LOG.vkey[:-1]}", "invalid verifier key"),
        ("Log x", "line 1: unknown keyword 'Log'"),
        ("quorum\u00a0none", "unknown keyword"),
        ("quorum none\r\n", "U+000D"),
        ("quorum\x0bnone", "U+000B"),
        ("quorum none\x00", "U+0000"),
        ("quorum none\x7f", "U+007F"),
        ("#" * (limits.TRUST_FILE_BYTES_MAX + 1), "characters"),
    ],
)
def test_invalid_line_is_refused_with_its_number(text: str, said: str) -> None:
    with pytest.raises(Invalid) as refused:
        protocol.parse_logs(text)

    assert said in refused.value.message
    assert refused.value.hint


def test_number_of_logs_is_limited() -> None:
    def keys(count: int) -> str:
        return "".join(f"log {Signer(ORIGIN, n.to_bytes(32)).vkey}\n" for n in range(count))

    assert len(protocol.parse_logs(keys(protocol.TRUST_NAMES_MAX))) == protocol.TRUST_NAMES_MAX
    with pytest.raises(Invalid, match=f"line {protocol.TRUST_NAMES_MAX + 1}: more than"):
        protocol.parse_logs(keys(protocol.TRUST_NAMES_MAX + 1))


@given(st.text(st.sampled_from("logquruminesthdy wp\n#+=\tA1aX-")) | st.text())
def test_arbitrary_text_parses_or_raises_invalid(text: str) -> None:
    with suppress(Invalid):
        assert [log for log in protocol.parse_logs(text) if not log.name] == []
