"""Checks of a client's files: whether its model sees Cortex's tools, and which of them run without a prompt."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple, TypeAlias

from cortex.errors import CortexError
from cortex.integrations import json_edit, mcp_entry, reversible_edit, toml_edit
from cortex.integrations.clients import ClientProgram
from cortex.integrations.config_paths import MachinePaths, Scope, list_files
from cortex.integrations.json_edit import Json, get_elements, get_members, get_value
from cortex.integrations.mcp_entry import SERVER_NAME
from cortex.integrations.tool_permissions import APPROVAL_KEY, APPROVED, qualify_name
from cortex.settings import Settings

# The tools that a user can allow. They only read facts or add to their history. None runs a command or writes a file.
_MEMORY_TOOLS = ("recall", "search", "show", "store", "revise", "vote")
_CODE_TOOLS = ("code_search", "code_show", "code_callers")
ALLOWABLE_TOOLS = tuple(f"cortex_{name}" for name in (*_MEMORY_TOOLS, *_CODE_TOOLS))

Decision: TypeAlias = Literal["allow", "ask", "deny"]
# `deferred`: the entry lacks the visibility field. `declined`: the user set another value. `too_many`: the entry offers
# the tool set `all`.
Visibility: TypeAlias = Literal["visible", "deferred", "declined", "too_many", "unknown"]

_STRICTNESS: tuple[Decision, ...] = ("allow", "ask", "deny")
_POLICY_DECISIONS: dict[str, Decision] = {"allow": "allow", "ask_user": "ask", "deny": "deny"}
_DEFAULT_MODE_KEY, _AUTOMATIC = "default_tools_approval_mode", "auto"
# These clients read per-tool visibility flags. With the set `all`, the server flags its default tools itself.
_READS_TOOL_MARKS = frozenset({"claude-code"})
_NEVER_DEFERS = frozenset({"gemini"})


class ToolRule(NamedTuple):
    """A client's decision about a tool, and the file that sets it."""

    decision: Decision
    path: Path


class ToolAccess(NamedTuple):
    """The tools' visibility, the rule (if any) for each allowable tool, and other entries that start Cortex.

    `asks_by_default` is true if the client asks before running a tool that no rule covers. `offers_all` is true if the
    server has the tool set `all`.
    """

    visibility: Visibility
    rules: dict[str, ToolRule | None]
    other_names: list[str]
    asks_by_default: bool
    offers_all: bool

    def list_tools(self, decision: Decision | None) -> tuple[str, ...]:
        return tuple(tool for tool, rule in self.rules.items() if (rule.decision if rule else None) == decision)

    def describe_restrictions(self) -> list[str]:
        tools: dict[ToolRule, list[str]] = {}
        for tool, rule in self.rules.items():
            if rule is not None and rule.decision != "allow":
                tools.setdefault(rule, []).append(tool)
        return [
            f"a rule in {rule.path} {'blocks' if rule.decision == 'deny' else 'asks before'} {', '.join(names)}"
            for rule, names in tools.items()
        ]


def read_access(
    host: ClientProgram,
    scope: Scope,
    machine: MachinePaths,
    config: Settings,
    text: str,
    planned: Mapping[Path, str],
) -> ToolAccess:
    """Determine the tool access for the server in the configuration `text`. Raises Invalid if it is damaged.

    The user's rules always count, and the project's rules count if `scope` is `project`. `planned` has the new content
    of files that are about to change.
    """
    entry = mcp_entry.read_entry(host, text)
    sets = mcp_entry.list_tool_sets(entry, config.mcp_tools)
    is_dotted = (get_value(entry, ("env", "CORTEX_MCP_TOOL_NAMES")) or config.mcp_tool_names) == "dotted"
    names = [*(_MEMORY_TOOLS if sets != {"code"} else ()), *(_CODE_TOOLS if sets & {"code", "all"} else ())]
    tools = [f"cortex{'.' if is_dotted else '_'}{name}" for name in names]
    documents = dict(_read_documents(host, scope, machine, planned))
    rules = {tool: _find_rule(host, tool, documents) for tool in tools}
    visibility = _read_visibility(host, get_members(entry), sets)
    other_names = mcp_entry.list_other_names(host, text)
    return ToolAccess(visibility, rules, other_names, _is_prompt_default(host, documents), "all" in sets)


def _is_prompt_default(host: ClientProgram, documents: Mapping[Path, Json]) -> bool:
    """In its default mode, Codex runs any tool whose annotations say that it is neither destructive nor open-world."""
    if host.approvals is None or host.approvals.style != "tables":
        return True
    default = _find_setting(host, documents, _DEFAULT_MODE_KEY)
    return default is not None and default[0] != _AUTOMATIC


def _find_setting(host: ClientProgram, documents: Mapping[Path, Json], *place: str) -> tuple[Json, Path] | None:
    """Return a value in the server's entry, and its file. A project's value overrides the user's."""
    values = [(get_value(each, (host.servers.key, SERVER_NAME, *place)), path) for path, each in documents.items()]
    return next(((value, path) for value, path in reversed(values) if value is not None), None)


def _read_visibility(host: ClientProgram, entry: dict[str, Json], sets: set[str]) -> Visibility:
    fields = mcp_entry.get_visibility_fields(host)
    if not fields:
        return "visible" if host.name in _NEVER_DEFERS else "unknown"
    if not fields.keys() <= entry.keys():
        if "all" not in sets:
            return "deferred"
        return "visible" if host.name in _READS_TOOL_MARKS else "too_many"
    for name, wanted in fields.items():
        is_in_list = isinstance(wanted, list) and all(each in get_elements(entry[name]) for each in wanted)
        if entry[name] != wanted and not is_in_list:
            return "declined"
    return "visible"


def _read_documents(
    host: ClientProgram, scope: Scope, machine: MachinePaths, texts: Mapping[Path, str]
) -> Iterator[tuple[Path, Json]]:
    """Yield the parsed rule files, the user's first. Unreadable files are skipped, as the client skips them."""
    approvals = host.approvals
    if approvals is None:
        return
    scopes: tuple[Scope, ...] = ("user", "project") if scope == "project" else ("user",)
    for each in scopes:
        paths = [
            *list_files(approvals.other_files, each, machine),
            *list_files(approvals.files, each, machine),
        ]
        if approvals.style == "policies" and each == "user":
            paths += sorted(paths[-1].parent.glob("*.toml"))
        for path in paths:
            with suppress(CortexError):
                text = texts[path] if path in texts else reversible_edit.read_text(path, marked=host.marked) or ""
                yield path, toml_edit.parse(text) if path.suffix == ".toml" else json_edit.parse(text, approvals.form)


def _find_rule(host: ClientProgram, tool: str, documents: Mapping[Path, Json]) -> ToolRule | None:
    if host.approvals is None:
        return None
    find = {"lists": _find_in_lists, "tables": _find_in_tables, "policies": _find_in_policies}[host.approvals.style]
    return find(host, tool, documents)


def _find_in_lists(host: ClientProgram, tool: str, documents: Mapping[Path, Json]) -> ToolRule | None:
    """Find the strictest matching rule in any file: deny beats ask, and ask beats allow."""
    name, server = qualify_name(host, tool), f"mcp__{SERVER_NAME}"
    for decision in reversed(_STRICTNESS):
        for path, document in documents.items():
            for pattern in map(str, get_elements(get_value(document, ("permissions", decision)))):
                # Claude Code ignores an allow rule whose wildcard covers the server's name.
                counts = decision != "allow" or pattern.startswith(f"{server}__")
                if pattern == server or (counts and fnmatchcase(name, pattern)):
                    return ToolRule(decision, path)
    return None


def _find_in_tables(host: ClientProgram, tool: str, documents: Mapping[Path, Json]) -> ToolRule | None:
    """Find a tool's rule in Codex's tables. The tool's own mode overrides the server's default."""
    find = partial(_find_setting, host, documents)
    if (switch := find("enabled")) and switch[0] is False:
        return ToolRule("deny", switch[1])
    if (disabled := find("disabled_tools")) and tool in get_elements(disabled[0]):
        return ToolRule("deny", disabled[1])
    if (enabled := find("enabled_tools")) and tool not in get_elements(enabled[0]):
        return ToolRule("deny", enabled[1])
    if mode := find("tools", tool, APPROVAL_KEY):
        return ToolRule("allow" if mode[0] in (APPROVED, _AUTOMATIC) else "ask", mode[1])
    default = find(_DEFAULT_MODE_KEY)
    return ToolRule("allow", default[1]) if default and default[0] == APPROVED else None


def _find_in_policies(host: ClientProgram, tool: str, documents: Mapping[Path, Json]) -> ToolRule | None:
    """Find the rule with the highest priority. Settings count as rules, with Gemini CLI's priorities."""
    name = qualify_name(host, tool)
    ranked: list[tuple[float, ToolRule]] = []
    for path, document in documents.items():
        for rule in map(get_members, get_elements(get_value(document, ("rule",)))):
            decision, priority = _POLICY_DECISIONS.get(str(rule.get("decision"))), rule.get("priority")
            if decision is not None and isinstance(priority, int) and _matches_policy(rule, tool, name):
                ranked.append((priority, ToolRule(decision, path)))
        entry = get_members(get_value(document, (host.servers.key, SERVER_NAME)))
        is_included = tool in get_elements(entry.get("includeTools", [tool]))
        settings: list[tuple[int, Decision, bool]] = [
            (1_000, "deny", not is_included or tool in get_elements(entry.get("excludeTools"))),
            (900, "deny", SERVER_NAME in get_elements(get_value(document, ("mcp", "excluded")))),
            (400, "deny", _matches_any(name, get_value(document, ("tools", "exclude")))),
            (350, "ask", _matches_any(name, get_value(document, ("tools", "confirmationRequired")))),
            (300, "allow", _matches_any(name, get_value(document, ("tools", "allowed")))),
            (250, "allow", _matches_any(name, get_value(document, ("tools", "core")))),
            (240, "deny", get_value(document, ("tools", "core")) is not None),
            (200, "allow", entry.get("trust") is True),
            (1, "ask", _replaces_policy_folder(document)),
        ]
        ranked += [(priority, ToolRule(decision, path)) for priority, decision, applies in settings if applies]
    return max(ranked, key=lambda each: (each[0], _STRICTNESS.index(each[1].decision)))[1] if ranked else None


def _replaces_policy_folder(document: Json) -> bool:
    """Check whether `policyPaths` stops Gemini CLI from reading the folder that has Cortex's policy."""
    paths = [str(path).replace("\\", "/") for path in get_elements(get_value(document, ("policyPaths",)))]
    return bool(paths) and not any(path.rstrip("/").endswith(".gemini/policies") for path in paths)


def _matches_policy(rule: dict[str, Json], tool: str, name: str) -> bool:
    if rule.keys() & {"argsPattern", "commandPrefix", "commandRegex", "subagent", "toolAnnotations"}:
        return False
    if rule.get("interactive") is False or "default" not in get_elements(rule.get("modes") or ["default"]):
        return False
    patterns = rule.get("toolName", "*")
    patterns = patterns if isinstance(patterns, list) else [patterns]
    if "mcpName" not in rule:
        return _matches_any(name, patterns)
    return rule["mcpName"] in (SERVER_NAME, "*") and (_matches_any(tool, patterns) or _matches_any(name, patterns))


def _matches_any(name: str, patterns: Json) -> bool:
    return any(fnmatchcase(name, str(pattern)) for pattern in get_elements(patterns))
