"""Applies the privacy rule to the files of an import, before they are read or uploaded."""

import asyncio
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from msgspec import structs

from cortex.base import limits
from cortex.errors import CortexError
from cortex.importers import decoding, file_kinds, files
from cortex.importers.detect import detect
from cortex.importers.items import ReadOptions
from cortex.importers.notes import exported, markdown
from cortex.importers.sources.collect import SourceFile
from cortex.ingest import privacy
from cortex.ingest.imports.import_request import FileImported, ImportFiles, Skipped
from cortex.ingest.imports.import_sources import ImportTarget

_UNMATCHED = Skipped(where="a <private> tag", reason="it has no matching tag, so the text on that side is left out")


def choose_format(path: Path, requested: str | None, options: ReadOptions) -> str:
    """Return the format in which a file is imported."""
    files.check_size(path)
    file_format = requested or detect(path, options)
    # An export made with `--format markdown` is likely to be imported with the same option.
    may_be_export = file_format in {"markdown", "obsidian"} or (file_format == "text" and not requested)
    return exported.FORMAT if may_be_export and exported.is_export(path) else file_format


class ScreenedTarget:
    """An import target that leaves out `<private>` text, and warns about the files at or below `ignored`."""

    def __init__(self, target: ImportTarget, request: ImportFiles, ignored: Sequence[Path]) -> None:
        self._target = target
        self._request = request
        self._ignored = set(ignored)
        self._with_unmatched_tag: set[str] = set()

    async def import_files(self, sources: Sequence[SourceFile]) -> list[FileImported]:
        with ExitStack() as stack:
            copies = await asyncio.to_thread(lambda: [self._screen(source, stack) for source in sources])
            reports = await self._target.import_files(copies)
        return [self._add_remarks(*each) for each in zip(reports, sources, copies, strict=True)]

    async def find_names(self, names: Sequence[str]) -> set[str]:
        return await self._target.find_names(names)

    async def list_documents(self) -> Sequence[str]:
        return await self._target.list_documents()

    async def end_document(self, name: str) -> int:
        return await self._target.end_document(name)

    def _screen(self, source: SourceFile, stack: ExitStack) -> SourceFile:
        """Return the file itself, or a temporary copy without its private parts."""
        path = Path(source.path)
        try:
            form = source.format or file_kinds.find_document_format(path.name)
            if (form or detect(path, self._request.read_options())) not in {*markdown.FORMATS, "text"}:
                return source
            codec = decoding.find_encoding(path, self._request.encoding).codec
            text = files.read_text(path, limits.IMPORT_FILE_BYTES_MAX, codec)
        except CortexError, OSError:
            return source  # the import stops at the same place, and reports why
        kept = privacy.remove_marked_text(text)
        if kept == text or exported.is_export(path):
            return source
        if privacy.has_unmatched_tag(text):
            self._with_unmatched_tag.add(source.name)
        copy = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cortex-import-")), path.name)
        if codec.startswith(("utf-16", "utf-32")):
            copy.write_bytes(f"\ufeff{kept}".encode(codec, "surrogatepass"))
        else:
            copy.write_bytes(kept.encode(codec, "surrogateescape"))
        return structs.replace(source, path=str(copy))

    def _add_remarks(self, report: FileImported, source: SourceFile, copy: SourceFile) -> FileImported:
        shown = Path(source.shown)
        if self._ignored and not self._ignored.isdisjoint((shown, *shown.parents)):
            report = structs.replace(report, notices=[*report.notices, privacy.IGNORED_WARNING])
        if copy is source:
            return report
        error = report.error and report.error.replace(copy.path, source.path)
        report = structs.replace(report, error=error, notices=[*report.notices, privacy.MARKED_NOTICE])
        if source.name not in self._with_unmatched_tag:
            return report
        counts = {name: getattr(report, name) + 1 for name in ("parts", "skipped", "lost")}
        return structs.replace(report, skips=[*report.skips, _UNMATCHED], outdated=None, **counts)
