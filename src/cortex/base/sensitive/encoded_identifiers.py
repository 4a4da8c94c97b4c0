"""Detection of base64 identifiers, which look random but are not secret."""

import binascii

from cortex.base.sensitive.lazy_pattern import compile_lazily

_URL_SAFE = str.maketrans("-_", "+/")
_ENCODED_CHARS_MIN = 16
# A word before the encoded part, as in `users/…` and `order_…`.
_PREFIX = compile_lazily(r"[A-Za-z]{0,16}[0-9]?[/_-]")
_SUFFIX = compile_lazily(r"/[a-z]{3,16}\Z")
# GitHub's node ids: a type, then a MessagePack array that begins with 0 and a number.
_NODE_ID = compile_lazily(r"[A-Z]{1,8}_(?:k[gw]|l[AQ])D[NOP]")
# A readable label before binary data, as in `cursor:v2:…`.
_LABELLED_DATA = compile_lazily(r"[a-z]{4,}:v[0-9]:")


def is_identifier(run: str) -> bool:
    """Check whether a run of base64 or base64url decodes to readable text or is a known kind of id."""
    run = _SUFFIX().sub("", run.rstrip("="))
    while len(run) >= _ENCODED_CHARS_MIN:
        if _NODE_ID().match(run) or _decodes_to_text(run):
            return True
        prefix = _PREFIX().match(run)
        if prefix is None:
            break
        run = run[prefix.end() :]
    return False


def _decodes_to_text(run: str) -> bool:
    decodable = run[:-1] if len(run) % 4 == 1 else run
    try:
        data = binascii.a2b_base64(decodable.translate(_URL_SAFE) + "==")
        if _LABELLED_DATA().match(data.decode("latin-1")):
            return True
        # `echo` adds a line break, and UTF-16 adds a zero byte to each letter.
        return data.translate(None, b"\0\t\r\n").decode().isprintable()
    except ValueError:
        return False
