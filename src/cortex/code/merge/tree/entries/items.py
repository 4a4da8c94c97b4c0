"""Items of arrays, test tables and markup that are entries. A list's name tells whether its order matters."""

import re

from cortex.code.merge.tree.entries.expressions import normalize, parse_call, read_string, split_bracket
from cortex.code.merge.tree.entries.model import ListEntry, UrlPattern
from cortex.code.merge.tree.entries.registrations import ORDERED_WORDS
from cortex.code.merge.tree.entries.routes import list_prefix_routes, read_route
from cortex.code.merge.tree.kinds import DATA_LANGUAGES

# These patterns are matched against a list's name in snake case.
_PACKAGES = re.compile(r".*(dependencies|requires?|requirements|deps|packages|extras)")
_TEST_TABLE = re.compile(
    r"(.*_)?(tests|cases|testcases|examples|scenarios|parametrize|each|params|provider|source)|tt|tcs"
)
_STEPS = re.compile(r"steps|script")
_SET = re.compile(
    r"(.*_)?(allowed|supported|valid|known|enabled|ignored|excluded|reserved|required|public|trusted)(_.*)?"
    r"|(.*_)?((allow|deny|block|white|black)_?list|apps|imports|exports|providers|controllers|declarations|entities"
    r"|models|schemas|modules|components|commands|tools|checks|shortcuts|features|flags|permissions|scopes|roles"
    r"|capabilities|origins|hosts|domains|extensions|formats|types|events|topics|locales|languages|currencies"
    r"|keywords|tags|categories|members|workspaces|references|files|sources|includes?|excludes?|ignores?"
    r"|ignore_patterns|select|omit|markers|globals|words|lib|externals?|fields|fillable|hidden|list_display|choices"
    r"|options|enum|nav|navigation|menu|links|tabs|sidebar|(nav|navigation|menu|sidebar)_(items|entries)|pages|docs"
    r"|branches|needs|depends_on|env|environment|secrets|ports|volumes|volume_mounts|networks|os|versions?|platforms"
    r"|targets|updates|repos|assignees|reviewers|enable|disable|registry|routes|generate_handler)"
)
_SETS_IN_YAML = frozenset({"paths", "paths_ignore", "hooks", "parameters", "labels", "resources"})
# Exceptions to the names above.
_ORDERED = re.compile(
    r"(.*_)?(env_files?|(config|value|sql|css|js|script|style)_files|(c|cxx|ld|compiler|linker|build)_?flags"
    r"|auth\w*_providers|(csv|export)_fields|(date|time|input)_formats)|(expected|want).*"
)
# In data files, these are ordered unless their items are records.
_ORDERED_SCALARS = frozenset({"commands", "options", "flags", "imports", "sources"})
_IDENTITY_KEYS = (
    "name|id|key|slug|code|value|label|title|desc|description|path|href|to|url|repo|provide|command|shortcut"
    "|hotkey|accelerator|keybinding"
)
_FIELD = re.compile(rf"""(?i)["']?({_IDENTITY_KEYS}|mountPath|containerPort|port)["']?\s*(?::|=>?)\s*(.+)""", re.DOTALL)
_KEY = r'(".*?"|[A-Z][\w.]*)'
# An item that has its own key: an alert in Prometheus, or an entry of a map in Kotlin, C# or Java.
_PAIR = re.compile(rf"(?:alert: (\w+)|{_KEY} to |\[{_KEY}\]\s*=|(?:Map\.)?entry\({_KEY},).*", re.DOTALL)
_RESULT_FIELD = re.compile(r"""(?i)["']?(want|expect)\w*["']?\s*[:=]""")
# Only one item of a list can be its default.
_DEFAULT_FIELD = re.compile(r"""(?i)["']?(is_?)?(default|primary|selected)["']?\s*(:|=>?)\s*true""")
_SELECTED_OPTION = re.compile(r"<option\b[^<>]*\sselected(?![\w-]|=\{)")
_LIST_TAGS = re.compile(r"<(li|option|dt|tr|a|meta|\w*(?:Link|Item|Option|Tab|\.Screen))\b")
_ATTRIBUTE = re.compile(r"""\b(to|href|value|key|id|name|path|property|accesskey)=(\{[^{}]*\}|"[^"]*"|'[^']*')""")

# The first role whose pattern matches a command or an action is its role. A command without a role is a `change`.
_ROLES = {
    "tool": r"^(?:pip[3x]?|npm|go|cargo|gem|uv tool) install(?: -[gU])?(?: \w\S*)+$",
    "change": r"deploy|publish|release|push|migrat|seed|generate|codegen|clean|bump|commit|login|setup|download|install"
    r"|prepare|(?<![a-z])(up|start|serve|(create)?db)\b|--fix|--write|\s-[wi]\b|:fix|GITHUB_(ENV|PATH)"
    r"|^(rm|mv|cp|cd|sed|export|source|git|mkdir|touch)\b|[^2&]>|&$",
    "cache": r"cache@",
    "report": r"codecov|coveralls|upload-|sonar|reporter|\b(coverage|dist|image|size|lighthouse)\b|\b(build|out)/",
    "check": r"lint|\b(flake8|mypy|pyright|bandit|vet|staticcheck|clippy|rubocop|phpstan|psalm|phpcs|shellcheck|detekt"
    r"|trivy|snyk|gitleaks|semgrep|gosec|brakeman|deptry)\b|typecheck|audit|spell|vuln|licen[cs]e|validate|--noEmit"
    r"|(?<![a-z])check(er|style)?(?![a-z])|--verify-no-changes|gofmt -[ld]|cargo deny|dependency-review",
    "test": r"\b(tests?|pytest|jest|vitest|rspec|phpunit|tox|ctest|e2e|bench)\b",
    "docs": r"\b(docs?|mkdocs|sphinx|typedoc|javadoc)\b",
    "build": r"\b(build|compile|tsc)\b",
}
# A test may need a build, and a report may need either. A check needs only the source.
_EXCLUDED_ROLES = {
    "test": "build report cache tool",
    "build": "build report cache tool docs",
    "docs": "report cache tool",
}
_PREPARATION = re.compile(r"""(?i)["']?(prepare|create|set ?up|generate|start|seed|init|reset|wait)""")
_STEP_KEY = re.compile(r"^[ -]*([\w-]+):[ \t]*(.*)$", re.MULTILINE)
_SCRIPT = re.compile(r"^[ -]*(?:run|script|command):[ \t]*[|>]?-?(.*(?:\n+ +(?![\w-]+:\s)\S.*)*)", re.MULTILINE)


def read_item(text: str, names: list[str], language: str) -> ListEntry | None:
    """Read an item of an array. `names` are those of the array and of what contains it, innermost first."""
    if names[:1] == ["_fields_"]:  # The memory layout of a ctypes structure.
        return None
    names = [re.sub(r"(?<=[a-z])(?=[A-Z])|\W+", "_", name).lower().strip("_") for name in names] or [""]
    name = names[0]
    is_yaml = language == "yaml"
    if is_yaml and _STEPS.fullmatch(name):
        return read_step(text)
    if is_yaml:
        text = re.sub(r"\s+#.*", "", text.removeprefix("-")).strip()
    if re.match(r"""["']?!|\.\.\.|\*""", text):  # A negation or a spread.
        return None
    if pair := _PAIR.fullmatch(text):
        return ListEntry("key " + normalize(pair[pair.lastindex or 0]))
    fields = _split_fields(text, language)
    return _read_route_item(text, fields, name, language) or _read_by_list_name(text, fields, names, language)


def _read_by_list_name(text: str, fields: list[str], names: list[str], language: str) -> ListEntry | None:
    name = names[0]
    value = read_string(text) or text
    if _TEST_TABLE.fullmatch(name) or (language == "yaml" and "matrix" in names):
        return _read_test_row(text, fields)
    if _PACKAGES.fullmatch(name) or "extras_require" in names:
        return None if "migration" in names else read_package(value)
    if not _is_set(name, language) or "resolve" in names:
        return None
    if fields:
        # A route that is not understood may overlap with any other.
        return None if name.endswith("routes") else _read_record(text, fields)
    is_command_line = value.startswith("-") or (name.endswith("commands") and " " in value)
    is_pattern = name.endswith("routes") and value != text
    # C code usually indexes an array of scalars with an enum.
    if (
        is_command_line
        or is_pattern
        or language in {"c", "cpp"}
        or (language in DATA_LANGUAGES and name in _ORDERED_SCALARS)
    ):
        return None
    return _read_scalar(value, name)


def read_package(text: str) -> ListEntry | None:
    """Read a requirement such as `redis[hiredis]>=5`. The entry is the package, whatever its version."""
    package = re.match(r"(@?\w[\w./-]*)\s*(?:$|[\[<>=!~;@(^:#])", text)
    return ListEntry("package " + re.sub(r"[-_.]+", "-", package[1]).lower()) if package else None


def read_markup(text: str) -> ListEntry | None:
    """Read a route, link, option or list item in HTML or JSX."""
    attributes = _ATTRIBUTE.findall(text)
    if re.match(r"<Route\b", text):
        path = next((read_string(value.strip("{}")) for key, value in attributes if key == "path"), None)
        # In older versions of React Router, a route without `exact` also matches longer paths.
        is_prefix = text.endswith("</Route>") or not re.search(r"\b(element|exact|Component)\b", text)
        return None if path is None else _make_route(path, is_prefix=is_prefix)
    if not _LIST_TAGS.match(text):
        return None
    label = normalize(re.sub(r"<[^<>]*>", "", text))
    claims = {f"{key} {normalize(value)}" for key, value in attributes if value != '"#"'} | (
        {label} if label else set()
    )
    return ListEntry("", frozenset(claims | ({"default"} if _SELECTED_OPTION.match(text) else set())))


def _is_set(name: str, language: str) -> bool:
    if language == "yaml" and name in _SETS_IN_YAML:
        return True
    return bool(_SET.fullmatch(name)) and not ORDERED_WORDS.search(name) and not _ORDERED.fullmatch(name)


def _split_fields(text: str, language: str) -> list[str]:
    """Return the fields of a record, tuple or constructor call. Return nothing for a scalar."""
    if language == "yaml" and re.match(r"[\w -]+:\s", text):
        depths = [len(indent) for indent in re.findall(r"\n( *)\S", text)]
        return re.split(rf"\n {{{min(depths)}}}(?=\w)", text) if depths else [text]
    opening = re.match(r"(?:new\s+|&)?[\w.:]*\s*(?=[(\[{])", text)
    return split_bracket(text[opening.end() :])[0] if opening else []


def _read_route_item(text: str, fields: list[str], name: str, language: str) -> ListEntry | None:
    if (call := parse_call(text)) and (route := read_route(call, language)):
        return route
    values = {field[1].lower(): read_string(field[2]) for field in map(_FIELD.fullmatch, fields) if field}
    path = values.get("path")
    if path is None or not (re.search(r"route|children", name) or re.search(r"\b(element|component|handler)\b", text)):
        return None
    entry = _make_route(path, is_prefix=bool(re.search(r"(?i)children", text)))
    return entry._replace(claims=frozenset(f"route named {each}" for each in [values.get("name")] if each))


def _make_route(path: str, *, is_prefix: bool) -> ListEntry:
    return ListEntry(f"route {path}", routes=list_prefix_routes(path) if is_prefix else (UrlPattern(path),))


def _read_test_row(text: str, fields: list[str]) -> ListEntry:
    """Name a row by its title, or else by its inputs. Unless results are named, the last field is the result."""
    titles = [field for field in fields if re.match(r"""(?i)["']?(name|id|title|desc\w*)["']?\s*[:=]""", field)]
    values = [field for field in fields if field not in titles]
    given = [field for field in values if not _RESULT_FIELD.match(field)]
    inputs = "inputs " + normalize(",".join(values[:-1] if given == values else given) or text)
    first = (
        f"title {normalize(fields[0])}" if len(fields) > 2 and re.fullmatch(r'"[a-zA-Z _-]+"', fields[0]) else inputs
    )
    return ListEntry("row " + normalize(titles[0]) if titles else inputs, frozenset({inputs, first}))


def _read_record(text: str, fields: list[str]) -> ListEntry:
    keys = [f"{field[1].lower()} {normalize(field[2])}" for field in map(_FIELD.fullmatch, fields) if field]
    names = [key.partition(" ")[2] for key in keys if key.startswith("name ")]
    if names:  # The `value` of a named variable need not be unique.
        keys = [key for key in keys if not key.startswith("value ")]
    callee = re.match(r"(?:new\s+)?([A-Z]\w*)", text)
    first = normalize(fields[0].partition("\n")[0])
    keys = keys or [f"item {callee[1] if callee and read_string(fields[0]) is None else first}"]
    # A positional field that is a character or a number above 1 is probably a unique code.
    keys += [f"field {place} {each}" for place, each in enumerate(fields) if re.fullmatch(r"'.'|[2-9]|\d\w+", each)]
    keys += ["default" for field in fields if _DEFAULT_FIELD.fullmatch(field)]
    reads = frozenset((name,) for name in re.findall(r"\$\((\w+)\)", text))
    return ListEntry(keys[0], frozenset(keys), writes=frozenset((name,) for name in names), reads=reads)


def _read_scalar(value: str, name: str) -> ListEntry | None:
    if name == "ports" and re.search(r"\d-\d", value):  # A range may include any other port.
        return None
    if name in {"ports", "volumes"}:  # The host's port and the container's folder must be unique.
        parts = value.split(":")
        return ListEntry("item " + parts[-2 if name == "ports" and len(parts) > 1 else min(1, len(parts) - 1)])
    key = re.split(r"[=(]|: ", value)[0]
    reads = frozenset((each,) for each in re.findall(r"\$\{?(\w+)", value))
    return ListEntry("item " + normalize(key), writes=frozenset({(key,)}), reads=reads)


def read_step(text: str) -> ListEntry | None:
    keys = dict(reversed(_STEP_KEY.findall(text)))
    commands = _list_commands(text, keys)
    roles = [next((role for role in _ROLES if re.search(_ROLES[role], each)), "change") for each in commands]
    if not roles or "change" in roles or _PREPARATION.match(keys.get("name", "")):
        return None
    installs = [each.partition("install")[2] for each, role in zip(commands, roles, strict=True) if role == "tool"]
    outputs = re.findall(r"lint|[a-z]\w+", " ".join([*installs, keys.get("path", "")]).replace("lint", " lint"))
    claims = {f"{key} {keys[key]}" for key in ("id", "name") if key in keys} | {f"command {each}" for each in commands}
    inputs = re.findall(r"\w+", " ".join(commands)) + re.findall(r"steps\.([\w-]+)", text)
    return ListEntry(
        "step " + (keys.get("name") or " ".join(commands)),
        frozenset(re.sub(r"@.*", "", claim) for claim in claims),
        writes=frozenset((name,) for name in [*outputs, keys.get("id")] if name),
        reads=frozenset((name,) for name in inputs),
        # A step that installs a tool and then runs it is judged by what it runs.
        roles=frozenset(set(roles) - {"tool"} or roles),
        excludes=frozenset(other for role in roles for other in _EXCLUDED_ROLES.get(role, "").split()),
    )


def _list_commands(text: str, keys: dict[str, str]) -> list[str]:
    if "uses" in keys:
        return [keys["uses"]]
    script = _SCRIPT.search(text)
    body = script[1] if script else "" if keys else text.lstrip("- ")
    commands = (command.strip() for command in re.split(r"\n|&&|;", body.replace("\\\n", " ")))
    return [command for command in commands if command and not command.startswith("#")]
