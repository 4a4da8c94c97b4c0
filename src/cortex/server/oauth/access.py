"""The scope and projects that `oidc.rules` give to a person."""

from collections.abc import Iterable

from cortex.errors import Forbidden
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.permissions import SCOPES, Scope
from cortex.server.oauth.provider import Identity
from cortex.settings.access_rules import AccessRule
from cortex.trust.access.grants import GrantAccess, logger

LOGGED_GROUPS_MAX = 20


class ProjectRefused(Forbidden):
    """The person may sign in, but not with the default project that they chose."""


def choose_scope(requested: Iterable[str]) -> Scope:
    """Return the highest of Cortex's scopes in an OAuth request, or the default."""
    names = set(requested)
    return next((scope for scope in reversed(SCOPES) if scope in names), "write")


def limit_scope(*scopes: Scope) -> Scope:
    return min(scopes, key=SCOPES.index)


def list_included_scopes(scope: Scope) -> list[str]:
    return list(SCOPES[: SCOPES.index(scope) + 1])


def decide_access(rules: list[AccessRule], person: Identity, scope_limit: Scope, project: str | None) -> GrantAccess:
    """Return the person's highest scope in `project`, or in any, with all projects in which they have that scope.

    The projects of weaker rules are read-only, because the grant's scope would widen those rules. Raises Forbidden.
    """
    matching = [rule for rule in rules if _matches(rule, person)]
    covering = [rule for rule in matching if project is None or ProjectAccess(tuple(rule.projects)).includes(project)]
    missing = _describe_missing_claims(rules, person)
    if missing and not person.has_id_token:
        cause = f"the provider sent no new ID token, and its userinfo has {missing}"
        if not covering:
            raise Forbidden(f"cannot confirm the access of {person.name}: {cause}")
        logger.warning("some rules cannot be checked", extra={"person": person.name, "reason": cause})
    if not matching:
        logger.warning("no rule matches", extra={"person": person.name, "groups": person.groups[:LOGGED_GROUPS_MAX]})
        cause = f" (the provider sent {missing})" if missing else ""
        raise Forbidden(f"{person.name} matches no access rule{cause}", "ask the server's admin to check oidc.rules")
    if not covering:
        allowed = ", ".join(_list_projects(matching))
        raise ProjectRefused(f"{person.name} has no access to the project {project!r}", f"choose from {allowed}")
    scope = limit_scope(scope_limit, choose_scope(rule.scope for rule in covering))
    projects = _list_projects(rule for rule in matching if scope in list_included_scopes(rule.scope))
    if "*" in projects:
        return GrantAccess(person.name, scope, None)
    with_scope = ProjectAccess(tuple(projects))
    read_projects = tuple(pattern for pattern in _list_projects(matching) if not with_scope.includes(pattern))
    return GrantAccess(person.name, scope, projects, read_projects)


def _matches(rule: AccessRule, person: Identity) -> bool:
    if rule.kind == "group":
        return rule.name in person.groups
    if person.email is None:
        return False
    if rule.kind == "email":
        return rule.name.lower() == person.email
    return person.email.endswith(f"@{rule.name.lower()}")


def _list_projects(rules: Iterable[AccessRule]) -> list[str]:
    return sorted({project for rule in rules for project in rule.projects})


def _describe_missing_claims(rules: list[AccessRule], person: Identity) -> str:
    missing = []
    if not person.groups and any(rule.kind == "group" for rule in rules):
        missing.append("no groups")
    if person.email is None and any(rule.kind != "group" for rule in rules):
        missing.append("no verified email address")
    return " and ".join(missing)
