"""The names of the projects that hold the facts of an application's users.

The ledger keeps a project's name forever, so the name has a digest of the user's id instead of the id itself. The
digest also keeps ids apart that differ only in case, spacing or Unicode form.
"""

import re

from cortex.errors import Invalid

DEFAULT_PREFIX = "users"
PREFIX_CHARS_MAX = 64

_DIGEST_CHARS = 32
_MARK = "/id="
_PREFIX = rf"[a-z0-9][a-z0-9._/-]{{0,{PREFIX_CHARS_MAX - 1}}}"
_NAME = rf"{_PREFIX}{_MARK}[0-9a-f]{{{_DIGEST_CHARS}}}"
# The same names as a pattern for SQL, with any prefix.
USER_PROJECT_GLOB = f"?*{_MARK}{'[0-9a-f]' * _DIGEST_CHARS}"


def make_user_project(user_id: object, prefix: str = DEFAULT_PREFIX) -> str:
    """Return the project of a user. An empty id is refused, because all who lack an id would share that memory."""
    import hashlib  # imported late for fast start-up

    if not isinstance(user_id, str):
        raise Invalid(f"invalid user id of type {type(user_id).__name__}", "pass a string, such as `str(user.id)`")
    if not user_id:
        raise Invalid("the user id is empty", "pass the id that your application has for this user")
    digest = hashlib.sha256(user_id.encode(errors="surrogatepass")).hexdigest()
    return make_name_start(prefix) + digest[:_DIGEST_CHARS]


def make_name_start(prefix: object) -> str:
    """Return the text that precedes the digest in the names of an application's projects."""
    if not isinstance(prefix, str) or not re.fullmatch(_PREFIX, prefix):
        raise Invalid(
            f"invalid prefix {prefix!r:.80}",
            f"use up to {PREFIX_CHARS_MAX} lower-case letters, digits and `._/-`, starting with a letter or digit",
        )
    return prefix + _MARK


def is_user_project(name: str) -> bool:
    return _MARK in name and re.fullmatch(_NAME, name) is not None
