"""Source rewrites for code that a grammar cannot parse: macros, conditional compilation and grammar gaps.

Every rewrite preserves offsets and line breaks, so the syntax tree still matches the original source.
"""

import re
from collections.abc import Callable

from tree_sitter import Node, Parser, Range, Tree

from cortex.code.languages.typed.conditionals import flatten_conditionals, is_balanced
from cortex.code.languages.workarounds import blank_text, change_groups, list_error_ranges, parse_with_workarounds
from cortex.code.syntax.parsing import count_broken_bytes, load_grammar, parse_source

FRAGMENT_BYTES_MAX = 64 * 1024
# Nested macros are parsed once per level. The parsed fragments may total this many times the file's size.
FRAGMENT_PASSES_MAX = 4

_MACRO = rb"\b(?:_?[A-Z][A-Z0-9]*_[A-Z0-9_]+|[A-Z]*(?:API|EXPORT|EXTERN|INLINE|CALL)|__[a-z]\w+)\b"
_ARGUMENTS = rb"\((?:[^()\n]|\([^()\n]{0,80}\)){0,120}\)"
_CALLING_CONVENTION = rb"[A-Z]*(?:API|CALL|CALLTYPE)|CALLBACK|PASCAL|APIENTRY|CDECL"
_DIRECTIVE = rb"^[ \t]*#(?:\\\r?\n|.)*"
# MAYBE(static int peek(int fd)) {
_WRAPPED_SIGNATURE = (
    rb"^[ \t]*(_*[A-Z][A-Z0-9_]+ ?\()\s*(?:\w+[ *\n]+){1,8}\w+ ?"
    rb"\((?:[^()]|\([^()]*\)){0,400}\)\s*(\))(?=\s*[{;])"
)
_CLASS_MACRO = re.compile(rb"\b(?:class|struct) +([A-Z][A-Z0-9_]+(?:%s)?) +(?!final)\w+(?: final)?\s*[:{]" % _ARGUMENTS)
_ATTRIBUTE_MACROS = re.compile(
    b"|".join(
        [
            _DIRECTIVE,
            _WRAPPED_SIGNATURE,
            rb"\b(%s)(?=\s+\w+\s*\(|\s*\* ?\w+\))" % _CALLING_CONVENTION,
            rb"(?<=[(,])\s*(_In_|_Out_|_Inout_|_In_opt_|_Out_opt_|_Inout_opt_)(?= )",
            rb"(%s\()[\w *]{1,80}(\))(?= +\w+ ?\()" % _MACRO,  # PUBLIC(int) name(
            rb"(%s)(?=\s+(?!const\s+\w+\s*[,;=)])[\w:<>]+[ *&\n]+\(?[\w~])" % _MACRO,  # EXPORT int name
            rb"(?:\*|\b(?:int|void|long|char) ) ?(%s)(?=\s+\w+ ?\()" % _MACRO,  # int CALL name(
            rb"^(%s)[ \t\r]*$(?!\n\w+ ?\()" % _MACRO,  # BEGIN_NAMESPACE
            rb"^[ \t]*(?:(Q_OBJECT)\b|(signals:|Q_SIGNALS:)|\w+ (slots|Q_SLOTS):)",
            rb"\bva_arg ?\(\*?\w+(,[\w *]+)\)",
            rb"\((\w+::)\*\w+\)",  # void (Cart::*method)()
            rb"^[ \t]+(\w{0,40}(?:for_?each|FOR_?EACH)\w{0,40} ?%s)(?=\s*\{)" % _ARGUMENTS,
            rb"\bnew [\w:]+ ?(\*+)\[",
        ]
    ),
    re.MULTILINE,
)
_TRAILING_MACRO = re.compile(
    b"|".join(
        [
            _DIRECTIVE,
            rb"^[ \t]*(?:if|else|for|while|return|case)\b.*",
            rb"(?:[)\]]|const)\s+(%s(?:%s)?)(?=\s*(?:[;{]|: |override))" % (_MACRO, _ARGUMENTS),  # f() NO_THROW;
            rb"\b((?:[A-Z]+_){0,3}(?:GUARDED_BY%s|UNUSED\b(?!\())|__(?:unused|user|iomem)\b)" % _ARGUMENTS,
        ]
    ),
    re.MULTILINE,
)
# A type as a macro's argument, as in `container_of(item, struct node, link)` and `READ_ONCE(const char*, name)`.
_TYPE_ARGUMENT = re.compile(
    rb",\s*(struct|union|enum) \w+(?=[,)])|\w\((struct|union|enum) \w+(?=,)"
    rb"|(?<=[A-Z]{2})\((?:[\w>.&-]+, ){0,4}((?:const |unsigned |struct ){0,3})\w+ ?(\*+)(?=,|\)[;,)])"
)
# Consecutive lines that each hold a macro call without a semicolon.
_MACRO_SERIES = re.compile(
    rb"""(?:^[ \t]*[A-Z][A-Z0-9_]* *\((?:[\w, ]|"[^"()\n]*"){1,200}\)[ \t\r]*\n+){2,}(?!\s*[{:;,.)])""", re.MULTILINE
)
_BETWEEN_CALLS = re.compile(rb"(\))\s+\w+ *(\()")
# The grammar ends a macro's definition at a comment.
_LONG_DEFINITION = re.compile(rb"^[ \t]*#[ \t]*define(?:/\*(?s:.{0,2000}?)\*/|\\\r?\n|.)*", re.MULTILINE)
_BLOCK_COMMENT = re.compile(rb"/\*(?:(?!\*/).)*\*/(?=\s*\S)", re.DOTALL)
_KEYWORD_MACRO = re.compile(
    rb"#[ \t]*define[ \t]+(\w+)[ \t]+(?:static|extern|_*(?:force)?inline|__attribute__|__declspec)"
)
_DIRECTIVE_OR_WORD = re.compile(rb"%s|(\w+)" % _DIRECTIVE, re.MULTILINE)
_SOFT_KEYWORD = re.compile(
    rb"\b(?:inline|open|data|value|inner|sealed|final|actual|expect|operator|annotation|suspend)(?= =|\.)"
)
_NOT_CODE = re.compile(rb"""%s|//.*|/\*(?s:.*?)(?:\*/|\Z)|"(?:\\.|[^"\n])*"?|'\\?.'""" % _DIRECTIVE, re.MULTILINE)
# A function body, from its opening brace to a closing brace in the first column, if any. Labels may be unindented.
_INDENTED_BODY = re.compile(rb"(?:(?<=\) )|(?<=const )|(?<=[\n)]))\{\r?\n(?:(?:[ \t\r#/].*|\w+:\r?|)\n)*+(\}(?!;))?")
_MEMBER_HEADER = re.compile(rb"[ \t]++(?:\{|\w[^(\n]*\()")
_EMPTY_DEFAULT = re.compile(rb"= \{\}(?=[,)])")
_CLOSING_SPACE = re.compile(rb"(?<=[^\s{;,]) (?=\})")


class FragmentParser:
    """A parser that reads the text of a single node, such as a macro's arguments, as statements."""

    def __init__(self, source: bytes, language: str) -> None:
        self._parser = Parser(load_grammar(language))
        self._wrapped = b"{" + source[1:] + b";}"
        self._bytes_left = FRAGMENT_PASSES_MAX * len(source)

    def parse(self, node: Node) -> Node | None:
        """Parse a node's text as `{ text; }`, keeping its file offsets. Return None if a limit is exceeded."""
        size = node.end_byte - node.start_byte
        end = len(self._wrapped)
        if size > min(FRAGMENT_BYTES_MAX, self._bytes_left) or node.start_byte == 0 or node.end_byte > end - 2:
            return None
        self._bytes_left -= size
        row, column = node.end_point
        closing = Range((row, column), (row, column + 2), end - 2, end)
        self._parser.included_ranges = [Range((0, 0), (0, 1), 0, 1), node.range, closing]
        return self._parser.parse(self._wrapped).root_node


def parse_c(source: bytes, language: str) -> Tree:
    """Parse C or C++ without a preprocessor."""
    flat = _CLASS_MACRO.sub(change_groups, flatten_conditionals(source))
    tree = parse_source(flat, language)
    if not tree.root_node.has_error:
        return tree
    chosen = _CLASS_MACRO.sub(change_groups, flatten_conditionals(source, choice=0))
    if (rewritten := _blank_attribute_macros(chosen)) != flat:
        tree = min(tree, parse_source(rewritten, language), key=count_broken_bytes)
    if tree.root_node.has_error and has_unmatched_brackets(chosen):
        return _parse_best(_INDENTED_BODY.sub(_blank_unfinished_body, chosen), language, _blank_attribute_macros)
    return tree


def _blank_unfinished_body(body: re.Match[bytes]) -> bytes:
    """Blank out a body with unmatched brackets. Leave one stray character, so that the syntax error remains."""
    is_member = _MEMBER_HEADER.match(body.string, body.string.rfind(b"\n", 0, body.start()) + 1)
    if not body[1] or is_member or not has_unmatched_brackets(body[0]):
        return body[0]
    return b"{" + blank_text(body[0][1:-1]).replace(b" ", b"@", 1) + b"}"


def has_unmatched_brackets(source: bytes) -> bool:
    """Check whether C or C++ code is really incomplete. Most other syntax errors only come from macros."""
    code = _NOT_CODE.sub(b"", flatten_conditionals(source))
    return not is_balanced(code)


def parse_csharp(source: bytes, language: str) -> Tree:
    """Parse C# with all branches of `#if`, except those that cannot follow each other."""
    flat = flatten_conditionals(source)
    tree = parse_with_workarounds(flat, language)
    if not tree.root_node.has_error or flat == source:
        return tree
    tree = min(tree, parse_with_workarounds(flatten_conditionals(source, choice=0), language), key=count_broken_bytes)
    if not tree.root_node.has_error:
        return tree
    chosen = flatten_conditionals(source, choice=0, errors=list_error_ranges(tree))
    return min(tree, parse_with_workarounds(chosen, language), key=count_broken_bytes)


def parse_kotlin(source: bytes, language: str) -> Tree:
    return _parse_best(source, language, _patch_kotlin)


def _patch_kotlin(source: bytes) -> bytes:
    """Patch code that the grammar rejects: a last member followed directly by `}`, and modifiers used as names."""
    return _SOFT_KEYWORD.sub(lambda word: word[0].upper(), _CLOSING_SPACE.sub(b";", source))


def _parse_best(source: bytes, language: str, rewrite: Callable[[bytes], bytes]) -> Tree:
    """Parse the source. Rewrites are heuristic, so use the rewritten version only if it has fewer errors."""
    tree = parse_source(source, language)
    if not tree.root_node.has_error or (rewritten := rewrite(source)) == source:
        return tree
    return min(tree, parse_source(rewritten, language), key=count_broken_bytes)


def _blank_attribute_macros(source: bytes) -> bytes:
    source = _TYPE_ARGUMENT.sub(change_groups, _EMPTY_DEFAULT.sub(b"= 00", source))
    source = _LONG_DEFINITION.sub(lambda macro: _BLOCK_COMMENT.sub(_blank_comment, macro[0]), source)
    if keywords := set(_KEYWORD_MACRO.findall(source)):
        source = _DIRECTIVE_OR_WORD.sub(lambda word: change_groups(word) if word[1] in keywords else word[0], source)
    source = _TRAILING_MACRO.sub(change_groups, _ATTRIBUTE_MACROS.sub(change_groups, source))
    return _MACRO_SERIES.sub(_join_calls, source)


def _join_calls(series: re.Match[bytes]) -> bytes:
    """Turn `A(a) B(b)` into the single call `A(a, B,b)`, which keeps all the names."""
    return _BETWEEN_CALLS.sub(lambda gap: change_groups(gap, lambda _: b","), series[0])


def _blank_comment(comment: re.Match[bytes]) -> bytes:
    """Blank out a comment in a macro's definition, and continue the definition over each of its line breaks."""
    return blank_text(comment[0]).replace(b" \n", b"\\\n")
