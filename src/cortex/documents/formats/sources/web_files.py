"""Recognition of the HTML in a folder that belongs to a program or was built from other files, and so is not a note."""

import os
import re
from functools import cache
from pathlib import Path

from cortex.documents.formats import file_kinds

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
