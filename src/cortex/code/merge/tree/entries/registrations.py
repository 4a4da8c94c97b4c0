"""Calls that register something under a key: commands, flags, services, map entries, dependencies and routes."""

import re

from cortex.code.merge.tree.entries.expressions import (
    ParsedCall,
    is_function,
    list_strings,
    normalize,
    read_string,
    read_value,
    split_path,
)
from cortex.code.merge.tree.entries.model import ListEntry
from cortex.code.merge.tree.entries.routes import read_prefix_option, read_route
from cortex.code.merge.tree.kinds import SCRIPT_LANGUAGES

# Words that mark a list or a registration as a chain, in which each member sees the result of the previous one.
ORDERED_WORDS = re.compile(
    r"(?i)middleware|intercept|filter|plugin|pipe|behavior|behaviour|chain|migrat|hook|fallback|priorit|precedence"
    r"|(?<![a-z])order$|ordered|sequence|stage|step|transform|processor|resolver|loader|backend|guard|converter"
    r"|decorator|atexit|shutdown|preset"
)
# Calls that register something under their first argument or type argument.
_REGISTRATION = re.compile(
    r"(?i)(must)?register\w*|add_?(command|parser|typer|cog|tool|resource|view|job|check)|include_router|(sub)?command"
    r"|component|directive|service|tool|createmap|composable"
)
_TYPED_REGISTRATION = re.compile(r"Configure|Entity")
_SERVICE = re.compile(r"(?:Try)?Add(Scoped|Singleton|Transient|HostedService|HttpClient|DbContext)|bind|singleton")
# An application has one of each, whichever provider or scheme the call names.
_SINGLE_FEATURE = re.compile(r"Add\w*(Cache|Authentication|Identity)")
_ROUTE_SETUP = re.compile(r"(?i)(register|setup|mount|add|map)\w*(handlers|endpoints|commands|tools)|\w*routes")
_SECOND_NAMES = re.compile(r"\b(?:aliases|dest|through)\s*[=:]\s*(\[[^\]]*\]|[^,\s]+)")
# Calls that store a value under a key, which must be a literal or a constant.
_KEYED_CALL = re.compile(r"(?i)put|set|set_?(default|header|property|attribute)|on|addEventListener|subscribe")
_KEYED_CALL_BY_LANGUAGE = {"rust": "insert", "csharp": "Add"}
_OPTION = re.compile(r"(?i)add_?(argument|option)|(required)?option")
_FLAG = re.compile(r"(?<![\w-])--?\w[\w-]*")
_GO_FLAG = re.compile(r"(?:Bool|String|U?[Ii]nt|Float|Duration)(?:64|Slice|Array)?(?:Var)?(P)?")
# Declarations in Ruby and Gradle. The calls of one row share a namespace.
_DECLARING_CALLS = {
    "package": r"gem|pod|add_(runtime_|development_)?dependency|id",
    "member": r"has_many|has_one(_attached)?|(has_and_)?belongs_to(_many)?|attr_\w+|attribute|delegate|scope|enum|let"
    r"|autoload",
    "validation": r"validates?(_\w+_of)?",
    "task": r"task|factory|trait",
}
_GRADLE_DEPENDENCY = re.compile(
    r"\w*(?:[iI]mplementation|[cC]ompileOnly|[rR]untimeOnly|[aA]nnotationProcessor)|api|kapt|ksp|include"
)
_GRADLE_ARTIFACT = re.compile(
    r"""name\s*[:=]\s*["']([\w.-]+)|["'][\w.-]*:([\w.-]+)|libs\.([\w.]+)|\(["']([\w-]+)["']"""
)
_ENUM_NOISE = re.compile(r"%[iw]|\b_?(default|validate|scopes|instance_methods|allow_nil):|\b(true|false|nil)\b")
_COLUMN = re.compile(r"string|text|integer|bigint|boolean|datetime|date|decimal|float|jsonb?|uuid|references|timestamp")


def read_registration(call: ParsedCall, language: str) -> ListEntry | None:
    if language == "ruby" and call.name == "group":  # A group of a Gemfile claims its gems.
        return ListEntry("", frozenset(f"package {name}" for name in re.findall(r"""gem\W+([\w-]+)""", call.rest)))
    entry = read_route(call, language)
    if entry is None and (keys := _list_keys(call, language)):
        entry = ListEntry(keys[0], frozenset(keys), routes=read_prefix_option(call), receiver=call.receiver)
    if entry is None:
        return None
    receiver = split_path(call.receiver, language)
    writes = frozenset({(*receiver, entry.name)})
    effects = read_value("", " , ".join(each for each in call.arguments if not is_function(each)), language)
    if entry.name.startswith("key "):
        roles = frozenset({"changes " + ".".join(receiver)})
        return entry._replace(reads=effects.reads, writes=writes | effects.writes, roles=roles)
    # Most registrations get the application or router as an argument, and only add to it.
    return entry._replace(reads=effects.reads | effects.writes, writes=writes)


def _list_keys(call: ParsedCall, language: str) -> list[str]:
    """Return the keys under which a call registers something, or nothing if it is not a known registration."""
    keys = (
        _list_flags(call)
        or _list_map_keys(call, language)
        or _list_declared(call, language)
        or _list_registered(call, language)
    )
    second_names = re.findall(r"[\w-]+", " ".join(_SECOND_NAMES.findall(", ".join(call.arguments))))
    return keys and keys + [f"{keys[0].partition(' ')[0]} {name}" for name in second_names]


def _list_flags(call: ParsedCall) -> list[str]:
    strings = list_strings(" ".join(call.arguments))
    if _OPTION.fullmatch(call.name) and call.arguments and call.arguments[0][1:2] == "-":
        flags = [flag for each in strings if each.startswith("-") for flag in _FLAG.findall(each)]
        # `--dry-run` and `--no-dry-run` are both stored in `dry_run`.
        variables = [flag[2:].removeprefix("no-").replace("-", "_") for flag in flags if flag.startswith("--")]
        return [f"flag {name}" for name in flags + variables]
    flag = _GO_FLAG.fullmatch(call.name) if "flag" in call.receiver.lower() else None
    return [f"flag {name}" for name in strings[: 2 if flag[1] else 1] if name] if flag else []


def _list_map_keys(call: ParsedCall, language: str) -> list[str]:
    is_keyed = (
        _KEYED_CALL.fullmatch(call.name)
        or _KEYED_CALL_BY_LANGUAGE.get(language) == call.name
        or (call.name == "add" and call.receiver.lower().endswith("registry"))
    )
    if not is_keyed or not call.receiver or len(call.arguments) != 2 or call.rest:
        return []
    key, value = call.arguments
    if "*" in key or (read_string(key) is None and not re.fullmatch(r"[A-Z][\w.:]+", key)):
        return []
    codes = [f"code {call.receiver} {value}"] if value.isdigit() and int(value) > 1 else []
    return [f"key {call.receiver} {normalize(key).lower()}", *codes]


def _list_declared(call: ParsedCall, language: str) -> list[str]:
    if not call.arguments:
        return []
    if call.receiver in {"t", "$table"} and _COLUMN.fullmatch(call.name):
        return [f"column {normalize(call.arguments[0])}{'_id' if call.name == 'references' else ''}"]
    if language not in {"ruby", "kotlin", "groovy"}:
        return []
    if _GRADLE_DEPENDENCY.fullmatch(call.name) and not call.receiver:
        artifact = _GRADLE_ARTIFACT.search("(" + " ".join(call.arguments))
        return [f"package {artifact[artifact.lastindex or 0]}"] if artifact else []
    namespace = next((name for name, pattern in _DECLARING_CALLS.items() if re.fullmatch(pattern, call.name)), None)
    first = re.sub(r"(?s)^(\w+):\s.*| =>.*", r":\1", call.arguments[0]).rstrip(":")  # As in `task build: :setup`.
    names = [first] if namespace == "package" else [first, *call.arguments[1:]]
    keys = [f"{namespace} {name}" for name in map(read_string, names) if name and namespace]
    return keys + _list_enum_scopes(call) if keys and call.name == "enum" else keys


def _list_enum_scopes(call: ParsedCall) -> list[str]:
    """Return the keys of the scopes that a Rails enum defines, one for each of its values."""
    text = ", ".join(call.arguments)
    if re.search(r"(prefix|suffix):", text):
        return []
    words = re.findall(r"\b[a-z]\w*", _ENUM_NOISE.sub("", text))
    return [f"member {word}" for word in words]


def _list_registered(call: ParsedCall, language: str) -> list[str]:
    first = call.arguments[0] if call.arguments else ""
    described = f"{call.receiver} {call.name} {call.types} {first}"
    if ORDERED_WORDS.search(described) or re.search(r"\.(use|layer)\(", call.rest):
        return []
    if _ROUTE_SETUP.fullmatch(call.name):
        return [f"registration {normalize(described)}"]
    if not _is_registration(call, described, language):
        return []
    literal = read_string(first)
    key = (
        call.types.partition(",")[0]
        or (literal or "").partition(" ")[0]
        or re.sub(r"^new |\(\)$|^typeof\(|\)$", "", first)
    )
    is_shared = _SERVICE.fullmatch(call.name) or call.name.lower() in {"register", "command", "add_parser"}
    names = [] if literal else [name for name in list_strings(" ".join(call.arguments))[:1] if name[:1] != "/"]
    keys = [f"registration {'' if is_shared else call.name}{normalize(name)}" for name in [key, *names]]
    feature = _SINGLE_FEATURE.fullmatch(call.name)
    return [*keys, f"feature {feature[1]}"] if feature else keys


def _is_registration(call: ParsedCall, described: str, language: str) -> bool:
    if _SERVICE.fullmatch(call.name):
        return bool(call.types) or call.name[0].isupper() or bool(re.search(r"[.:]class\b", described))
    if call.receiver.lower().endswith("services") and call.name.startswith("Add"):
        return True
    if _TYPED_REGISTRATION.fullmatch(call.name):
        return bool(call.types)
    has_key = bool(call.arguments) and read_string(call.arguments[0]) is not None
    if call.name.lower() == "register" and not has_key:
        # Without a key, plugins and handlers run in the order of their registration.
        is_plugin = language in SCRIPT_LANGUAGES and not read_prefix_option(call)
        return not is_plugin and not re.search(r"(?i)handler|listener|provider|rule|matcher|parser", described)
    is_method = bool(call.receiver) or language == "rust" or call.name in {"register", "composable"}
    return is_method and call.receiver != "exec" and bool(_REGISTRATION.fullmatch(call.name))
