"""The languages that code memory supports, and the entry point for parsing a file."""

import pkgutil
from collections.abc import Callable
from functools import cache, partial

from msgspec.structs import replace
from tree_sitter import Tree

from cortex.code.form.lowering import Lowering
from cortex.code.languages.javascript.parsing import parse_javascript
from cortex.code.languages.outlines.outline import OutlineFormat, outline_file
from cortex.code.languages.outlines.syntax_trees import (
    read_css,
    read_html,
    read_keys,
    read_markdown,
    read_shell,
    read_sql,
)
from cortex.code.languages.rules import LanguageRules
from cortex.code.languages.typed.reparsing import has_unmatched_brackets, parse_c, parse_csharp, parse_kotlin
from cortex.code.languages.workarounds import parse_with_workarounds
from cortex.code.syntax.decoding import normalize_source
from cortex.code.syntax.detection import COMPONENT_LANGUAGES, detect_indexed_language
from cortex.code.syntax.recovery import has_broken_nesting, recover_tree
from cortex.code.units import ParsedFile
from cortex.errors import ParseError

DATA_BYTES_MAX = 128 * 1024
DATA_UNITS_MAX = 100
MARKUP_BYTES_MAX = 256 * 1024
# Macros in these languages often look like syntax errors, so error recovery is usually not worth its cost.
_PREPROCESSED = ("c", "cpp")
# In these languages, any syntax error may be caused by an unclosed string much earlier in the file.
_MULTILINE_STRINGS = ("java", "rust", "ruby", "php")

_JAVASCRIPT = ("javascript", "typescript", "tsx", *COMPONENT_LANGUAGES)

# The languages with call analysis. Their classes are named, so that a process imports only the languages it needs.
WITH_EDGES = {
    "python": "cortex.code.languages.python.lowering:PythonLowering",
    **dict.fromkeys(_JAVASCRIPT, "cortex.code.languages.javascript.lowering:JavaScriptLowering"),
    "go": "cortex.code.languages.go.lowering:GoLowering",
    "ruby": "cortex.code.languages.ruby.lowering:RubyLowering",
    "php": "cortex.code.languages.php.lowering:PhpLowering",
    "java": "cortex.code.languages.typed.java:JavaLowering",
    "kotlin": "cortex.code.languages.typed.kotlin:KotlinLowering",
    "csharp": "cortex.code.languages.typed.csharp:CSharpLowering",
    "rust": "cortex.code.languages.typed.rust:RustLowering",
    "c": "cortex.code.languages.typed.c:CLowering",
    "cpp": "cortex.code.languages.typed.cpp:CppLowering",
}
_RULES = {
    "python": "cortex.code.languages.python.rules:PythonRules",
    **dict.fromkeys(_JAVASCRIPT, "cortex.code.languages.javascript.rules:JavaScriptRules"),
    "go": "cortex.code.languages.go.rules:GoRules",
    "ruby": "cortex.code.languages.ruby.rules:RubyRules",
    "php": "cortex.code.languages.php.rules:PhpRules",
    "java": "cortex.code.languages.typed.rules:JvmRules",
    "kotlin": "cortex.code.languages.typed.rules:KotlinRules",
    "csharp": "cortex.code.languages.typed.rules:CSharpRules",
    "rust": "cortex.code.languages.typed.rust_rules:RustRules",
    "c": "cortex.code.languages.typed.rules:CRules",
    "cpp": "cortex.code.languages.typed.rules:CppRules",
}
# A parser may patch the source first, but must preserve all offsets.
_PARSERS: dict[str, Callable[[bytes, str], Tree]] = {
    **dict.fromkeys(_JAVASCRIPT, parse_javascript),
    "kotlin": parse_kotlin,
    "csharp": parse_csharp,
    "c": parse_c,
    "cpp": parse_c,
}

UNITS_ONLY = {
    "shell": OutlineFormat(read_shell, MARKUP_BYTES_MAX),
    "sql": OutlineFormat(read_sql),
    "markdown": OutlineFormat(read_markdown),
    "html": OutlineFormat(read_html, MARKUP_BYTES_MAX, DATA_UNITS_MAX),
    "css": OutlineFormat(read_css, MARKUP_BYTES_MAX),
    "json": OutlineFormat(partial(read_keys, "json"), DATA_BYTES_MAX, DATA_UNITS_MAX),
    "yaml": OutlineFormat(partial(read_keys, "yaml"), DATA_BYTES_MAX, DATA_UNITS_MAX),
    "toml": OutlineFormat(partial(read_keys, "toml"), DATA_BYTES_MAX, DATA_UNITS_MAX),
}

_load_class = cache(pkgutil.resolve_name)


def lower_file(data: bytes, language: str, component: str = "") -> ParsedFile:
    """Parse a file's raw bytes. The byte offsets of its symbols refer to `normalize_source(data)`.

    `component` is the result of `name_component` for the file's path.
    """
    source = normalize_source(data)
    if language in COMPONENT_LANGUAGES:
        # Imported here, so that a process loads only the languages that it needs.
        from cortex.code.languages.components.lowering import lower_component

        return lower_component(source, language, component or "Component")
    if language in UNITS_ONLY:
        return outline_file(source, UNITS_ONLY[language])
    if language not in WITH_EDGES:
        raise ParseError(f"code memory does not support {language}")
    parse = _PARSERS.get(language, parse_with_workarounds)
    lowering: type[Lowering] = _load_class(WITH_EDGES[language])
    tree = parse(source, language)
    parsed = lowering(source).run(tree.root_node)
    may_hide_units = tree.root_node.has_error if language in _MULTILINE_STRINGS else has_broken_nesting(tree)
    if not may_hide_units or (language in _PREPROCESSED and not has_unmatched_brackets(source)):
        return parsed
    recovered = recover_tree(source, lambda text: parse(text, language))
    if recovered is None:
        return parsed
    repaired = replace(lowering(source).run(recovered.tree.root_node), error_lines=recovered.error_lines)
    # Use the recovered tree only if it reveals a new symbol or top-level statement. It must also keep at least half of
    # the symbols, because the removed statement may have been a whole class.
    before, after = ({unit.qualified_name for unit in file.units} for file in (parsed, repaired))
    uncovers = after - before or recovered.tree.root_node.child_count > tree.root_node.child_count
    return repaired if uncovers and 2 * len(after) >= len(before) else parsed


def find_language_rules(path: str, head: bytes = b"") -> type[LanguageRules] | None:
    """Return the rules for a file's language, or None if it has no call analysis.

    For a script without a suffix, pass its first bytes as `head`.
    """
    language = detect_indexed_language(path, head)
    return _load_class(_RULES[language]) if language in WITH_EDGES else None
