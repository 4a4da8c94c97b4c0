"""The parser for trust files, which list the logs that a witness accepts.

Lines meant for verifiers (C2SP tlog-policy) are ignored here, and only `verify.py` reads them. The output of `cortex
vote-ledger checkpoint` is therefore a valid trust file.
"""

import re
from dataclasses import dataclass

from cortex.base import limits
from cortex.errors import Invalid
from cortex.ledger import checkpoint as checkpoints

TRUST_NAMES_MAX = 256

_CONTROL = re.compile("[\x00-\x08\x0b-\x1f\x7f]")
_BLANK = re.compile("[ \t]+")
_OTHER_LINES = ("genesis", "witness", "group", "quorum", "threshold")


@dataclass(frozen=True, slots=True)
class TrustedKey:
    """A trusted signing key of a log. `name` is the log's origin."""

    name: str
    vkey: str


def parse_logs(text: str) -> tuple[TrustedKey, ...]:
    if len(text) > limits.TRUST_FILE_BYTES_MAX:
        raise Invalid(
            f"the trust file is too long: {len(text)} characters", f"the limit is {limits.TRUST_FILE_BYTES_MAX}"
        )
    logs: list[TrustedKey] = []
    known: set[tuple[str, bytes]] = set()
    for number, line in enumerate(text.split("\n"), start=1):
        try:
            words = _split_words(line)
            if words and words[0] == "log":
                logs.append(_parse_log_line(words[1:], known))
            elif words and words[0] not in _OTHER_LINES:
                lines = ", ".join(("log", *_OTHER_LINES))
                raise Invalid(f"unknown keyword {ascii(words[0])[:80]}", f"start each line with one of: {lines}")
        except Invalid as error:
            raise Invalid(f"line {number}: {error.message}", error.hint) from None
    return tuple(logs)


def _split_words(line: str) -> list[str]:
    control = _CONTROL.search(line)
    if control is not None:
        raise Invalid(f"unexpected control character U+{ord(control[0]):04X}", "use LF line endings, spaces and tabs")
    stripped = line.strip(" \t")
    return [] if not stripped or stripped.startswith("#") else _BLANK.split(stripped)


def _parse_log_line(words: list[str], known: set[tuple[str, bytes]]) -> TrustedKey:
    if len(words) not in {1, 2}:
        raise Invalid(f"expected 1 or 2 words after `log`, got {len(words)}", "the form is log <vkey> [<url>]")
    key = checkpoints.parse_vkey(words[0])
    # A node signs all its logs with one key, so only the same key under the same origin is a duplicate.
    if (key.name, key.public) in known:
        raise Invalid("duplicate key", "list each key once")
    if len(known) >= TRUST_NAMES_MAX:
        raise Invalid(f"more than {TRUST_NAMES_MAX} logs", "split the file")
    known.add((key.name, key.public))
    return TrustedKey(key.name, words[0])
