"""The lines that have a symbol's name but no edge to it: templates, configuration, strings and unresolved code."""

import posixpath
import re
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import NamedTuple, cast

from cortex.base.plurals import format_count
from cortex.base.quoting import abridge
from cortex.code.answers import text_search
from cortex.code.answers.inquiry import Inquiry, classify_file
from cortex.code.answers.results import TextMatch
from cortex.code.answers.steps import CODE_CHARS_MAX
from cortex.code.answers.text_search import is_prose, is_same_language
from cortex.code.index.terms import list_terms
from cortex.code.units import MODULE_UNIT, TYPE_KINDS, VARIABLE_KINDS, UnitId
from cortex.code.workspaces import session_guards, session_rows

# A quick search reads at most this many of the files that the index suggests, and reports the number of the others.
_QUICK_FILES_MAX = 40
# It reads the files outside the index once, up to these limits, and keeps their text until one changes.
_QUICK_UNINDEXED_FILES_MAX = 300
_QUICK_UNINDEXED_CHARS_MAX = 500_000
_CACHED_TREES_MAX = 4
_CACHED_SEARCHES_MAX = 512
_CACHED_MATCHES_MAX = 200
# The number of characters before a name that are examined and quoted.
_CONTEXT_CHARS = 60

_TEMPLATE = re.compile(
    r"(?i)\.(x?html?|html\.\w+|jinja2?|erb|haml|slim|jbuilder|twig|hbs|handlebars|mustache|ejs|njk|liquid|pug|gohtml"
    r"|templ|jspx?|ftlh?|vm|cshtml|razor|xaml|h?eex|mako)$"
)
# A template of a configuration file may contain passwords, like the file itself.
_CONFIGURATION = re.compile(r"(?i)\.(ya?ml|json|toml|ini|cfg|conf|env|properties)\.\w+$")
_TRANSLATIONS = re.compile(r"(^|/)(locales?|translations?|i18n|l10n|messages)/.*\.(json|ya?ml|properties|toml)$")
_COMPOUND_NAME = re.compile(r"[^\W_][_.][^\W_]|[a-z0-9][A-Z]")
_QUALIFIER = re.compile(r"(?:\w+\.)*\Z")
# The text before a name that is a whole string, the end of a dotted path in a string, or a Ruby symbol.
_STRING_START = re.compile(r"""["']-?(?:[\w-]+[.:#@/\\]+)*\Z""")
_SYMBOL_START = re.compile(r"(?<![\w:]):\Z")
_OPEN_EXPRESSION = re.compile(r"(?:\{|<%)[^}]*\Z")
_PROSE_BEFORE = re.compile(r"(?:[^\W\d],? |(?<![-=])>|</?|\w-)\Z")
_PROSE_AFTER = re.compile(r"[ -][^\W\d]")

# A keyword's call is looked for within this many characters before it.
_CALL_CHARS_MAX = 2_000

# `title__icontains=` and "-book__title" in Django. A dunder such as `__name__` has no word on its other side.
_CHAINED = r"(?<=[^\W_]__)NAME(?=__|\b)|\bNAME(?=__[^\W_])"
# `findByTitleAndYear` in Spring Data.
_DERIVED = r"\b(?:find|read|get|query|search|stream|count|exists|delete|remove)\w*By\w*NAME(?![a-z0-9])"
_ARGUMENT = r"""(?P<argument>(?<![\w.])NAME(?= ?[=:](?![=:]))|["']-?NAME["'])"""
_QUERY_CALL = re.compile(
    r"\b(?:a?(?:get|create|update|get_or_create|update_or_create|bulk_update)|filter(?:_by)?|exclude|get_\w+_or_404"
    r"|order_by|values(?:_list)?|only|defer|\w+_related|[QF]|where|find(?:One|All|Many|First|Unique)?(?:By)?)\Z"
)
_RELATION = re.compile(r"ForeignKey|OneToOneField")


class NameMatches(NamedTuple):
    """The lines that look like a use of a name, and those that only contain the word."""

    likely: list[TextMatch]
    others: list[TextMatch]


class _Texts(NamedTuple):
    """The path and text of some files, and the number of files that were over the limit."""

    files: Iterable[tuple[str, str]]
    skipped: int


_recent_texts: dict[int, _Texts] = {}


def find_text_matches(
    inquiry: Inquiry, units: Sequence[UnitId], known: frozenset[tuple[str, int]], *, is_quick: bool
) -> NameMatches:
    """Find the symbols' names outside the `known` lines. A quick search skips test code and resolves no symbol."""
    cache = inquiry.view.memo.setdefault(find_text_matches, {})
    key = tuple(units), hash(known), is_quick
    matches, unread = cache.get(key) or _NameSearch(inquiry, units, known, is_quick=is_quick).run()
    if len(cache) >= _CACHED_SEARCHES_MAX:
        cache.clear()
    if not inquiry.partial and sum(map(len, matches)) <= _CACHED_MATCHES_MAX:
        cache[key] = matches, unread
    if unread:
        inquiry.notes.append(f"{format_count(unread, 'more file')} may have the name: `references` searches them.")
    return _drop_unreadable(inquiry, matches)


def _drop_unreadable(inquiry: Inquiry, matches: NameMatches) -> NameMatches:
    """Leave out the files that the tree's work session may not read, and note their number."""
    session = session_rows.find_by_tree(inquiry.workspace.work_db, inquiry.view.tree) if any(matches) else None
    if session is None or session.ended_at:
        return matches
    hidden = {match.path for group in matches for match in group if not session_guards.may_read(session, match.path)}
    if hidden:
        inquiry.notes.append(f"The name also occurs in {format_count(len(hidden), 'file')} outside the read globs.")
    return NameMatches(*([match for match in group if match.path not in hidden] for group in matches))


class _NameSearch:
    """One search of the tree's text."""

    def __init__(
        self, inquiry: Inquiry, units: Sequence[UnitId], known: frozenset[tuple[str, int]], *, is_quick: bool
    ) -> None:
        self._inquiry = inquiry
        self._known = known
        self._is_quick = is_quick
        self._symbols = [unit for unit in units if unit.ordinal != MODULE_UNIT]
        self._names = {name for unit in self._symbols for name in text_search.list_spellings(inquiry, unit)}
        # Every class has these names, and its users do not write them.
        self._names -= {"", "__init__", "__construct", "constructor", "initialize"}
        self._properties = {name for unit in self._symbols for name in text_search.list_properties(inquiry, unit)}
        self._lookups = [FieldLookups(inquiry, unit) for unit in self._symbols if _is_field(inquiry, unit)]
        if len(units) == 1 and not self._symbols:
            self._names = _list_file_names(units[0].path)

    def run(self) -> tuple[NameMatches, int]:
        """Return the matches, and the number of files that were not searched."""
        inquiry = self._inquiry
        matches = NameMatches([], [])
        names = self._names | self._properties
        if not names:
            return matches, 0
        paths = sorted(filter(self._is_searched, text_search.find_files(inquiry, names)), key=self._rank_file)
        querying = {path for lookups in self._lookups for path in lookups.find_files()}.difference(paths)
        paths += sorted(filter(self._is_searched, querying), key=self._rank_file)
        unread = 0
        if self._is_quick:
            # The result already names the files with known uses, so the others are searched first.
            named = {path for path, _ in self._known}
            examples = {path for path in paths if inquiry.has_edges(path) and classify_file(path) == "example"}
            paths = sorted((path for path in paths if path not in examples), key=lambda path: path in named)
            texts, unread = self._read_some_unindexed()
            unread += len(examples.union(paths[_QUICK_FILES_MAX:]) - named)
            del paths[_QUICK_FILES_MAX:]
        else:
            unindexed = inquiry.iterate_until_deadline(text_search.list_unindexed_files(inquiry))
            texts = ((path, text_search.read_unindexed_file(inquiry, path)) for path in unindexed)
        paths += {path for path, text in texts for name in names if name in text}
        for path in inquiry.iterate_until_deadline(sorted(paths, key=self._rank_file)):
            self._search_file(path, matches)
        return matches, unread

    def _read_some_unindexed(self) -> _Texts:
        """Return the cached texts of the unindexed files. Few edits change them, and worktrees share them."""
        view = self._inquiry.view
        if _Texts not in view.memo:
            key = hash(frozenset((path, view.files[path]) for path in view.select_unparsed()))
            view.memo[_Texts] = _recent_texts.get(key) or self._read_until_limit()
            if len(_recent_texts) >= _CACHED_TREES_MAX:
                _recent_texts.clear()
            _recent_texts[key] = view.memo[_Texts]
        return cast("_Texts", view.memo[_Texts])

    def _read_until_limit(self) -> _Texts:
        paths = list(filter(self._is_searched, text_search.list_unindexed_files(self._inquiry)))
        paths.sort(key=lambda path: (classify_file(path) != "production", not _is_template(path)))
        texts = []
        chars = 0
        for path in paths[:_QUICK_UNINDEXED_FILES_MAX]:
            text = text_search.read_unindexed_file(self._inquiry, path)
            chars += len(text)
            if chars > _QUICK_UNINDEXED_CHARS_MAX:
                break
            texts.append((path, text))
        return _Texts(texts, len(paths) - len(texts))

    def _rank_file(self, path: str) -> tuple[bool, bool, bool, str]:
        return classify_file(path) != "production", self._inquiry.has_edges(path), text_search.is_document(path), path

    def _is_searched(self, path: str) -> bool:
        if self._is_quick and text_search.is_document(path):
            return False
        # A folder such as `templates/test_results` only looks like one of tests.
        if self._is_quick and classify_file(path) == "test" and not _is_template(path):
            return False
        return self._inquiry.has_edges(path) or not text_search.is_data_file(path)

    def _search_file(self, path: str, matches: NameMatches) -> None:
        is_code = self._inquiry.has_edges(path)
        text = self._inquiry.read_text(path)
        lines: dict[int, tuple[bool, str]] = {}
        for lookups in self._lookups:
            for number, before, rest in lookups.find_lines(path):
                if (path, number) not in self._known:
                    lines[number] = True, _quote_line(before, "", rest)
        for name in sorted(self._names | self._properties):
            for number, before, after in _find_word(text, name):
                if (path, number) in self._known or (number in lines and lines[number][0]):
                    continue
                if not is_code:
                    lines[number] = _is_use_in_text(path, before, name, after), _quote_text(path, before, name, after)
                elif (is_likely := self._judge_code(path, number, before, name, after)) is not None:
                    lines[number] = is_likely, _quote_line(before, name, after)
        role = "example" if text_search.is_document(path) else classify_file(path)
        for number, (is_likely, code) in sorted(lines.items()):
            group = matches.likely if is_likely else matches.others
            group.append(TextMatch(path=path, line=number, role=role, code=code))

    def _judge_code(self, path: str, number: int, before: str, name: str, after: str) -> bool | None:
        """Decide whether a name in analyzed code looks like a use. Return None if it is certainly not one."""
        units = self._inquiry.view.units(path)
        if name not in before and any(unit.name_line == number and unit.name == name for unit in units):
            # A definition can still use the name, as `total = order.total` does. That is a later occurrence.
            return None
        if text_search.is_prose(path, before + name + after, units):
            return None
        context = before[-_CONTEXT_CHARS:]
        is_string = after.startswith(('"', "'", "__")) and _STRING_START.search(context)
        if is_string or (path.endswith(".rb") and _SYMBOL_START.search(context)):
            return not self._is_quick or _COMPOUND_NAME.search(name) is not None
        if name not in self._names and not path.endswith(".kt") and "${" not in context and "#{" not in context:
            return None
        is_member_or_call = before.endswith((".", "::", "->")) or after.startswith(("(", "="))
        is_likely = is_member_or_call and _COMPOUND_NAME.search(name) is not None
        if self._is_quick:
            # Uses of another symbol of this name look the same, and resolving them would double the query's time.
            return is_likely and set(self._inquiry.find_named(name, len(self._symbols) + 1)) <= set(self._symbols)
        if (path, number) in self._unrelated_lines and name not in before:
            return None
        return is_likely

    @cached_property
    def _unrelated_lines(self) -> set[tuple[str, int]]:
        """The lines that certainly use another symbol of the same name."""
        inquiry = self._inquiry
        unrelated = text_search.list_unrelated(inquiry, self._symbols[0]) if self._symbols else []
        others = [unit for unit in unrelated if unit not in self._symbols]
        edges = (edge for unit in others for edge in inquiry.ask(inquiry.resolver.references, unit, guesses=False))
        return {(edge.source.path, edge.line) for edge in edges if edge.certainty == "certain"}


def _is_template(path: str) -> bool:
    return _TEMPLATE.search(path) is not None or text_search.is_rendered(path)


def _list_file_names(path: str) -> set[str]:
    """List the names by which other files refer to a file: `tasks.py`, and `shop.tasks` for a Python module."""
    names = {posixpath.basename(path)}
    if path.endswith(".py"):
        names.add(".".join(path.removesuffix(".py").removesuffix("/__init__").split("/")[-2:]))
    return names


def _find_word(text: str, word: str) -> Iterator[tuple[int, str, str]]:
    """Yield the line number of each occurrence of a word, and the text before and after it on that line.

    Two underscores separate words, as in Django's `member__name`. Compiling a pattern would cost more than the search.
    """
    number = 1
    end = 0
    while (start := text.find(word, end)) >= 0:
        number += text.count("\n", end, start)
        end = start + len(word)
        before = text[max(0, start - 4 * _CONTEXT_CHARS) : start].rpartition("\n")[2]
        after = text[end : end + CODE_CHARS_MAX].partition("\n")[0]
        if _is_boundary(before[:-3:-1]) and _is_boundary(after[:2]):
            yield number, before, after


def _is_boundary(neighbors: str) -> bool:
    """Check whether a word ends at these two characters, of which the nearer one comes first."""
    return neighbors == "__" or not (neighbors[:1].isalnum() or neighbors.startswith("_"))


def _is_use_in_text(path: str, before: str, name: str, after: str) -> bool:
    """Check whether a name in a template or configuration file is more than a word of a sentence or a tag."""
    if text_search.is_document(path):
        return "{{" in before or "{%" in before
    if is_translation(path):
        return False
    if _COMPOUND_NAME.search(name) or before.endswith(".") or after.startswith("(") or _OPEN_EXPRESSION.search(before):
        return True
    return not (_PROSE_BEFORE.search(before[-3:]) or _PROSE_AFTER.match(after))


def is_translation(path: str) -> bool:
    return _TRANSLATIONS.search(path) is not None


def is_quotable_template(path: str) -> bool:
    return _TEMPLATE.search(path) is not None and not _CONFIGURATION.search(path)


def _quote_text(path: str, before: str, name: str, after: str) -> str:
    """Quote a template's line. In other files, quote only the dotted name, since the line may hold a password."""
    if is_quotable_template(path):
        return _quote_line(before, name, after)
    qualifier = _QUALIFIER.search(before[-_CONTEXT_CHARS:])
    return qualifier[0] + name if qualifier else name


def _quote_line(before: str, name: str, after: str) -> str:
    before = before.lstrip()
    if len(before) > _CONTEXT_CHARS:
        before = f"…{before[-_CONTEXT_CHARS:]}"
    return abridge(f"{before}{name}{after}".rstrip(), CODE_CHARS_MAX)


class FieldLookups:
    """A search for the lookups of one field. It matches by name, so they may belong to another model's field."""

    def __init__(self, inquiry: Inquiry, field: UnitId) -> None:
        self._inquiry = inquiry
        self._field = field
        unit = inquiry.get_unit(field)
        self._name = unit.name
        self._model = inquiry.list_units(field.path)[unit.parent or 0].name
        name = re.escape(unit.name)
        if inquiry.view.language(field.path) in ("java", "kotlin"):
            pattern = _DERIVED.replace("NAME", name[:1].upper() + name[1:])
        elif _RELATION.search(unit.signature):
            pattern = rf"{_CHAINED}|{_ARGUMENT}|\.{name}_id\b".replace("NAME", f"{name}(?:_id)?")
        else:
            pattern = f"{_CHAINED}|{_ARGUMENT}".replace("NAME", name)
        self._pattern = re.compile(pattern)

    def find_files(self) -> set[str]:
        """Find the files with all words of the name. The index has no term for `last_seen` in `last_seen__gt`."""
        inquiry = self._inquiry
        terms = list_terms(self._name.encode(errors="replace"))
        if not terms:
            return set()
        blobs = set.intersection(*map(inquiry.find_blobs_with_term, terms[:-1] or terms))
        return set(filter(self._can_query, inquiry.view.paths_by_blob.list_paths(blobs)))

    def find_lines(self, path: str) -> Iterator[tuple[int, str, str]]:
        """Yield the line number of each lookup, the line's text before it, and the rest of the line."""
        if not self._can_query(path):
            return
        text = self._inquiry.read_text(path)
        start = 0
        for number, line in enumerate(text.split("\n"), 1):
            if self._name[1:] in line and not is_prose(path, line, self._inquiry.view.units(path)):
                for match in self._pattern.finditer(line):
                    if match.lastgroup != "argument" or self._is_in_query(text, start + match.start()):
                        yield number, line[: match.start()], line[match.start() :]
                        break
            start += len(line) + 1

    def _can_query(self, path: str) -> bool:
        return is_same_language(self._inquiry, path, self._field.path)

    def _is_in_query(self, text: str, position: int) -> bool:
        """Check whether the innermost call around a position is a query, or the model's constructor."""
        first = max(0, position - _CALL_CHARS_MAX)
        opening = closing = position
        while closing >= opening >= 0:
            opening = text.rfind("(", first, opening)
            closing = text.rfind(")", first, closing)
        if opening < 0:
            return False
        callee = text[first:opening].rpartition("\n")[2]
        if callee.lstrip().startswith(("def ", "async def ")):
            return False
        return callee.endswith(self._model) or _QUERY_CALL.search(callee) is not None


def _is_field(inquiry: Inquiry, unit: UnitId) -> bool:
    symbol = inquiry.get_unit(unit)
    return symbol.kind in VARIABLE_KINDS and inquiry.list_units(unit.path)[symbol.parent or 0].kind in TYPE_KINDS


def find_lookup_places(inquiry: Inquiry, unit: UnitId) -> Iterator[str]:
    if _is_field(inquiry, unit):
        lookups = FieldLookups(inquiry, unit)
        for path in inquiry.iterate_until_deadline(sorted(lookups.find_files())):
            yield from (f"{path}:{number}" for number, _, _ in lookups.find_lines(path))
