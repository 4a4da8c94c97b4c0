"""The rule for secrets in each field of a fact. Writes, imports and the audit share it.

In application data and in identifiers, only recognisable credentials count. Elsewhere any random string does too.
"""

from cortex.base.sensitive import credentials
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sensitive.match import Match, remove_overlaps
from cortex.base.user_projects import is_user_project
from cortex.memory.facts import application_data

_IDENTIFIER_FIELDS = frozenset({"thread", "key", "tags"})
# The type and thread of the turns in an adapter's session.
_SESSION_TURN = ("message", "conversation")
_STRING = r'"(?:[^"\\]|\\.)*+"'
# A JSON member such as `user_id`, `fileIds` or `customer`, with a string or a list of strings.
_ID_MEMBER = compile_lazily(
    r'(?<!\\)"(?:(?:[\w.-]{0,64}[_.-])?(?i:id|uid|uuid|guid|sub|user|owner|customer|tenant)|\w{1,64}(?:Id|ID|Uid))s?"'
    rf": ?(?:{_STRING}|\[(?:{_STRING},? ?)*+\])"
)


def is_application_data(project: str, kind: str, thread: str | None) -> bool:
    return kind in application_data.TYPES or (kind, thread) == _SESSION_TURN or is_user_project(project)


def find_secrets(field: str, text: str, *, in_application: bool) -> tuple[Match, ...]:
    """Return the secrets in the text of a field. `meta` and `tags` are JSON."""
    if in_application or field in _IDENTIFIER_FIELDS:
        return credentials.find_recognisable(text)
    if field != "meta":
        return credentials.find(text)
    without_ids = _ID_MEMBER().sub(lambda member: " " * len(member[0]), text)
    return remove_overlaps([*credentials.find_recognisable(text), *credentials.find(without_ids)])
