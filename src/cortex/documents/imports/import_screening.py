"""Applies the privacy rule to the files of an import, before they are read or uploaded."""

import asyncio
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

from msgspec import structs

from cortex.base import limits
from cortex.documents import privacy
from cortex.documents.formats import decoding, files
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import ReadOptions
from cortex.documents.formats.notes import exported, markdown
from cortex.documents.formats.readers import AGENT_SESSION_FORMATS
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.imports.import_request import FileImported, ImportFiles, ImportReport, Skipped, report_unread
from cortex.documents.imports.import_sources import ImportTarget
from cortex.errors import CortexError, Invalid

PrivateImport = Callable[[ImportFiles], Awaitable[ImportReport]]

_TRANSCRIPT_FORMATS = frozenset({*AGENT_SESSION_FORMATS, "chatgpt", "claude"})
_UNMATCHED = Skipped(where="a <private> tag", reason="it has no matching tag, so the text on that side is left out")


def choose_format(path: Path, requested: str | None, options: ReadOptions) -> str:
    """Return the format in which a file is imported."""
    files.check_size(path)
    file_format = requested or detect(path, options)
    # An export made with `--format markdown` is likely to be imported with the same option.
    may_be_export = file_format in {"markdown", "obsidian"} or (file_format == "text" and not requested)
    return exported.FORMAT if may_be_export and exported.is_export(path) else file_format


class ScreenedTarget:
    """An import target that leaves out `<private>` text, and passes transcripts to `import_privately`."""

    def __init__(self, target: ImportTarget, request: ImportFiles, import_privately: PrivateImport | None) -> None:
        self._target = target
        self._request = request
        self._import_privately = import_privately
        self._with_unmatched_tag: set[str] = set()

    async def import_files(self, sources: Sequence[SourceFile]) -> list[FileImported]:
        forms = {source: source.format or source.detected for source in sources}
        reports = {}
        for source, form in forms.items():
            if self._import_privately is not None and (source.is_private or form in _TRANSCRIPT_FORMATS):
                reports[source] = await self._import_transcript(self._import_privately, source, form)
        others = [source for source in sources if source not in reports]
        with ExitStack() as stack:
            copies = await asyncio.to_thread(lambda: [self._screen(source, forms[source], stack) for source in others])
            imported = iter(zip(await self._target.import_files(copies), others, copies, strict=True))
        return [reports.get(source) or self._add_remarks(*next(imported)) for source in sources]

    async def find_names(self, names: Sequence[str]) -> set[str]:
        return await self._target.find_names(names)

    async def list_documents(self) -> Sequence[str]:
        return await self._target.list_documents()

    async def end_document(self, name: str) -> int:
        return await self._target.end_document(name)

    async def _import_transcript(
        self, import_privately: PrivateImport, source: SourceFile, form: str | None
    ) -> FileImported:
        request = structs.replace(self._request, paths=[source.path], name=source.name, format=form)
        try:
            (report,) = (await import_privately(request)).files
        except Invalid as error:  # an API key has no private database
            return report_unread(source.path, form or "", error=str(error))
        return structs.replace(report, notices=[*report.notices, privacy.TRANSCRIPT_NOTICE])

    def _screen(self, source: SourceFile, form: str | None, stack: ExitStack) -> SourceFile:
        """Return the file itself, or a temporary copy without its private parts."""
        if form not in {*markdown.FORMATS, "text"}:
            return source
        path = Path(source.path)
        try:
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
        if copy is source:
            return report
        error = report.error and report.error.replace(copy.path, source.path)
        report = structs.replace(report, error=error, notices=[*report.notices, privacy.MARKED_NOTICE])
        if source.name not in self._with_unmatched_tag:
            return report
        counts = {name: getattr(report, name) + 1 for name in ("parts", "skipped", "lost")}
        return structs.replace(report, skips=[*report.skips, _UNMATCHED], outdated=None, **counts)
