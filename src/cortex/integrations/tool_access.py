"""Checks of a client's files: whether its model sees Cortex's tools, and which of them run without a prompt."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple

from cortex.errors import CortexError
from cortex.integrations import config_syntax, mcp_entry, reversible_edit
from cortex.integrations.clients import Approvals, ClientProgram, Keys
from cortex.integrations.config_paths import MachinePaths, Scope, list_files
from cortex.integrations.json_edit import Json, get_elements, get_members, get_value
from cortex.integrations.mcp_entry import SERVER_NAME
from cortex.integrations.tool_permissions import APPROVAL_KEY, APPROVED, fill_keys, qualify_name
from cortex.settings import Settings

# The tools that a user can allow. They only read facts or add to their history. None runs a command or writes a file.
_MEMORY_TOOLS = ("recall", "search", "show", "store", "revise", "vote")
_CODE_TOOLS = ("code_search", "code_show", "code_callers")
ALLOWABLE_TOOLS = tuple(f"cortex_{name}" for name in (*_MEMORY_TOOLS, *_CODE_TOOLS))

type Decision = Literal["allow", "ask", "deny"]
# `deferred`: the entry lacks the visibility field. `declined`: the user set another value. `too_many`: the entry offers
# the tool set `all`.
type Visibility = Literal["visible", "deferred", "declined", "too_many", "unknown"]

_STRICTNESS: tuple[Decision, ...] = ("allow", "ask", "deny")
_POLICY_DECISIONS: dict[str, Decision] = {"allow": "allow", "ask_user": "ask", "deny": "deny"}
_KEY_DECISIONS: dict[str, Decision] = {"allow": "allow", "ask": "ask", "confirm": "ask", "deny": "deny"}
_DEFAULT_MODE_KEY = "default_tools_approval_mode"
_AUTOMATIC = "auto"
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
    server has the tool set `all`, and `is_off` if the user has turned the entry off.
    """

    visibility: Visibility
    rules: dict[str, ToolRule | None]
    other_names: list[str]
    asks_by_default: bool
    offers_all: bool
    is_off: bool = False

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
    rules = {tool: _find_rule(host, tool, documents, machine.project) for tool in tools}
    visibility = _read_visibility(host, get_members(entry), sets)
    other_names = mcp_entry.list_other_names(host, text)
    is_off = get_value(entry, ("enabled",)) is False or get_value(entry, ("disabled",)) is True
    return ToolAccess(visibility, rules, other_names, _is_prompt_default(host, documents), "all" in sets, is_off)


def _is_prompt_default(host: ClientProgram, documents: Mapping[Path, Json]) -> bool:
    approvals = host.approvals
    if approvals is not None and approvals.asks_if:
        values = (get_value(document, approvals.asks_if) for document in reversed([*documents.values()]))
        return next(filter(None, values), None) in approvals.asking_values
    if approvals is None or approvals.style != "tables":
        return True
    # In its default mode, Codex runs any tool whose annotations say that it is neither destructive nor open-world.
    default = _find_setting(host, documents, _DEFAULT_MODE_KEY)
    return default is not None and default[0] != _AUTOMATIC


def _find_setting(host: ClientProgram, documents: Mapping[Path, Json], *place: str) -> tuple[Json, Path] | None:
    """Return a value in the server's entry, and its file. A project's value overrides the user's."""
    values = [(get_value(each, (host.servers.key, SERVER_NAME, *place)), path) for path, each in documents.items()]
    return next(((value, path) for value, path in reversed(values) if value is not None), None)


def _read_visibility(host: ClientProgram, entry: dict[str, Json], sets: set[str]) -> Visibility:
    fields = host.servers.visible
    if not fields:
        return "visible" if host.name in _NEVER_DEFERS else "unknown"
    if not fields.keys() <= entry.keys():
        if "all" not in sets:
            return "deferred"
        return "visible" if host.name in _READS_TOOL_MARKS else "too_many"
    for name, wanted in fields.items():
        is_in_list = isinstance(wanted, list) and all(each in get_elements(entry[name]) for each in wanted)
        is_in_table = isinstance(wanted, dict) and wanted.items() <= get_members(entry[name]).items()
        if entry[name] != wanted and not (is_in_list or is_in_table):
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
                yield path, config_syntax.parse(text, "toml" if path.suffix == ".toml" else approvals.form)


def _find_rule(host: ClientProgram, tool: str, documents: Mapping[Path, Json], project: Path) -> ToolRule | None:
    if (approvals := host.approvals) is None:
        return None
    if approvals.style == "lists":
        return _find_in_lists(approvals, tool, documents, project)
    if approvals.style == "keys":
        return _find_in_keys(approvals, tool, documents)
    if approvals.style == "tables":
        return _find_in_tables(host, tool, documents)
    return _find_in_policies(host, tool, str(qualify_name(approvals, tool)), documents)


def _find_in_lists(approvals: Approvals, tool: str, documents: Mapping[Path, Json], project: Path) -> ToolRule | None:
    """Find the strictest matching rule in any file: deny beats ask, and ask beats allow."""
    name = qualify_name(approvals, tool)
    places = {"allow": approvals.allow, "ask": approvals.ask, "deny": approvals.deny}
    for decision in reversed(_STRICTNESS):
        for path, document in documents.items():
            patterns = get_elements(get_value(document, fill_keys(places[decision], folder=project)))
            if any(_matches_element(name, pattern, decision) for pattern in patterns):
                return ToolRule(decision, path)
    return None


def _matches_element(name: Json, pattern: Json, decision: Decision) -> bool:
    if isinstance(name, dict):  # in Copilot CLI, a rule without a tool's name covers the whole server
        return pattern in (name, name | {"toolName": None})
    server = f"mcp__{SERVER_NAME}"
    # Claude Code ignores an allow rule whose wildcard covers the server's name.
    is_ignored = decision == "allow" and str(name).startswith(server) and not str(pattern).startswith(f"{server}__")
    return pattern == server or (not is_ignored and fnmatchcase(str(name), str(pattern)))


def _find_in_keys(approvals: Approvals, tool: str, documents: Mapping[Path, Json]) -> ToolRule | None:
    """Find the last matching rule. A fallback that asks is a default, unless it overrides a rule for the tool."""
    rule: ToolRule | None = None
    for path, document in documents.items():
        for place, decision in _list_decisions(document, fill_keys(approvals.allow, tool)):
            if place != approvals.fallback or decision != "ask" or rule is not None:
                rule = ToolRule(decision, path)
        fallback = _KEY_DECISIONS.get(str(get_value(document, approvals.fallback)), "ask")
        if rule is None and fallback != "ask":
            rule = ToolRule(fallback, path)
    return rule


def _list_decisions(value: Json, keys: Keys, place: Keys = ()) -> Iterator[tuple[Keys, Decision]]:
    """Yield the decisions on the way along `keys`, in the file's order. The file's keys may have wildcards."""
    if isinstance(value, str) and value in _KEY_DECISIONS:
        yield place, _KEY_DECISIONS[value]
    for pattern, member in get_members(value).items():
        if fnmatchcase(keys[0], pattern) if keys else pattern == "*":
            yield from _list_decisions(member, keys[1:], (*place, pattern))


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


def _find_in_policies(host: ClientProgram, tool: str, name: str, documents: Mapping[Path, Json]) -> ToolRule | None:
    """Find the rule with the highest priority. Settings count as rules, with Gemini CLI's priorities."""
    ranked: list[tuple[float, ToolRule]] = []
    for path, document in documents.items():
        for rule in map(get_members, get_elements(get_value(document, ("rule",)))):
            decision = _POLICY_DECISIONS.get(str(rule.get("decision")))
            priority = rule.get("priority")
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
