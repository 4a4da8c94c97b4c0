"""Handlers of the search jobs."""

import re
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import AbstractContextManager, closing
from itertools import islice
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from cortex.base.quoting import abridge
from cortex.base.system.child_process import ChildProcess, LimitedProcess
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.results import CodeAnswer
from cortex.code.context import JobContext
from cortex.code.index import search_rows
from cortex.code.index.documents import is_searchable
from cortex.code.index.terms import list_terms
from cortex.code.languages.registry import WITH_EDGES
from cortex.code.queries.handlers import make_handler
from cortex.code.resolve.cache import PROCESS_CACHE
from cortex.code.search.hits import SearchFilter, make_hit, note_guessed_encodings, note_unsearched
from cortex.code.search.jobs import SYNTAX_MODES, CodeHit, CodeHits, ExchangeVectors, RunCodeSearch, SearchCode
from cortex.code.search.matcher_process import MEMORY_BYTES_MAX, FileMatches, MatchOrder
from cortex.code.search.pattern import CodePattern, SyntaxMatch
from cortex.code.syntax.decoding import normalize_source
from cortex.code.units import MODULE_UNIT, UnitId
from cortex.errors import Invalid

if TYPE_CHECKING:
    from cortex.code.search.searcher import UnitSearcher

# The memory needed to search a million symbols.
_SEARCH_MB = 14
_FIRST_SEARCH_MB = 30

CODE_CHARS_MAX = 500

_PREFILTER_TERMS_MAX = 4
_POLL_SECONDS = 0.05
_EQUALS_WORD = re.compile(r'\(#eq\?\s+@[\w.-]+\s+"(\w+)"\s*\)')
_QUERY_STRING_OR_PREDICATE = re.compile(r'"(?:\\.|[^"\\])*"|#[\w-]+\?')


def run_search(ctx: JobContext, job: RunCodeSearch) -> CodeAnswer:

    def answer(inquiry: Inquiry, question: RunCodeSearch) -> CodeAnswer:
        if question.search.mode in SYNTAX_MODES:
            return _search_syntax(inquiry, question.search)
        with _use_searcher(ctx, inquiry) as searcher:
            return searcher.rank_units(inquiry, question)

    return make_handler(answer)(ctx, job)


def exchange_vectors(ctx: JobContext, job: ExchangeVectors) -> CodeAnswer:
    """Store vectors from the process that runs the embedder, and return the next texts to embed."""

    def answer(inquiry: Inquiry, question: ExchangeVectors) -> CodeAnswer:
        with _use_searcher(ctx, inquiry) as searcher:
            return searcher.exchange_vectors(inquiry, question)

    return make_handler(answer)(ctx, job)


def _use_searcher(ctx: JobContext, inquiry: Inquiry) -> AbstractContextManager[UnitSearcher]:
    if "numpy" in sys.modules:
        inquiry.workspace.make_room(_SEARCH_MB)
    elif PROCESS_CACHE.measure_room_mb() < _FIRST_SEARCH_MB:  # the caches of a small tree can fill the worker too
        inquiry.workspace.release_memory()
    from cortex.code.search.searcher import UnitSearcher  # imported late, because NumPy takes 12 MB of memory

    return ctx.use(inquiry.workspace.searcher_key, UnitSearcher)


HANDLERS = (run_search, exchange_vectors)


class _Matcher:
    """The matcher process of one search, started when it is needed."""

    def __init__(self, inquiry: Inquiry, search: SearchCode) -> None:
        self._inquiry = inquiry
        self._search = search
        self._process: ChildProcess | None = None
        self._thread = ThreadPoolExecutor(1, "cortex-match")

    def match(self, language: str, source: bytes) -> FileMatches | None:
        """Match one file. Return None if the deadline passed or the process died."""
        self._process = self._process or LimitedProcess(
            "cortex.code.search.matcher_process", bytes_max=MEMORY_BYTES_MAX
        )
        order = MatchOrder(self._search.mode, self._search.query, language, source)
        response = self._thread.submit(self._process.ask, msgspec.msgpack.encode(order))
        while not wait([response], _POLL_SECONDS).done:
            if self._inquiry.is_overdue():
                break
        if response.done() and response.result():
            return msgspec.msgpack.decode(response.result(), type=FileMatches)
        self._end_process()
        return None

    def close(self) -> None:
        self._end_process()
        self._thread.shutdown()

    def _end_process(self) -> None:
        if self._process is not None:
            self._process.close()
            self._process = None


def _search_syntax(inquiry: Inquiry, search: SearchCode) -> CodeHits:
    """Find the first matches by path and line. Data and documentation files are searched only on request."""
    wanted = SearchFilter(inquiry, search)
    view = inquiry.view
    words = CodePattern(search.query).words if search.mode == "pattern" else _list_required_words(search.query)
    files = {path: view.language(path) or "" for path in sorted(view.sources) if wanted.allows_file(path)}
    languages = set(files.values()) & WITH_EDGES.keys() or set(files.values())
    blobs = set(view.paths_by_blob)
    for term in sorted(set(list_terms(b" ".join(words))), key=len)[-_PREFILTER_TERMS_MAX:]:
        blobs &= search_rows.find_blobs(view.db, term)
    with closing(_Matcher(inquiry, search)) as matcher:
        if search.mode == "tree-sitter":
            languages = _keep_valid_languages(inquiry, matcher, languages)
        paths = [path for path, language in files.items() if language in languages and view.sources[path] in blobs]
        hits = (
            hit for path in inquiry.iterate_until_deadline(paths) for hit in _search_file(inquiry, matcher, path, words)
        )
        results = list(
            islice((hit for hit in hits if not wanted.kinds or hit.kind in wanted.kinds), search.symbol_limit + 1)
        )
    inquiry.check_files(paths)
    skipped = [
        entry for entry in view.skipped() if entry.path not in view.files or view.language(entry.path) in languages
    ]
    note_unsearched(inquiry, wanted, skipped)
    if not search.query.isascii():
        note_guessed_encodings(inquiry, wanted)
    if len(results) > search.symbol_limit:
        inquiry.notes.append("There are more matches: raise the limit or narrow the search.")
    return inquiry.answer(
        CodeHits, mode=search.mode, results=results[: search.symbol_limit], more=len(results) > search.symbol_limit
    )


def _list_required_words(query: str) -> list[bytes]:
    """List the words that `#eq?` requires, if the query is a single pattern with no optional parts."""
    structure = _QUERY_STRING_OR_PREDICATE.sub('"', query)
    depth = 0
    patterns = 0
    for character in re.sub(r"@[\w.-]+|\s", "", structure):
        patterns += depth == 0
        depth += (character == "(") - (character == ")")
    # The content of a string may be only part of a word, as in "\nend".
    is_plain = patterns == 1 and not re.search(r"[\[?*;]|content|fragment", structure)
    return [word.encode() for word in _EQUALS_WORD.findall(query)] if is_plain else []


def _keep_valid_languages(inquiry: Inquiry, matcher: _Matcher, languages: set[str]) -> set[str]:
    """Keep the languages whose grammar has the query's nodes and fields. Raise Invalid if there are none."""
    trials = {language: matcher.match(language, b"") for language in inquiry.iterate_until_deadline(sorted(languages))}
    errors = {language: trial.error for language, trial in trials.items() if trial and trial.error}
    if errors and len(errors) == len(languages):
        raise _make_query_error(errors)
    if errors:
        inquiry.notes.append(f"Not searched, because the query is invalid for their grammar: {', '.join(errors)}.")
    return languages - errors.keys()


def _make_query_error(errors: dict[str, str]) -> Invalid:
    reasons = "; ".join(f"{language}: {error}" for language, error in errors.items())
    return Invalid(f"the tree-sitter query is not valid ({reasons})", "see docs/concepts/code-index.md")


def _search_file(inquiry: Inquiry, matcher: _Matcher, path: str, words: list[bytes]) -> Iterator[CodeHit]:
    source = normalize_source(inquiry.view.read(path))
    language = inquiry.view.language(path) or ""
    if not all(word in source for word in words):
        return
    result = matcher.match(language, source)
    if result and result.error:
        raise _make_query_error({language: result.error})
    if result is None and not inquiry.partial:
        inquiry.unparsed[path] = "matching it took too much time or memory"
    for match in inquiry.iterate_until_deadline(result.matches if result else ()):
        yield _describe_match(inquiry, path, source, match)


def _describe_match(inquiry: Inquiry, path: str, source: bytes, match: SyntaxMatch) -> CodeHit:
    def quote(start: int, end: int) -> str:
        return abridge(source[start:end].decode(errors="replace"), CODE_CHARS_MAX)

    around = [
        ordinal
        for ordinal, unit in enumerate(inquiry.list_units(path))
        if unit.start_byte <= match.start and match.end <= unit.end_byte and is_searchable(unit)
    ]
    line = source.count(b"\n", 0, match.start) + 1
    return replace(
        make_hit(inquiry, UnitId(path, max(around, default=MODULE_UNIT)), 1.0),
        line=line,
        end_line=line + source[match.start : match.end].rstrip().count(b"\n"),
        code=quote(match.start, match.end),
        captures={name: quote(*span) for name, span in match.captures.items()},
    )
