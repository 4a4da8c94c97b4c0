"""The branches of a `switch`, `match` or `elif` chain that are entries, because they match only constants."""

import re

from cortex.code.merge.tree.entries.expressions import STRING, normalize, split_bracket
from cortex.code.merge.tree.entries.model import ListEntry
from cortex.code.merge.tree.kinds import parse_kinds
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode

# These run on into the next branch unless they end with a jump.
_FALLING_CASES = parse_kinds("""
    switch_case switch_default case_statement default_statement switch_block_statement_group switch_section
""")
CASES = _FALLING_CASES | parse_kinds("""
    expression_case type_case switch_rule switch_expression_arm match_conditional_expression match_arm when_entry when
    case_clause case_item elif_clause
""")

_LABEL = re.compile(rf"(?:(?:case|when)\b)?((?:{STRING}|::|\{{[^{{}}]*\}}|[^\n])*?)\s*(?:=>|->|:(?![:\w])|\bthen\b|\n)")
_ALTERNATIVE = re.compile(rf"({STRING})|\|| or ")
_LITERAL = re.compile(rf"{STRING}|(?<![\w.])[A-Z]\w*(?:\.|::)[A-Z]\w*")
# Tests for equality, with `?` in place of each literal.
_EQUALITY = re.compile(
    r"([\w.$\[\]]+) (?:===? \?|in [(\[{][?, ]+[)\]}])|([\w.]+)\.equals\(\?\)|\?\.equals\(([\w.]+)\)"
    r"|(?:!|(?=.*== 0$))strcmp\(([\w.\[\]]+), \?\)(?: == 0)?"
)
_JUMP = re.compile(r"(break|return|throw|continue|yield|exit)\b")
# Labels of different sorts may have the same value, as `404` and `NOT_FOUND` do.
_SORTS = {
    "string": re.compile(rf"b?(?:{STRING})|:\w+"),
    "number": re.compile(r"-?(?:0x[\da-fA-F]+|0|[1-9]\d*)"),  # A leading zero may mean octal.
    "constant": re.compile(r"(?:\w+(?:\.|::))*[A-Z]\w*"),
}
_VARIANT = re.compile(r"([\w:]+)\s*(?:\(.*\)|\{.*\})", re.DOTALL)
_GO_CONCRETE_TYPE = re.compile(r"\*[\w.]+|\[\][\w.]+|string|bool|u?int\d*|float\d+")


def read_case(node: MergeNode) -> ListEntry | None:
    if node.kind == "elif_clause" and node.parent:
        return read_branch(*(each.read_field("condition").decode(errors="replace") for each in (node, node.parent)))
    labels = _read_labels(node)
    sorts = {_find_sort(label, node) for label in labels}
    if not labels or None in sorts or not _has_subject(node):
        return None
    claims = sorted(
        "case " + normalize(re.split(r"\.|::", label)[-1] if "constant" in sorts else label) for label in labels
    )
    siblings = [each for each in node.parent.children if each.is_code] if node.parent else [node]
    above = siblings[siblings.index(node) - 1] if siblings[0] is not node else None
    # Without braces, the branches share one scope.
    variables = {f"variable {read_name(each)!r}" for each in node.children if each.kind.endswith("declaration")}
    is_bare = node.kind in _FALLING_CASES and node.text.endswith(b":")
    return ListEntry(
        " ".join(claims),
        frozenset(claims) | variables,
        roles=frozenset(filter(None, [*sorts, "bare label" if is_bare else None])),
        excludes=frozenset(_SORTS.keys() - sorts),
        continues_below=_falls_through(node),
        continues_above=above is not None and _falls_through(above),
    )


def read_branch(condition: str, first_condition: str) -> ListEntry | None:
    """Read an `else if` that compares the same variable with a literal as the first branch of its chain."""
    subject = _read_compared_variable(condition)
    if subject is None or subject != _read_compared_variable(first_condition):
        return None
    claims = sorted("case " + normalize(literal) for literal in _LITERAL.findall(condition))
    return ListEntry(" ".join(claims), frozenset(claims))


def read_dispatch(statement: MergeNode, block: MergeNode) -> ListEntry | None:
    """Read one of a series of statements such as `if command == "a": return a()`."""
    first = block.find_child(statement.kind) or statement
    body = statement.find_field("consequence")
    if body is None or statement.find_field("alternative") or not _ends_with_jump(body):
        return None
    entry = read_branch(*(each.read_field("condition").decode(errors="replace") for each in (statement, first)))
    # Whether other code runs depends on its position, so this clashes with every write.
    return entry._replace(reads=frozenset({()})) if entry and first is not statement else None


def _read_compared_variable(condition: str) -> str | None:
    bare = condition[1:-1] if condition.startswith("(") else condition
    equality = _EQUALITY.fullmatch(_LITERAL.sub("?", bare))
    return equality and equality[equality.lastindex or 0]


def _read_labels(node: MergeNode) -> list[str]:
    text = node.text.decode(errors="replace")
    if node.kind == "case_item":
        return [
            f'"{word}"' if re.fullmatch(r"[\w-]+", word) else ""
            for word in re.split(r"\s*\|\s*", text.partition(")")[0].strip())
        ]
    head = _LABEL.match(text + "\n")
    written = head[1] if head else ""
    labels = split_bracket("(" + _ALTERNATIVE.sub(lambda match: match[1] or ",", written) + ")")[0]
    if node.language == "rust" and not re.search(r"\bif\b", written):
        return [variant[1] if (variant := _VARIANT.fullmatch(label)) else label for label in labels]
    if node.language == "kotlin":
        # Sibling subclasses of a sealed class exclude each other. Other types may be subtypes of each other.
        is_sealed = node.parent is not None and not re.search(rb"\belse\s*->|Exception|Error", node.parent.text)
        return [label.removeprefix("is ") if is_sealed or "." in label else label for label in labels]
    return labels


def _find_sort(label: str, node: MergeNode) -> str | None:
    if node.kind == "type_case":
        return "constant" if _GO_CONCRETE_TYPE.fullmatch(label) else None
    sort = next((sort for sort, pattern in _SORTS.items() if pattern.fullmatch(label)), None)
    # In Ruby a constant may be a class, a range or a pattern. In Python and C# a bare name captures or tests a type.
    is_pattern = node.language == "ruby" or (node.language in {"python", "csharp"} and "." not in label)
    return None if (sort == "constant" and is_pattern) or re.search(r"\$[{\w]|#\{", label) else sort


def _has_subject(node: MergeNode) -> bool:
    """Check that the labels are compared with a value. In `switch (true)`, they are conditions."""
    statement = next(
        (each for each in node.list_ancestors() if each.start < node.start and each.text[:1] != b"{"), node
    )
    return not re.match(rb"(switch|when|match|case)\s*(\(?\s*[tT]rue\b|\{|when\b)", statement.text)


def _falls_through(node: MergeNode) -> bool:
    if node.kind not in _FALLING_CASES:
        return node.text.endswith((b"fallthrough", b";&"))
    statements = [child for child in node.children if child.is_code]
    return not statements or not _ends_with_jump(statements[-1])


def _ends_with_jump(statement: MergeNode) -> bool:
    if statement.kind not in {"statement_block", "block", "compound_statement", "statement_list"}:
        return bool(_JUMP.match(statement.text.decode(errors="replace")))
    inner = [child for child in statement.children if child.is_code]
    return bool(inner) and _ends_with_jump(inner[-1])
