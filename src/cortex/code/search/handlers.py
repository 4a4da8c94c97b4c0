"""Handlers of the search jobs."""

import sys
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING

from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.results import CodeAnswer
from cortex.code.context import JobContext
from cortex.code.queries.handlers import make_handler
from cortex.code.resolve.cache import PROCESS_CACHE
from cortex.code.search.jobs import SYNTAX_MODES, ExchangeVectors, RunCodeSearch
from cortex.code.search.syntax_search import search_syntax

if TYPE_CHECKING:
    from cortex.code.search.searcher import UnitSearcher

# The memory needed to search a million symbols.
_SEARCH_MB = 14
_FIRST_SEARCH_MB = 30


def run_search(ctx: JobContext, job: RunCodeSearch) -> CodeAnswer:

    def answer(inquiry: Inquiry, question: RunCodeSearch) -> CodeAnswer:
        if question.search.mode in SYNTAX_MODES:
            return search_syntax(inquiry, question.search)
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
