"""The caveat on a fact whose path or script is gone from the repository, and the record that it is still true."""

from collections.abc import Mapping, Sequence
from contextvars import ContextVar
from types import MappingProxyType
from typing import Any

from cortex.base.quoting import format_label
from cortex.memory.gate import labels
from cortex.memory.model import Fact

# The `meta` key with the gone names despite which a fact was confirmed.
KEPT_KEY = "cortex.kept"
GONE_NAMES_MAX = 100
SHOWN_NAMES_MAX = 3
# While `list --stale` or `audit` runs, this holds the gone names by fact id. `cortex.repository` sets it.
FOUND: ContextVar[Mapping[str, list[str]]] = ContextVar("gone_names", default=MappingProxyType({}))
# The gone names of this machine's own projects, while a request for all projects runs on the client of a connection.
UNCONNECTED: ContextVar[Mapping[str, list[str]]] = ContextVar("unconnected_gone_names", default=MappingProxyType({}))

_SHOWN_CHARS_MAX = 120


def describe_names(names: Sequence[str], limit: int = GONE_NAMES_MAX) -> str:
    return labels.describe("gone", _join_names(names, limit))


def _join_names(names: Sequence[str], limit: int) -> str:
    shown = ", ".join(format_label(name, _SHOWN_CHARS_MAX) for name in names[:limit])
    return shown + (f" +{len(names) - limit}" if len(names) > limit else "")


def mark_fact(fact: Fact, names: Sequence[str] | None) -> Fact:
    if not names:
        return fact
    return labels.add_state(labels.omit_state(fact, "gone"), "gone", _join_names(names, SHOWN_NAMES_MAX))


def drop_kept(fact: Fact, names: Sequence[str]) -> list[str]:
    kept = _read_kept(fact.meta)
    return [name for name in dict.fromkeys(names) if name not in kept][:GONE_NAMES_MAX]


def keep_names(fact: Fact, names: Sequence[str], text: str | None) -> dict[str, Any] | None:
    """Return the `meta` for a revision that confirms a fact despite its gone names, or None if it needs no change.

    With a new `text`, only the names on rewritten lines count. Correcting one line of a section confirms no other.
    """
    if text is not None and text != fact.content:
        untouched = "\n".join(set(text.splitlines()) & set(fact.content.splitlines()))
        names = [name for name in names if name in text and name not in untouched]
    if not names:
        return None
    return {**(fact.meta or {}), KEPT_KEY: [*_read_kept(fact.meta), *names]}


def _read_kept(meta: Mapping[str, Any] | None) -> list[Any]:
    kept = (meta or {}).get(KEPT_KEY)
    return kept if isinstance(kept, list) else []
