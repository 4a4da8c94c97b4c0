"""Resolution of the paths that a user passes into the plain files to read."""

import hashlib
import os
import re
import sys
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from functools import cache, cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

from msgspec import Meta, Struct, structs

from cortex.base import limits
from cortex.documents.formats import file_kinds, files
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import ReadOptions
from cortex.documents.formats.notes import exported, markdown
from cortex.documents.formats.sources import folders, ignore_rules
from cortex.documents.formats.sources.folders import FolderListing, SkippedFile
from cortex.errors import CortexError, Invalid, TooLarge
from cortex.settings import document_naming
from cortex.settings.document_naming import NamingContext, escape_name
from cortex.settings.project_detection import resolve_path

if TYPE_CHECKING:
    from cortex.documents.formats.sources.archives import Unpacker

STANDARD_INPUT = frozenset({"-", "/dev/stdin"})
_ARCHIVE_DEPTH_MAX = 2
_BLOCK_BYTES = 1 << 20
# With `--format`, a folder import reads the files of that format and those with these suffixes.
_FORMAT_SUFFIXES = {
    **dict.fromkeys(("org", "rst", "asciidoc"), (".txt",)),
    "html": (),
    "html-full": (".html", ".htm", ".xhtml"),
    "slack": (".json",),
    "logseq": (".md", ".org"),
    "notion": (".md", ".csv", ".html"),
}
# Notion gives each export, and the archives inside it, a new random name. Fact keys leave these names out.
_EXPORT_WRAPPER = re.compile(r"(?<=/)(?:[0-9a-f-]{36}_)?Export(?:Block)?-[0-9a-f-]{36}(?:-Part-\d+)?(?:\.zip)?/")

_OUTPUT_FOLDERS = frozenset({"_build", "_site", "build", "dist", "target", "htmlcov", "lcov-report", "coverage"})
# Sphinx, Doxygen, Javadoc, rustdoc, MkDocs and coverage.py leave one of these next to their pages.
_OUTPUT_FILES = frozenset({
    ".buildinfo", "searchindex.js", "doxygen.css", "element-list", "package-list", "search-index.js", "crates.js",
    "sitemap.xml.gz", "coverage_html.js",
})  # fmt: skip
_TEMPLATE_FOLDERS = frozenset({"templates", "_templates", "layouts", "_layouts", "_includes", "partials", "views"})
_MANIFESTS = frozenset({
    "package.json", "pyproject.toml", "setup.py", "manage.py", "pom.xml", "build.gradle", "build.gradle.kts", "go.mod",
    "Cargo.toml", "Gemfile", "composer.json", "mix.exs", "pubspec.yaml", "CMakeLists.txt",
})  # fmt: skip
_DOCUMENT_FOLDER = re.compile(r"(?i)docs?|documentation|notes|wiki|manual|adrs?|decisions")
_SOURCE_SUFFIXES = (".md", ".org", ".rst", ".adoc")


class LineOrigin(Struct, frozen=True, array_like=True):
    """The Unix time and author of a line's commit. It is `unknown` if the clone lacks it, and `pending` until read."""

    kind: Literal["commit", "uncommitted", "unknown", "pending"]
    seconds: Annotated[int, Meta(ge=0, lt=1 << 37)] = 0
    author: str = ""


# The number of the first line of each run of lines that have the same origin.
Blame = tuple[tuple[int, LineOrigin], ...]


class SourceFile(Struct, frozen=True, kw_only=True):
    """A file to read, with its name in the report (`shown`) and in fact keys (`name`). Skipped if `error` is set."""

    path: str
    shown: str
    name: str
    format: str | None = None
    # The format in which the file will be read, even if `format` leaves it open. None if it cannot be read.
    detected: str | None = None
    error: str | None = None
    # Whether its origin limited its readers, as with a direct message, and whether it is an export of several users.
    is_private: bool = False
    has_users: bool = False
    # Where git may know the file, even if `path` has become a copy, and the commit whose history dates its lines.
    original: str = ""
    commit: str = "HEAD"
    postpones_blame: bool = False
    blame: Blame = ()


class SourceFiles(ExitStack):
    """The files of one import. Closing it removes temporary copies."""

    def __init__(self, here: NamingContext, form: str | None, options: ReadOptions) -> None:
        super().__init__()
        self.files: list[SourceFile] = []
        self.passed_over: list[SkippedFile] = []
        # One entry per folder or archive. Its `name` is the prefix of its files' names.
        self.folders: list[SourceFile] = []
        self._on_disk: set[str] = set()
        self._wrapped_names: dict[str, list[str]] = {}
        self._format = form
        self._options = options
        self._prefixes = cache(partial(document_naming.list_folder_prefixes, context=here))
        self._is_vault = cache(ignore_rules.is_vault)

    def collect(self, paths: Sequence[str], names: Mapping[str, str]) -> None:
        """Add files, folders and archives. `names` overrides the name that a path gets in fact keys."""
        for argument in paths:
            path = resolve_path(Path(argument))
            source = SourceFile(path=argument, shown=escape_name(str(Path(argument))), name=names.get(argument, ""))
            try:
                if argument in STANDARD_INPUT:
                    self._add_file(self._copy_standard_input(source))
                elif os.path.isdir(path):  # noqa: PTH112 - never raises
                    prefixes = [f"{source.name}/"] if source.name else self._prefixes(path)
                    self._add_folder(structs.replace(source, name=source.name and prefixes[0]), FolderListing(path))
                    self.folders += [structs.replace(source, name=prefix) for prefix in prefixes]
                else:
                    self._add_file(structs.replace(source, name=source.name or self._name_by_path(path)))
            except (CortexError, OSError) as error:
                self._add_failure(source, error)

    def list_former_names(self, source: SourceFile) -> list[str]:
        if source.name not in self._on_disk:
            return self._wrapped_names.get(source.name, [])
        path = resolve_path(Path(source.path))
        return [prefix + escape_name(path.name) for prefix in self._prefixes(path.parent)[1:]]

    def _name_by_path(self, path: Path) -> str:
        name = self._prefixes(path.parent)[0] + escape_name(path.name)
        self._on_disk.add(name)
        return name

    def _add_failure(self, source: SourceFile, error: CortexError | OSError) -> None:
        text = f"it cannot be read ({error.strerror})" if isinstance(error, OSError) else str(error)
        self.files.append(structs.replace(source, error=text))

    def _add_file(self, source: SourceFile, depth: int = 0) -> None:
        path = Path(source.path)
        form = self._format
        if "\0" in source.path or not files.is_missing(path):
            size = files.check_size(path)
            if file_kinds.is_archive(path):
                self._add_archive(source, depth + 1)
                return
            is_note = form in markdown.FORMATS if form else folders.is_document(path.name)
            if form is None and file_kinds.is_from_notion(path.name):
                form = detect(path, self._options)
            if form is None and file_kinds.may_be_from_slack(path.name) and detect(path, self._options) == "slack":
                form = "slack"
            if is_note and path.suffix != ".csv" and not exported.is_export(path):
                if size > limits.IMPORT_MARKDOWN_BYTES_MAX:  # check before it is hashed or uploaded
                    raise TooLarge(
                        f"it has {size} bytes, and the limit for a document is {limits.IMPORT_MARKDOWN_BYTES_MAX}",
                        "split it",
                    )
                form = form or self._find_app_format(resolve_path(path))
        name = _EXPORT_WRAPPER.sub("", source.name) if depth else source.name
        if name != source.name and name not in self._wrapped_names:
            self._wrapped_names[name] = [source.name]
            source = structs.replace(source, name=name)
        self.files.append(structs.replace(source, format=form, original="" if depth else source.path))

    def _find_app_format(self, path: Path) -> str | None:
        if folders.is_graph_page(path):
            return "logseq"
        return "obsidian" if folders.is_markdown(path.name) and any(map(self._is_vault, path.parents)) else None

    def _add_folder(self, folder: SourceFile, listing: FolderListing, depth: int = 0) -> None:
        def show(path: Path) -> str:
            return escape_name(str(folder.shown / path.relative_to(listing.root)))

        before = len(self.files)
        web_files = WebFiles(listing.root)
        self.passed_over += [
            structs.replace(each, path=show(Path(each.path)), reason=escape_name(each.reason))
            for each in listing.passed_over
        ]
        for path in listing.files:
            within = escape_name(path.relative_to(listing.root).as_posix())
            name = folder.name + within if folder.name else self._name_by_path(path)
            source = SourceFile(path=str(path), shown=show(path), name=name)
            try:
                if self._format is None and (reason := web_files.find_skip_reason(path)):
                    self.passed_over.append(SkippedFile(path=source.shown, reason=reason))
                    continue
                if path.suffix.lower() != ".zip" and not self._is_wanted(path):
                    wanted = self._format if self._format in _FORMAT_SUFFIXES else "Markdown"
                    self.passed_over.append(SkippedFile(path=source.shown, reason=f"it is not {wanted}"))
                    continue
                self._add_file(source, depth)
            except file_kinds.NoNotes as error:
                reason = error.message.replace(repr(str(path)), "it")
                self.passed_over.append(SkippedFile(path=source.shown, reason=reason))
            except (CortexError, OSError) as error:
                self._add_failure(source, error)
        if len(self.files) == before:
            self.passed_over.append(
                SkippedFile(path=folder.shown, reason="it contains no files with notes", unread=depth > 0)
            )

    def _is_wanted(self, path: Path) -> bool:
        """Check whether to read a file in a folder. Raises NoNotes for settings and similar files."""
        document = file_kinds.find_document_format(path.name)
        if self._format in _FORMAT_SUFFIXES:
            return document == self._format or path.suffix.lower() in _FORMAT_SUFFIXES[self._format]
        if document == "markdown":
            return True
        if self._format is None:
            detect(path, self._options, in_folder=True)
            return True
        return document is None and self._format not in {*markdown.FORMATS, exported.FORMAT}

    def _add_archive(self, source: SourceFile, depth: int) -> None:
        if depth > _ARCHIVE_DEPTH_MAX:
            raise Invalid(f"archives are nested more than {_ARCHIVE_DEPTH_MAX} deep", "unpack the outer one")
        target = self.make_temporary_folder()
        left_out = self._unpacker.unpack(Path(source.path), target, nested=depth > 1)
        self.passed_over += [
            structs.replace(each, path=escape_name(f"{source.shown}/{each.path}")) for each in left_out
        ]
        folder = structs.replace(source, path=str(target), name=f"{source.name}/")
        self._add_folder(folder, FolderListing(target, unpacked=True), depth)
        if not left_out:
            self.folders.append(folder)

    @cached_property
    def _unpacker(self) -> Unpacker:
        from cortex.documents.formats.sources.archives import (
            Unpacker,  # only archives need zipfile, which is slow to import
        )

        return Unpacker()

    def make_temporary_folder(self) -> Path:
        return Path(self.enter_context(tempfile.TemporaryDirectory(prefix="cortex-import-")))

    def _copy_standard_input(self, source: SourceFile) -> SourceFile:
        """Copy standard input to a file named by its hash, so that different inputs do not supersede each other."""
        if sys.stdin is None or sys.stdin.isatty():
            raise Invalid("nothing is piped to standard input", "pipe a file in, or pass its path")
        path = self.make_temporary_folder() / (Path(source.name).name.strip(".") or "stdin")
        digest = hashlib.sha256()
        with path.open("wb") as file:
            while block := sys.stdin.buffer.read(_BLOCK_BYTES):
                digest.update(block)
                file.write(block)
                if file.tell() > limits.IMPORT_FILE_BYTES_MAX:
                    raise TooLarge(f"standard input has more than {limits.IMPORT_FILE_BYTES_MAX} bytes", "split it")
        return structs.replace(source, path=str(path), name=source.name or f"stdin:{digest.hexdigest()[:12]}")


class WebFiles:
    """The HTML files below one folder. The folder that the user named never counts as build output or templates."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._list_names = cache(_list_names)

    def find_skip_reason(self, path: Path) -> str | None:
        # Sphinx copies each source file into its output under such a name.
        is_copy = path.name.endswith((".rst.txt", ".md.txt"))
        if not is_copy and file_kinds.find_document_format(path.name) != "html":
            return None
        if file_kinds.is_from_notion(path.name):
            return None
        if not self._list_names(path.parent).isdisjoint(path.stem + suffix for suffix in _SOURCE_SUFFIXES):
            return "built from the document with the same name"
        folder = self._root
        is_source = not _MANIFESTS.isdisjoint(self._list_names(self._root))
        for name in path.relative_to(self._root).parts[:-1]:
            if name.endswith("_files") and f"{name.removesuffix('_files')}.html" in self._list_names(folder):
                return "a part of a saved web page"
            folder /= name
            if name in _OUTPUT_FOLDERS or not _OUTPUT_FILES.isdisjoint(self._list_names(folder)):
                return "built by a program: pass its folder to import it"
            if name in _TEMPLATE_FOLDERS:
                return "a page template"
            has_manifest = not _MANIFESTS.isdisjoint(self._list_names(folder))
            is_source = has_manifest or (is_source and not _DOCUMENT_FOLDER.fullmatch(name))
        return "HTML in a program's source: pass its path to import it" if is_source and not is_copy else None


def _list_names(folder: Path) -> frozenset[str]:
    return frozenset(os.listdir(folder))  # noqa: PTH208 - only the names are needed
