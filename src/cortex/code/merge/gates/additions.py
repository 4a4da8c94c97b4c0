"""The check for two additions that compete for the same value, decorator, tag, route or position."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import product

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.gates.outline import NamePath, Occurrence, Outline, read_literal
from cortex.code.merge.tokens import quote_code, strip_layout
from cortex.code.merge.tree.entries.model import can_routes_overlap
from cortex.code.merge.tree.kinds import DATA_LANGUAGES, ENUM_BODIES
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.tree.records import is_record_field, is_required_field
from cortex.code.merge.versions import Three, Unmergeable

_STRING = re.compile(rb"""["']([^"'\n]*)["']""")
_TAG = re.compile(rb'(\w+):"([^",]+)')
_VERSION_RANGE = re.compile(rb"\*|latest|workspace:.*|[\^~<>=! ]+v?\d.*|v?\d+\.[\dx*].*")
_COUNTER = re.compile(rb"(?i)version|schema|migration|revision|count|next|last|total|num_")
_MIGRATION = re.compile(rb"(?i)(?:migrat|upgrade)\D*0*(\d+)")
_DECORATOR_NAME = re.compile(rb"[\w.:]+")
# These decorators may appear on many declarations with the same arguments.
_REPEATABLE = re.compile(
    rb"(?i)(^|\.)(mark\.\w+|patch(\.object|\.dict)|mock\.patch|fixture|skip\w*|parametrize|given|settings|wraps"
    rb"|\w*cache|dataclass|define|cfg\w*|allow|warn|deny|derive|doc|inline|must_use|repr|should_panic|ignore"
    rb"|deprecated|obsolete|suppress\w*|test\w*|inlinedata|\w+source|throws|transactional|retention|target)$"
)
# Even without arguments, two of these decorators either exclude each other or depend on their order in the file.
_SINGULAR = re.compile(rb"(?i)(middleware|(before|after|teardown)_\w*request|primary|default|\bid|callback|_loader)$")
_VERB = re.compile(rb"(?i)(?:^|[.:]|http)(get|post|put|patch|delete|head|options|websocket)(?:mapping)?$")
_ANY_VERB = re.compile(rb"(?i)(route|requestmapping|path|\ball)$")
_COMMAND = re.compile(rb"@(\w+)\.(?:command|group)\b(?:\(\s*(?:name\s*=\s*)?[\"']([^\"']+))?")
_PORT_KEY = re.compile(rb"(?i)(^|_|host|node)ports?$|operationId")
_IDENTIFYING_KEY = re.compile(
    rb"(?i)(id|name|key|(?<!status_)(?<!status)code|number|slug|path|route|url|prefix|alias|command|shortcut|table|column"
    rb"|port|tag|kind|event|topic|queue|version|priority|order|index)_*$"
)
_TEST = re.compile(rb"(?i)test|benchmark|example")
# A hook applies to every test in its scope, and so to those that the other side's hook was written for.
_TEST_HOOK = re.compile(
    rb"@[\w.]*fixture\([^)]*\b(autouse)\s*=\s*True"
    rb"|@?((?:Before|After)(?:Each|All|Class|Method)|(?:OneTime)?(?:SetUp|TearDown)|Test(?:Initialize|Cleanup))\b"
)
_BEAN = re.compile(rb"@Bean\b")
_QUALIFIER = re.compile(rb'@(Qualifier|Named|Primary|Profile|Conditional\w*)\b|@Bean\(\s*(["{\[]|name\b|value\b)')
_KOTLIN_RESULT = re.compile(rb"\s*(?::([^={]+)|=\s*([A-Z]\w*))")
_METHODS = re.compile(rb"\b(GET|POST|PUT|PATCH|DELETE)\b")

_CALL = re.compile(rb"(\$?\b\w+)(?:\(\))?(?:\.|::|->)(\w+)\(((?:[^()\n]|\n(?=\s*[\"'`]))*)")
_QUOTED = re.compile(rb"""["'`]([^"'`\n]*)["'`]""")
# Require a handler after the path, to exclude HTTP client calls such as `get("/a")`.
_PATH_AND_HANDLER = re.compile(rb"""\s*["'`](?:([A-Z]+) )?(/[^"'`\n]*)["'`]\s*,\s*+(?!\{|\w+\s*=[^>])""")
_CALLED_VERB = re.compile(rb"(?i)(?:map)?(get|post|put|patch|delete|head|options)")
_ANY_CALLED_VERB = re.compile(rb"(?i)all|any|route|handle(func)?|add_(api_)?route|add_url_rule")
_OPTION = re.compile(rb"(?i)add_?(argument|option)|(required)?option")
_CALLED_COMMAND = re.compile(rb"(?i)add_?(parser|command)|command")
_GO_FLAG = re.compile(rb"(Bool|String|U?[Ii]nt|Float|Duration)(64|Slice|Array)?(Var)?(P)?")
_FLAG = re.compile(rb"(?<![\w-])--?\w[\w-]*")


def find_competing_additions(outlines: Three[Outline]) -> Iterator[Unmergeable]:
    """Yield refusals for additions that compete with each other. Call this for a file that cannot merge by lines.

    The subject of each refusal identifies the lines of one side.
    """
    ours, theirs = (_collect_claims(outlines, side) for side in (outlines.ours, outlines.theirs))
    for claim in sorted(ours.keys() & theirs.keys()):
        yield from _refuse_pair(ours[claim], theirs[claim], f"which share {quote_code(claim[1])}")
    routes = [list(_list_routes(outlines, side)) for side in (outlines.ours, outlines.theirs)]
    for (first, verbs, route), (second, other_verbs, other) in product(*routes):
        check_deadline()
        if (not verbs or not other_verbs or verbs & other_verbs) and can_routes_overlap(route.decode(), other.decode()):
            yield from _refuse_pair(first, second, "whose routes can match the same request")
    yield from _find_shifted_fields(outlines)


def find_double_increments(outlines: Three[Outline]) -> Iterator[Unmergeable]:
    """Yield refusals if both sides raised a counter to the same number, each for a different change."""
    base, ours, theirs = outlines.map(
        lambda outline: {each.owner: read_literal(each.node) for each in outline.literals}
    )
    old, first, second = outlines.map(lambda outline: set(outline.root.source.split(b"\n")))
    own_lines = [sorted(lines, key=len) for lines in (first - old - second, second - old - first)]
    for path, value in ours.items() if all(own_lines) else ():
        is_raised = value.isdigit() and value == theirs.get(path) != base.get(path, value)
        if path and is_raised and _COUNTER.search(path[-1]):
            reason = f"both sides set {quote_code(path[-1])} to {value.decode()}, each for a different change"
            yield from (Unmergeable("duplicate", reason, lines[-1].strip() or path[-1]) for lines in own_lines)


def _refuse_pair(first: NamePath, second: NamePath, why: str) -> Iterator[Unmergeable]:
    if first != second:
        reason = f"ours added {quote_code(b'.'.join(first))} and theirs {quote_code(b'.'.join(second))}, {why}"
        yield from (Unmergeable("duplicate", reason, _pick_word(path)) for path in (first, second))


def _pick_word(path: NamePath) -> bytes:
    words: list[bytes] = re.findall(rb"\w+", path[-1])
    return words[-1] if words else path[-1]


def _list_own(outlines: Three[Outline], side: Outline, occurrences: list[Occurrence]) -> Iterator[Occurrence]:
    other = outlines.theirs if side is outlines.ours else outlines.ours
    for each in occurrences:
        is_new = each.owner and each.owner not in outlines.base.declarations and each.owner not in other.declarations
        if is_new and (each.owner in side.declarations or all(each.owner != one.owner for one in other.decorators)):
            yield each


def _collect_claims(outlines: Three[Outline], side: Outline) -> dict[tuple[NamePath, bytes], NamePath]:
    """Map each (scope, value) that a side's new declarations use to the declaration that uses it."""
    base = outlines.base
    claims = dict[tuple[NamePath, bytes], NamePath]()
    # Skip values that the base already uses for the same key or for two siblings. Those need not be unique.
    by_key = {(each.owner[-1:], read_literal(each.node)) for each in base.literals}
    by_scope = Counter((each.owner[:-1], read_literal(each.node)) for each in base.literals)
    for each in _list_own(outlines, side, side.literals):
        scope = base.find_scope(each.owner)
        value = read_literal(each.node)
        is_usual = (each.owner[-1:], value) in by_key or by_scope[scope, value] > 1
        if not is_usual and not _is_plain_quantity(each, scope, by_scope) and not _is_setting(each, scope):
            claims |= {(scope, text): each.owner[: len(scope) + 1] for text in _list_values(each, value)}
    usual = Counter(strip_layout(each.node.text) for each in base.decorators)
    for each in _list_own(outlines, side, side.decorators):
        if usual[strip_layout(each.node.text)] < 2 and (text := _identify_decorator(each.node)):
            scope = base.find_scope(each.owner)
            if not _is_field_of_new_type(each, scope):
                claims[scope, text] = each.owner[: len(scope) + 1]
    return claims | _collect_names(outlines, side) | _collect_roles(outlines, side)


def _collect_roles(outlines: Three[Outline], side: Outline) -> dict[tuple[NamePath, bytes], NamePath]:
    """Map the roles that a framework gives to a side's new functions, whatever their names, to those functions."""
    claims = dict[tuple[NamePath, bytes], NamePath]()
    for owner, decorator in _list_own(outlines, side, side.decorators):
        if hook := _TEST_HOOK.match(decorator.text):
            claims[owner[:-1], hook[1] or hook[2]] = owner
        elif bean_type := _read_bean_type(decorator):
            claims[owner[:-1], b"bean " + bean_type] = owner
    return claims


def _read_bean_type(annotation: MergeNode) -> bytes | None:
    """Return the type that a Spring `@Bean` provides, unless something else tells it from other beans of that type."""
    modifiers = annotation.parent
    if not (_BEAN.match(annotation.text) and modifiers and modifiers.parent) or _QUALIFIER.search(modifiers.text):
        return None
    method = modifiers.parent
    if method.language != "kotlin":
        return strip_layout(method.read_field("type"))
    parameters = method.find_child("function_value_parameters")
    result = parameters and _KOTLIN_RESULT.match(method.source, parameters.end, method.end)
    return strip_layout(result[1] or result[2]) if result else None


def _collect_names(outlines: Three[Outline], side: Outline) -> dict[tuple[NamePath, bytes], NamePath]:
    """Map the commands, flags and migration numbers that a side added to the declarations that define them."""
    base = outlines.base
    claims = dict[tuple[NamePath, bytes], NamePath]()
    for each in _list_own(outlines, side, side.decorators):
        if command := _COMMAND.match(each.node.text):  # Without a name, click and Typer use the function's.
            claims[(command[1],), b"command " + (command[2] or each.owner[-1].replace(b"_", b"-"))] = each.owner
    for path, text in _list_new_code(outlines, side):
        claims |= {((), word): path for word in _list_command_words(text)}
    for path in side.declarations.keys() - base.declarations.keys():
        if numbered := _MIGRATION.search(path[-1]):
            claims[path[:-1], b"migration " + numbered[1]] = path
    return claims


def _list_new_code(outlines: Three[Outline], side: Outline) -> Iterator[tuple[NamePath, bytes]]:
    declared = [Occurrence(path, nodes[0]) for path, nodes in side.declarations.items()]
    for path, node in _list_own(outlines, side, declared):
        if outlines.base.find_scope(path) == path[:-1] and not any(map(_TEST.match, path)):
            yield path, node.text


def _is_plain_quantity(literal: Occurrence, scope: NamePath, known: Counter[tuple[NamePath, bytes]]) -> bool:
    """Check whether a literal is a small number assigned to a variable, and not part of a series among its siblings."""
    value = read_literal(literal.node)
    if not re.fullmatch(rb"\d\d?", value) or _is_constant_value(literal) or literal.owner[:-1] != scope:
        return False
    siblings = (other for owner, other in known if owner == scope and other.isdigit())
    return not any(len(other) == len(value) or int(other) + 1 == int(value) for other in siblings)


def _is_setting(literal: Occurrence, scope: NamePath) -> bool:
    """Check whether a literal is a detail of a new declaration, such as `restart: always`, and does not identify it."""
    argument = literal.node.parent
    depth = len(literal.owner) - len(scope)
    if argument and argument.kind == "keyword_argument":
        return not _IDENTIFYING_KEY.search(argument.read_field("name"))
    is_type_tag = literal.owner[-1] == b"type" and literal.node.language not in DATA_LANGUAGES
    if depth < 2 or literal.node.field == "tag" or is_type_tag:
        return False
    return not (_PORT_KEY.search(literal.owner[-1]) or (depth == 2 and _IDENTIFYING_KEY.search(literal.owner[-1])))


def _is_constant_value(literal: Occurrence) -> bool:
    return literal.owner[-1][:1].isupper() or any(each.kind in ENUM_BODIES for each in literal.node.list_ancestors())


def _is_field_of_new_type(each: Occurrence, scope: NamePath) -> bool:
    """Check whether an occurrence is on a member of a new type. Two new types may use the same tag or annotation."""
    return len(each.owner) > len(scope) + 1


def _list_values(literal: Occurrence, value: bytes) -> list[bytes]:
    node = literal.node
    if node.field == "tag":
        return [b'%s:"%s"' % tag for tag in _TAG.findall(node.text) if tag[1] != b"-" and _is_naming_tag(tag[0])]
    if node.language in DATA_LANGUAGES and (_VERSION_RANGE.fullmatch(value) or b"dependenc" in b"".join(literal.owner)):
        return []
    if ports := re.fullmatch(rb"(\d+):\d+", value):  # The host's port and the container's.
        return [ports[1]]
    if value in {b"localhost", b"127.0.0.1"}:
        return []
    return [value] if value and (_is_constant_value(literal) or value not in {b"0", b"1", b"0.0"}) else []


def _is_naming_tag(key: bytes) -> bool:
    return key not in {b"binding", b"validate", b"default", b"required"}


def _identify_decorator(node: MergeNode) -> bytes | None:
    """Identify a decorator by its name and first literal, or else its arguments. Return None if it is repeatable."""
    name = _DECORATOR_NAME.search(node.text)
    if name is None or _REPEATABLE.search(name[0]) or _read_route(node):
        return None
    arguments = node.text[name.end() :].strip(b"()] ")
    if string := _STRING.search(arguments):
        return name[0] + b'("' + string[1] + b'")'
    if arguments and not (node.language == "rust" and b"=" not in arguments):
        return name[0] + b"(" + strip_layout(arguments) + b")"
    return name[0] if _SINGULAR.search(name[0]) else None


def _read_route(decorator: MergeNode) -> tuple[set[bytes], bytes] | None:
    """Return a route's HTTP methods (empty for any method) and its path, or None if the decorator is not a route."""
    name = _DECORATOR_NAME.search(decorator.text)
    string = _STRING.search(decorator.text)
    path = string[1] if string else b""
    if name is None or _REPEATABLE.search(name[0]):
        return None
    if verb := _VERB.search(name[0]):
        return ({verb[1].upper()}, path) if string or name[0] not in {b"GET", b"POST", b"PUT", b"DELETE"} else None
    return (set(_METHODS.findall(decorator.text)), path) if _ANY_VERB.search(name[0]) or path[:1] == b"/" else None


def _list_routes(outlines: Three[Outline], side: Outline) -> Iterator[tuple[NamePath, set[bytes], bytes]]:
    for each in _list_own(outlines, side, side.decorators):
        if (route := _read_route(each.node)) and not _is_field_of_new_type(each, outlines.base.find_scope(each.owner)):
            yield each.owner, *route
    if side.root.language not in DATA_LANGUAGES:
        for path, code in _list_new_code(outlines, side):
            yield from ((path, *route) for route in _list_route_calls(code))
        for each in _list_own(outlines, side, side.literals):
            if (text := read_literal(each.node)).startswith(b"/") and each.node.parent:
                yield each.owner, set(), text
        added = sorted(side.declarations.keys() - outlines.base.declarations.keys())
        yield from ((path, set(), path[-1]) for path in added if path[-1].startswith(b"/"))


def _find_shifted_fields(outlines: Three[Outline]) -> Iterator[Unmergeable]:
    """Yield refusals if both sides added a field to a type that may be constructed with positional arguments."""
    base, ours, theirs = outlines.map(_group_fields)
    for record in sorted(ours.keys() & theirs.keys() & base.keys()):
        first, second = (
            [name for name in side[record] if name not in base[record] and name not in other[record]]
            for side, other in ((ours, theirs), (theirs, ours))
        )
        if not (first and second):
            continue
        one = ours[record][first[0]]
        two = theirs[record][second[0]]
        # A Python record is often constructed in other files, and no compiler reports shifted arguments.
        is_open = one.language == "python" and is_required_field(one) == is_required_field(two)
        if is_open or any(_is_built_by_position(side.root, record[-1]) for side in outlines[1:]):
            reason = f"both sides added a field to {quote_code(record[-1])}, and positional arguments would shift"
            yield from (Unmergeable("order", reason, name) for name in (first[0], second[0]))


def _group_fields(outline: Outline) -> dict[NamePath, dict[bytes, MergeNode]]:
    fields = defaultdict[NamePath, dict[bytes, MergeNode]](dict)
    for path, (node, *_) in outline.declarations.items():
        is_struct_field = node.kind == "field_declaration" and node.language in {"go", "c", "cpp"}
        if path[:-1] and ((is_struct_field and not node.find_child("function_declarator")) or is_record_field(node)):
            fields[path[:-1]][path[-1]] = node
    return fields


def _is_built_by_position(root: MergeNode, name: bytes) -> bool:
    opening = {"python": rb"\(", "go": rb"\{(?:\s*\{)?"}.get(root.language, rb"(?:\s+\w+(?:\[\w*\])?\s*=?)?\s*\{")
    unnamed = rb"\s*+(?![./\s{})]|\w+\s*[:=])[^;{}()\n]*[,})(]"
    return re.search(rb"(?<!class )\b" + re.escape(name) + opening + unnamed, root.source) is not None


def _list_route_calls(text: bytes) -> Iterator[tuple[set[bytes], bytes]]:
    """Yield the HTTP methods (empty for any method) and the path of each route."""
    for _, method, arguments in _list_shared_calls(text):
        verb = _CALLED_VERB.fullmatch(method)
        if (verb or _ANY_CALLED_VERB.fullmatch(method)) and (route := _PATH_AND_HANDLER.match(arguments)):
            name = verb[1].upper() if verb else route[1]
            yield {name} if name else set(), route[2]


def _list_command_words(text: bytes) -> Iterator[bytes]:
    for receiver, method, arguments in _list_shared_calls(text):
        strings: list[bytes] = _QUOTED.findall(arguments)
        if _OPTION.fullmatch(method):
            yield from (flag for each in strings if each.startswith(b"-") for flag in _FLAG.findall(each))
        elif _CALLED_COMMAND.fullmatch(method) and strings and receiver != b"exec":
            yield b"command " + strings[0].partition(b" ")[0]
        elif receiver in {b"flag", b"pflag"} and (flag := _GO_FLAG.fullmatch(method)):
            yield from (b"-" + name for name in strings[: 2 if flag[4] else 1] if name)


def _list_shared_calls(text: bytes) -> Iterator[tuple[bytes, bytes, bytes]]:
    """Yield calls on objects created outside `text`. A router that a test creates for itself cannot conflict."""
    created = set(re.findall(rb"(\$?\b\w+)\s*:?=(?![=>])", text))
    for call in _CALL.finditer(text):
        if call[1] not in created:
            yield call[1], call[2], call[3]
