"""Warnings about code that is not indexed: other languages and nested repositories."""

from collections import Counter

from cortex.base.plurals import format_count
from cortex.code.answers.phrases import join_some
from cortex.code.index.view import IndexedTree
from cortex.code.languages.registry import WITH_EDGES

# Every result warns if at least this share of the tree's source files is not indexed.
WARNED_SHARE = 0.1
_NAMED_LANGUAGES_MAX = 3

# Languages with functions that a user could expect in a result. Ambiguous extensions such as `.d` are left out.
_EXTENSIONS = {
    "Ada": "adb ads",
    "Assembly": "asm s",
    "Clojure": "clj cljs cljc",
    "COBOL": "cob cbl",
    "CoffeeScript": "coffee",
    "Crystal": "cr",
    "CUDA": "cu cuh",
    "Cython": "pyx pxd",
    "Dart": "dart",
    "Elixir": "ex exs heex",
    "Elm": "elm",
    "Ember": "gjs gts",
    "ERB": "erb",
    "Erlang": "erl hrl",
    "F#": "fs fsx fsi",
    "Fortran": "f for f77 f90 f95 f03 f08",
    "GDScript": "gd",
    "Gleam": "gleam",
    "Groovy": "groovy",
    "Haskell": "hs lhs",
    "Haxe": "hx",
    "JSP": "jsp",
    "Julia": "jl",
    "Jupyter": "ipynb",
    "Lisp": "lisp el",
    "Lua": "lua luau",
    "Mojo": "mojo",
    "Nim": "nim",
    "Nix": "nix",
    "Objective-C or MATLAB": "m mm",
    "OCaml": "ml mli",
    "Pascal": "pas dpr",
    "Perl": "pl pm",
    "PowerShell": "ps1 psm1",
    "PureScript": "purs",
    "QML": "qml",
    "R": "r rmd",
    "Razor": "razor cshtml",
    "ReScript": "res resi",
    "Scala": "scala",
    "Scheme": "scm rkt",
    "Solidity": "sol",
    "Swift": "swift",
    "Tcl": "tcl",
    "Terraform": "tf",
    "Vala": "vala",
    "Verilog": "sv svh vh",
    "VHDL": "vhd vhdl",
    "Vim script": "vim",
    "Visual Basic": "vb bas",
    "Zig": "zig",
}
_LANGUAGE_BY_EXTENSION = {word: language for language, words in _EXTENSIONS.items() for word in words.split()}


def warn_of_unindexed_languages(view: IndexedTree) -> list[str]:
    """Return a note if a large share of the source files is in languages that Cortex does not parse."""
    if _describe_share not in view.memo:
        view.memo[_describe_share] = _describe_share(view)
    return list(view.memo[_describe_share])


def list_nested_repositories(view: IndexedTree) -> list[str]:
    """List the repositories that the tree leaves out. Checked-out submodules are part of the tree."""
    return sorted(entry.path for entry in view.tree.list_skipped() if entry.reason == "repository")


def warn_of_nested_repositories(view: IndexedTree) -> list[str]:
    if nested := list_nested_repositories(view):
        return [f"Not searched: {join_some(nested)}. To search a separate repository, run the query inside it."]
    return []


def is_unindexed_code(path: str) -> bool:
    return "." in path and path.rpartition(".")[2].lower() in _LANGUAGE_BY_EXTENSION


def _describe_share(view: IndexedTree) -> list[str]:
    extensions = (path.rpartition(".")[2].lower() for path in view.select_unparsed() if "." in path)
    counts = Counter(filter(None, map(_LANGUAGE_BY_EXTENSION.get, extensions)))
    if not counts:
        return []
    total = counts.total() + sum(view.language(path) in WITH_EDGES for path in view.files)
    if counts.total() < WARNED_SHARE * total:
        return []
    largest = sorted(counts.items(), key=lambda item: (-item[1], item[0]))
    named = [f"{count:,} {language}" for language, count in largest[:_NAMED_LANGUAGES_MAX]]
    if rest := largest[_NAMED_LANGUAGES_MAX:]:
        named.append(f"{sum(count for _, count in rest):,} other")
    share = f"{counts.total():,} of {format_count(total, 'source file')}"
    return [f"Not indexed: {share} ({', '.join(named)}). Search those as text."]
