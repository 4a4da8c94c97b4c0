"""The projects that a caller may access: all of them, or those whose names match a pattern."""

import unicodedata
from typing import Any

import msgspec

from cortex.base.project_patterns import match_globs, to_glob
from cortex.base.user_projects import USER_PROJECT_GLOB, is_user_project

# Sorts after every character, because no UTF-8 text has this byte.
_PAST = "CAST(x'ff' AS TEXT)"


class ProjectAccess:
    """A set of project name patterns, in which `*` is the only wildcard. None allows all projects.

    A request may narrow the set to the names that begin with a literal `prefix`, and leave out `hidden` names. With
    `hides_app_users`, it also leaves out the projects of an application's users. A hidden name such as `acme/` stands
    for all that begin with it.
    """

    def __init__(
        self,
        patterns: tuple[str, ...] | None = None,
        prefix: str = "",
        hidden: tuple[str, ...] = (),
        *,
        hides_app_users: bool = False,
    ) -> None:
        # Project names are stored in NFC, but some systems produce decomposed input.
        self.patterns = patterns and tuple(unicodedata.normalize("NFC", pattern) for pattern in patterns)
        self.prefix = unicodedata.normalize("NFC", prefix)
        self.hidden = hidden
        self.hides_app_users = hides_app_users

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ProjectAccess) and vars(other) == vars(self)

    def __hash__(self) -> int:
        return hash((self.patterns, self.prefix, self.hidden, self.hides_app_users))

    def __repr__(self) -> str:
        return f"ProjectAccess({self.patterns!r}, {self.prefix!r}, {self.hidden!r}, {self.hides_app_users!r})"

    @property
    def limited(self) -> bool:
        return self.hides_app_users or self._limits_names

    @property
    def _limits_names(self) -> bool:
        return self.patterns is not None or bool(self.prefix or self.hidden)

    def hide(self, names: tuple[str, ...]) -> ProjectAccess:
        """Return this access with exactly these names hidden."""
        if names == self.hidden:
            return self
        return ProjectAccess(self.patterns, self.prefix, names, hides_app_users=self.hides_app_users)

    def is_hidden(self, project: str) -> bool:
        return project in self.hidden or project[: project.find("/") + 1] in self.hidden

    def includes(self, project: str) -> bool:
        """Check whether a project name is accessible. The project need not exist."""
        if not project.startswith(self.prefix) or self.is_hidden(project):
            return False
        if self.hides_app_users and is_user_project(project):
            return False
        return self.patterns is None or match_globs(map(to_glob, self.patterns), project)

    def to_sql(self, column: str) -> tuple[str, dict[str, Any]]:
        """Return a condition that can use the index of names, which a GLOB with a bound pattern cannot."""
        condition, bindings = self._build_names_sql(column)
        if self.hides_app_users:
            condition = f"({condition} AND {column} NOT GLOB '{USER_PROJECT_GLOB}')"
        return condition, bindings

    def _build_names_sql(self, column: str) -> tuple[str, dict[str, Any]]:
        if not self._limits_names:
            return "1", {}
        bindings: dict[str, Any] = {}
        tests = []
        for number, pattern in enumerate(("*",) if self.patterns is None else self.patterns):
            name = f"reach_{number}"
            start, wildcard, _ = pattern.partition("*")
            if not wildcard and pattern.startswith(self.prefix):
                bindings[name] = pattern
                tests.append(f"{column} = :{name}")
            elif wildcard and (start.startswith(self.prefix) or self.prefix.startswith(start)):
                bindings[name] = max(start, self.prefix, key=len)
                bindings[f"{name}_glob"] = to_glob(pattern)
                tests.append(f"{column} >= :{name} AND {column} < :{name} || {_PAST} AND {column} GLOB :{name}_glob")
        condition = f"({' OR '.join(tests) or '0'})"
        if self.hidden:
            bindings["reach_hidden"] = msgspec.json.encode(self.hidden).decode()
            hidden = "(SELECT value FROM json_each(:reach_hidden))"
            owner = f"substr({column}, 1, instr({column}, '/'))"
            condition = f"({condition} AND {column} NOT IN {hidden} AND {owner} NOT IN {hidden})"
        return condition, bindings


EVERYWHERE = ProjectAccess()
