"""Pages for searching code and browsing folders and files."""

from typing import cast, get_args

from starlette.responses import Response

from cortex.code.answers.questions import ShowCode
from cortex.code.dashboard.colouring import colour_source
from cortex.code.dashboard.visit import WorkspaceVisit
from cortex.code.search.jobs import SearchCode, SearchMode
from cortex.code.search.text import list_other_symbols
from cortex.code.vfs.jobs import ListFiles, ReadFile
from cortex.errors import Invalid, NotFound

_HITS_SHOWN = 30
_ITEMS_PER_PAGE = 500
_LINES_PER_PAGE = 1_000
_OUTLINE_TOKENS = 30_000


async def show_search(visit: WorkspaceVisit) -> Response:
    request = visit.request
    modes = get_args(SearchMode)
    hits = fault = None
    if query := request.get_query_value("q"):
        search = SearchCode(
            query=query,
            mode=cast("SearchMode", request.get_choice("mode", *modes)),
            language=request.get_query_value("language"),
            path=request.get_query_value("path"),
            limit=_HITS_SHOWN,
        )
        try:
            hits = await visit.run_job(search)
        except (Invalid, NotFound) as error:
            fault = error
    return visit.render("search", hits=hits, fault=fault, modes=modes, list_other_symbols=list_other_symbols)


async def show_folder(visit: WorkspaceVisit) -> Response:
    path = visit.read_text("path")
    offset = visit.read_number("offset") or 0
    listing = await visit.run_job(ListFiles(path=path or "/", offset=offset, limit=_ITEMS_PER_PAGE))
    return visit.render("folder", path=path, listing=listing, next_offset=offset + _ITEMS_PER_PAGE)


async def show_file(visit: WorkspaceVisit) -> Response:
    line = max(1, visit.read_number("line") or 1)
    first = line - (line - 1) % _LINES_PER_PAGE
    last = first + _LINES_PER_PAGE - 1
    file = await visit.run_job(ReadFile(path=visit.read_text("path"), start_line=first, end_line=last))
    outline = None
    if file.language and file.size and file.encoding == "utf-8":
        outline = await visit.run_job(ShowCode(name=f"./{file.path}", mode="outline", max_tokens=_OUTLINE_TOKENS))
    lines = colour_source(file.content, file.path) if file.encoding == "utf-8" else []
    return visit.render("file", file=file, outline=outline, lines=lines, first=first, last=last)
