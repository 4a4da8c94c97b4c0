"""Recognizes a later export of the same Notion pages. Each export has another name, but its pages keep their ids."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

from msgspec import structs

from cortex.documents.formats.sources.collect import SourceFile, SourceFiles

_PAGE_ID = re.compile(r" ([0-9a-f]{32})(?:\.md|\.html|((?:_all)?\.csv))$")


def has_pages(sources: Iterable[SourceFile]) -> bool:
    return any(_PAGE_ID.search(source.name) for source in sources)


def keep_archive_names(source_files: SourceFiles, documents: Sequence[str]) -> None:
    """Name each archive like the earlier one that had its pages, so that unchanged pages keep their facts."""
    by_id = _index_pages(documents)
    for archive in [folder.name for folder in source_files.folders if folder.name.lower().endswith(".zip/")]:
        pages = [file.name.removeprefix(archive) for file in source_files.files if file.name.startswith(archive)]
        earlier = Counter(
            name.removesuffix(page)
            for page in pages
            for name in by_id.get(_find_id(page), ())
            if name.endswith(f".zip/{page}")
        )
        if earlier and earlier.keys().isdisjoint(folder.name for folder in source_files.folders):
            name = earlier.most_common(1)[0][0]
            source_files.files = [_rename(file, archive, name) for file in source_files.files]
            source_files.folders = [_rename(folder, archive, name) for folder in source_files.folders]


def list_moved(sources: Sequence[SourceFile], documents: Sequence[str]) -> list[str]:
    """Return the documents of the pages that now have another title, parent or folder."""
    present = {source.name for source in sources}
    by_id = _index_pages(name for name in documents if name not in present)
    return [name for source in sources if source.error is None for name in by_id.pop(_find_id(source.name), ())]


def _find_id(name: str) -> str:
    found = _PAGE_ID.search(name)
    return found[1] + (found[2] or "") if found else ""


def _index_pages(names: Iterable[str]) -> dict[str, list[str]]:
    by_id: dict[str, list[str]] = defaultdict(list)
    for name in filter(_find_id, names):
        by_id[_find_id(name)].append(name)
    return by_id


def _rename(source: SourceFile, old: str, new: str) -> SourceFile:
    return structs.replace(source, name=new + source.name.removeprefix(old)) if source.name.startswith(old) else source
