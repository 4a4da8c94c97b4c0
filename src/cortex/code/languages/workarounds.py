"""Workarounds for valid code that a grammar rejects.

A workaround rewrites the text that the parser sees, and preserves all offsets and line breaks. Names are still read
from the original source, so changing a keyword's spelling turns it into an identifier without renaming anything.
"""

import re
from bisect import bisect_right
from collections.abc import Callable
from typing import NamedTuple

from tree_sitter import Tree

from cortex.code.syntax.parsing import count_broken_bytes, parse_source

RETRIES_MAX = 8
# The parser may notice an error this many bytes away from its cause.
_ERROR_DISTANCE_BYTES = 200
_SPACES = bytes(byte if byte in b"\r\n" else ord(" ") for byte in range(256))


def blank_text(text: bytes) -> bytes:
    return text.translate(_SPACES)


def _make_identifier(text: bytes) -> bytes:
    return b"_" * len(text)


def _swap(old: bytes, new: bytes) -> Callable[[bytes], bytes]:
    return lambda text: text.replace(old, new)


class _Workaround(NamedTuple):
    """A pattern, and the change to make to each of its groups."""

    pattern: bytes
    change: Callable[[bytes], bytes] = blank_text


_ANNOTATION = rb"@[\w.]+(?:\([^()]{0,200}\))?"
_JSX = (
    # An ampersand in text or an attribute that starts no entity. Elsewhere, `|` has the same syntax.
    _Workaround(rb"(?<!&)(&&?)(?!&|#?\w+;)", _swap(b"&", b"|")),
    _Workaround(rb"\s(in|class|for)=[{\"']", _make_identifier),
)
_SCRIPT = (
    _Workaround(rb"""\bfrom\s*["'][^"'\n]*["'] *((?:with|assert)\s*\{[^{}]*\})"""),
    _Workaround(rb"\bimport (defer|source) (?=\*|\w+ from)"),
    _Workaround(rb"\bstatic (accessor) (?=[#\w])"),
    _Workaround(rb"\bfor ?(?:await ?)?\((using) \w+ of", lambda _: b"const"),
    _Workaround(rb"\b(using)(?=\s*[.=,;)\[])", _make_identifier),
    _Workaround(rb"\bas (null|default|class|function|void|delete|new|true|false)(?=\s*[,}])", _make_identifier),
    _Workaround(rb"[{,]\s*(null|class|function|void|delete|new|true|false) as ", _make_identifier),
)
# A generic call signature on a line of its own, after a member without a semicolon.
_CALL_SIGNATURE = _Workaround(
    rb"(?m)^(?![ \t]*(?://|/?\*)).*[\w>\])'\"}]\n(?:[ \t]*+(?://.*|/?\*.*)?\n)*+[ \t]*([ \t])(?=<)",
    lambda _: b";",
)
_TYPESCRIPT = (
    _Workaround(rb"export (type) \*|(?:<|, |  )(in out|in|out)(?= [A-Z]\w*(?:[,>]| extends| =))"),
    _Workaround(rb"""\b(import\(["'][^"'\n]*["']\))(?=\.(?!then\b|catch\b|finally\b)\w)""", _make_identifier),
    # The type arguments of a tagged template.
    _Workaround(rb"[\w)](<(?:[^<>`$=]|=>?|<[^<>`]{0,200}>){1,600}>)`"),
    _Workaround(rb"\[[\w, ]+( as [\w.]+)[\w, ]*\] ="),
    _Workaround(rb"\b(?:abstract (override)|(override) abstract|(export) import type)\b"),
    _Workaround(
        rb"\b(abstract|accessor|symbol|number|string|object|any|boolean|unknown)(?=\??:)|\b(unique)(?!\w| symbol)",
        _make_identifier,
    ),
    _Workaround(rb"\((any|string|number|boolean|object)\) =>", _make_identifier),
    _Workaround(rb"(?m)(?:^|\{)[ \t]*(global) \{"),
    _Workaround(rb"\bexport (default function) ?[(<][^{}\n]*;", lambda _: b"function _______"),
    *_SCRIPT,
)
_WORKAROUNDS: dict[str, tuple[_Workaround, ...]] = {
    "javascript": (*_SCRIPT, *_JSX),
    "typescript": (_CALL_SIGNATURE, *_TYPESCRIPT),
    "tsx": (*_TYPESCRIPT, *_JSX),
    "java": (
        _Workaround(rb"((?:%s\s*){1,5})\.\.\." % _ANNOTATION),
        _Workaround(rb"\bcase (final) "),
        _Workaround(rb"\b(?:case|instanceof) ((?:\w+\.){1,9})[A-Z]\w*\("),
        _Workaround(rb"(?<= _)(,\s*[\w.]+ _)\b"),
        _Workaround(rb"\b(import module [\w.]+;)"),
        # A constructor may run statements before it calls another.
        _Workaround(rb";\s*(super|this)\(", _make_identifier),
    ),
    "rust": (
        _Workaround(rb"\b(safe) (?:fn|static)\b|\b(async) Fn|(~const|\[const\]) |\bimpl(?:<[^{\n]*>)? (const) "),
        _Workaround(rb"\b(try|str|bool|char|[uif](?:8|16|32|64|128|size))!(?=[(\[{])", _make_identifier),
        # An attribute on a tuple's item or a pattern's field.
        _Workaround(rb"[,({]\s*(#\[\w+\([^\]\n]*\)\])(?=\s*(?:ref |mut )*[\w.]+\s*[,:(})])"),
        _Workaround(rb"(~)(?!const)", _swap(b"~", b"+")),
        _Workaround(rb"= (for<[' ,\w]+>) ?(?:move )?\|"),
        # A space in the name of a macro's variable.
        _Workaround(rb"\$( +)(?=\w)", _make_identifier),
    ),
    "php": (
        _Workaround(rb"(\(void\))"),
        _Workaround(rb"(<\?)xml "),
    ),
    "python": (
        # The default of a type parameter.
        _Workaround(rb"(?:\[|,)\s*\*{0,2}_?[A-Z]\w*(?:: [^=\n]{1,80})?( = (?:[^,()\[\]\n]|\[[^\]\n]*\])+)(?=[,\]])"),
        _Workaround(rb"(?:= |, |return )(\*)[\[(\"']"),
    ),
    "go": (_Workaround(rb"\b(new|make)\(", _make_identifier),),
}


def parse_with_workarounds(source: bytes, language: str) -> Tree:
    """Parse a file. If it has errors, try the language's workarounds near them, and keep those that help."""
    tree = parse_source(source, language)
    retries = 0
    for workaround in _WORKAROUNDS.get(language, ()):
        while tree.root_node.has_error and retries < RETRIES_MAX:
            patched = _apply_near_errors(workaround, source, tree)
            if patched == source:
                break
            retries += 1
            retried = parse_source(patched, language)
            if count_broken_bytes(retried) >= count_broken_bytes(tree):
                break
            source = patched
            tree = retried
    return tree


def list_error_ranges(tree: Tree) -> list[tuple[int, int]]:
    """List the byte ranges that the parser skipped or found missing, in order."""
    ranges = []
    pending = [tree.root_node] if tree.root_node.has_error else []
    while pending:
        node = pending.pop()
        broken = [] if node.is_error else [child for child in node.children if child.has_error]
        if not broken:
            ranges.append(node.byte_range)
        pending += reversed(broken)
    return ranges


def change_groups(match: re.Match[bytes], change: Callable[[bytes], bytes] = blank_text) -> bytes:
    """Return the text of a match with each of its groups changed."""
    text = bytearray(match[0])
    for number, group in enumerate(match.groups(), 1):
        if group:
            text[match.start(number) - match.start() : match.end(number) - match.start()] = change(group)
    return bytes(text)


def _apply_near_errors(workaround: _Workaround, source: bytes, tree: Tree) -> bytes:
    errors = list_error_ranges(tree)

    def apply(match: re.Match[bytes]) -> bytes:
        before = bisect_right(errors, (match.end() + _ERROR_DISTANCE_BYTES, 0))
        is_near = before and errors[before - 1][1] + _ERROR_DISTANCE_BYTES >= match.start()
        return change_groups(match, workaround.change) if is_near else match[0]

    return re.sub(workaround.pattern, apply, source)
