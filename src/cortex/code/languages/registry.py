"""The languages that code memory supports, and the entry point for parsing a file."""

import importlib
from collections.abc import Callable
from functools import cache, partial
from typing import NamedTuple, cast

from msgspec.structs import replace
from tree_sitter import Tree

from cortex.code.form.lowering import Lowering
from cortex.code.languages.javascript.parsing import parse_javascript
from cortex.code.languages.outlines.markdown import read_markdown
from cortex.code.languages.outlines.outline import OutlineFormat, outline_file
from cortex.code.languages.outlines.sql import read_sql
from cortex.code.languages.outlines.syntax_trees import read_css, read_html, read_keys, read_shell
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


class LanguageSupport(NamedTuple):
    """A language with call analysis. `parse` may patch the source first, but must preserve all offsets.

    Classes are given as `module:Class` within this package, so that a process imports only the languages it needs.
    """

    lowering_name: str
    rules_name: str
    parse: Callable[[bytes, str], Tree] = parse_with_workarounds

    @property
    def lowering(self) -> type[Lowering]:
        return cast("type[Lowering]", _load_class(self.lowering_name))

    @property
    def rules(self) -> type[LanguageRules]:
        return cast("type[LanguageRules]", _load_class(self.rules_name))


_JAVASCRIPT = LanguageSupport(
    "javascript.lowering:JavaScriptLowering", "javascript.rules:JavaScriptRules", parse_javascript
)
WITH_EDGES: dict[str, LanguageSupport] = {
    "python": LanguageSupport("python.lowering:PythonLowering", "python.rules:PythonRules"),
    "javascript": _JAVASCRIPT,
    "typescript": _JAVASCRIPT,
    "tsx": _JAVASCRIPT,
    **dict.fromkeys(COMPONENT_LANGUAGES, _JAVASCRIPT),
    "go": LanguageSupport("go.lowering:GoLowering", "go.rules:GoRules"),
    "ruby": LanguageSupport("ruby.lowering:RubyLowering", "ruby.rules:RubyRules"),
    "php": LanguageSupport("php.lowering:PhpLowering", "php.rules:PhpRules"),
    "java": LanguageSupport("typed.java:JavaLowering", "typed.rules:JvmRules"),
    "kotlin": LanguageSupport("typed.kotlin:KotlinLowering", "typed.rules:KotlinRules", parse_kotlin),
    "csharp": LanguageSupport("typed.csharp:CSharpLowering", "typed.rules:CSharpRules", parse_csharp),
    "rust": LanguageSupport("typed.rust:RustLowering", "typed.rust_rules:RustRules"),
    "c": LanguageSupport("typed.c:CLowering", "typed.rules:CRules", parse_c),
    "cpp": LanguageSupport("typed.cpp:CppLowering", "typed.rules:CppRules", parse_c),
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
    support = WITH_EDGES.get(language)
    if support is None:
        raise ParseError(f"code memory does not support {language}")
    tree = support.parse(source, language)
    parsed = support.lowering(source).run(tree.root_node)
    may_hide_units = tree.root_node.has_error if language in _MULTILINE_STRINGS else has_broken_nesting(tree)
    if not may_hide_units or (language in _PREPROCESSED and not has_unmatched_brackets(source)):
        return parsed
    recovered = recover_tree(source, lambda text: support.parse(text, language))
    if recovered is None:
        return parsed
    repaired = replace(support.lowering(source).run(recovered.tree.root_node), error_lines=recovered.error_lines)
    # Use the recovered tree only if it reveals a new symbol or top-level statement. It must also keep at least half of
    # the symbols, because the removed statement may have been a whole class.
    before, after = ({unit.qualified_name for unit in file.units} for file in (parsed, repaired))
    uncovers = after - before or recovered.tree.root_node.child_count > tree.root_node.child_count
    return repaired if uncovers and 2 * len(after) >= len(before) else parsed


def find_language_rules(path: str, head: bytes = b"") -> type[LanguageRules] | None:
    """Return the rules for a file's language, or None if it has no call analysis.

    For a script without a suffix, pass its first bytes as `head`.
    """
    support = WITH_EDGES.get(detect_indexed_language(path, head) or "")
    return support.rules if support else None


@cache
def _load_class(name: str) -> object:
    module, _, attribute = name.partition(":")
    return getattr(importlib.import_module(f"cortex.code.languages.{module}"), attribute)
