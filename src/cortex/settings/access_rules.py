"""The rules in `oidc.rules`, which give groups, email domains and addresses a scope in some projects."""

import shlex
from typing import Literal, NamedTuple, cast

from cortex.base import limits
from cortex.errors import Invalid

_HINT = "write group:NAME, domain:NAME or email:ADDRESS, a scope and projects, as in 'group:dev write acme/*'"


class AccessRule(NamedTuple):
    """One rule. `kind` is group, domain or email."""

    kind: str
    name: str
    scope: Literal["read", "write", "admin"]
    projects: list[str]


def parse_rule(text: str) -> AccessRule:
    """Parse a rule. Double quotes keep a name with spaces together."""
    words = shlex.shlex(text, posix=True)
    words.whitespace_split = True
    words.quotes = '"'
    words.commenters = ""
    words.escape = ""  # Active Directory's group names contain a backslash
    try:
        who, scope, *projects = words
    except ValueError:
        raise Invalid(f"the rule {text[:80]!r} is incomplete", _HINT) from None
    kind, _, name = who.partition(":")
    if fault := _find_fault(kind, name, scope, projects):
        raise Invalid(f"the rule {text[:80]!r} {fault}", _HINT)
    return AccessRule(kind, name, cast("Literal['read', 'write', 'admin']", scope), projects)


def _find_fault(kind: str, name: str, scope: str, projects: list[str]) -> str | None:
    if kind not in {"group", "domain", "email"} or not name:
        return "names no group, domain or email address"
    if kind != "group" and ("*" in name or ("@" in name) != (kind == "email")):
        return f"has an invalid {kind}"
    if scope not in {"read", "write", "admin"}:
        return f"has the scope {scope[:40]!r} instead of read, write or admin"
    if not projects:
        return "names no project (* allows all)"
    if {"read", "write", "admin"} & set(projects[:-1]) or ("*" in projects and len(projects) > 1):
        return "looks like several rules (separate rules with commas, and put a project named like a scope last)"
    if any("," in project or not 0 < len(project) <= limits.NAME_CHARS_MAX for project in projects):
        return "has an invalid project (separate projects with spaces)"
    return None
