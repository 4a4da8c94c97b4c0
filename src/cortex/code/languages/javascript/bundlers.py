"""The import aliases that Nuxt, SvelteKit, Vite and Vue CLI define outside a tsconfig.json in the tree.

Their configuration is code. It is never run, so only options that are written as literals are understood.
"""

import re
from collections.abc import Iterator
from functools import cached_property
from posixpath import dirname

from cortex.code.languages.tree_view import TreeView, join_path, list_ancestors
from cortex.code.syntax.decoding import decode_source

CONFIGURATION_CHARS_MAX = 64 * 1024
_OPTIONS_MAX = 16

_TOOLS = ("vite", "astro", "vue", "svelte", "nuxt")
_SUFFIXES = ("ts", "js", "mjs", "mts")
_STRING = r"""'[^'\n]*'|"[^"\n]*"|`[^`]*`"""
_COMMENT = re.compile(rf"({_STRING})|//[^\n]*|/\*.*?(?:\*/|\Z)", re.DOTALL)
_TOKEN = re.compile(rf"{_STRING}|[\[\]{{}}(),]")
_KEY = re.compile(r"""\s*['"]?([^\s'":]+)['"]?\s*:(.*)""", re.DOTALL)
# Nuxt 4 looks for the application in `app` if that folder has one of these.
_APPLICATION_PARTS = ("app.vue", "components", "composables", "layouts", "pages")


class BundlerProjects:
    """The folders of a tree that have a bundler's or framework's configuration file."""

    def __init__(self, tree: TreeView) -> None:
        self._tree = tree
        self._texts: dict[tuple[str, str], str] = {}
        self._aliases: dict[str, dict[str, str]] = {}

    def list_targets(self, path: str, specifier: str) -> Iterator[str]:
        """Yield the paths that a specifier may mean under the aliases of the projects around `path`, nearest first."""
        for folder in list_ancestors(path) if self._files else ():
            for alias, target in self._read_aliases(folder).items() if folder in self._files else ():
                if specifier == alias or specifier.startswith(alias + "/"):
                    yield join_path(target, specifier[len(alias) + 1 :])

    def list_aliases(self) -> Iterator[tuple[str, str]]:
        """Yield each configuration file with each alias of its project."""
        for folder, files in self._files.items():
            yield from ((min(files.values()), alias) for alias in self._read_aliases(folder))

    def list_folders(self, tool: str) -> list[str]:
        return [folder for folder, files in self._files.items() if tool in files]

    def read_text(self, folder: str, tool: str) -> str:
        """Return a tool's configuration without its comments."""
        if (folder, tool) not in self._texts:
            text = decode_source(self._tree.read_file(self._files[folder][tool]) or b"")
            self._texts[folder, tool] = _COMMENT.sub(r"\1", text[:CONFIGURATION_CHARS_MAX])
        return self._texts[folder, tool]

    def find_nuxt_source_folder(self, root: str) -> str:
        if folders := list_literals(find_option(self.read_text(root, "nuxt"), "srcDir")):
            return join_path(root, folders[-1])
        parts = [join_path(root, "app", part) for part in _APPLICATION_PARTS]
        is_nested = any(self._tree.has_file(part) or self._tree.has_folder(part) for part in parts)
        return join_path(root, "app") if is_nested else root

    @cached_property
    def _files(self) -> dict[str, dict[str, str]]:
        files: dict[str, dict[str, str]] = {}
        for tool in _TOOLS:
            for suffix in _SUFFIXES:
                for path in sorted(self._tree.files_named(f"{tool}.config.{suffix}")):
                    files.setdefault(dirname(path), {}).setdefault(tool, path)
        return files

    def _read_aliases(self, folder: str) -> dict[str, str]:
        if folder not in self._aliases:
            aliases: dict[str, str] = {}
            for tool in self._files[folder]:
                aliases |= self._list_default_aliases(folder, tool)
                for alias, target in _read_alias_option(self.read_text(folder, tool)):
                    aliases[alias.removesuffix("/*").rstrip("/")] = join_path(folder, target.strip("/*"))
            self._aliases[folder] = dict(sorted(aliases.items(), key=lambda item: -len(item[0])))
        return self._aliases[folder]

    def _list_default_aliases(self, folder: str, tool: str) -> dict[str, str]:
        text = self.read_text(folder, tool)
        if tool == "nuxt":
            source = self.find_nuxt_source_folder(folder)
            return {"~": source, "@": source, "~~": folder, "@@": folder, "#shared": join_path(folder, "shared")}
        if tool == "svelte" or "sveltekit" in text:
            library = list_literals(find_option(find_option(text, "files"), "lib")) or ["src/lib"]
            return {"$lib": join_path(folder, library[-1])}
        return {"@": join_path(folder, "src")} if tool == "vue" else {}


def find_option(text: str, name: str) -> str:
    """Return the source of the least deeply nested option of this name, or "" if there is none."""
    keys = list(re.finditer(rf"""(?<![\w$.-])['"]?{name}['"]?\s*:""", text))[:_OPTIONS_MAX]
    if not keys:
        return ""
    start = min(keys, key=lambda key: text.count("{", 0, key.start()) - text.count("}", 0, key.start())).end()
    return next(_split_items(text, start), "")


def list_items(value: str) -> list[str]:
    """Split the source of an array or object literal into its items."""
    return list(filter(None, _split_items(value, 1))) if value.startswith(("[", "{")) else []


def list_literals(text: str) -> list[str]:
    return [literal[1:-1] for literal in re.findall(_STRING, text)]


def _split_items(text: str, start: int) -> Iterator[str]:
    depth = 0
    for token in _TOKEN.finditer(text, start):
        depth += (token[0] in "[{(") - (token[0] in "]})")
        if depth < 0 or (not depth and token[0] == ","):
            yield text[start : token.start()].strip()
            start = token.end()
        if depth < 0:
            return


def _read_alias_option(text: str) -> Iterator[tuple[str, str]]:
    """Yield the aliases whose targets are paths, as in `'@': resolve(__dirname, 'src')`."""
    for item in list_items(find_option(text, "alias")):
        if item.startswith("{"):
            names = list_literals(find_option(item, "find"))
            value = find_option(item, "replacement")
        elif pair := _KEY.match(item):
            names = [pair[1]]
            value = pair[2]
        else:
            continue
        parts = [re.sub(r"^\$\{.*\}/?", "", part) for part in list_literals(value)]
        if names and parts:
            yield names[0], "/".join(parts)
