"""The names of components, as files and tags spell them."""

import posixpath
import re

from cortex.code.syntax.detection import detect_component_language

# A tag that its file does not import is lowered as an import of this specifier, which a framework may resolve.
TAG_SPECIFIER = "#<{}>"

_WORDS = re.compile(r"[^\W\d][\w.-]*")
_VARIANTS = re.compile(r"(?:\.(?:client|server|global|island|ce))+$")
# An `index` file is named after its folder, unless the folder only groups files by their role.
_ROLE_FOLDERS = frozenset({"", "src", "app", "components", "layouts", "lib", "pages", "routes", "views"})


def name_component(path: str) -> str:
    """Name the component that a file defines: `PayButton` for `pay-button.vue`. Return "" for any other file."""
    if detect_component_language(path) is None:
        return ""
    stem = read_stem(path)
    folder = posixpath.basename(posixpath.dirname(path))
    if stem.lower() == "index" and folder not in _ROLE_FOLDERS and _WORDS.fullmatch(folder):
        stem = folder
    name = to_pascal_case(stem.replace("_", "-")) if _WORDS.fullmatch(stem) else stem
    return name or posixpath.basename(path)


def read_stem(path: str) -> str:
    """Return a file's name without its suffix and without a variant such as `.client`."""
    return _VARIANTS.sub("", posixpath.basename(path).rpartition(".")[0])


def to_pascal_case(name: str) -> str:
    return "".join(word[:1].upper() + word[1:] for word in re.split(r"[-.]", name))


def to_camel_case(name: str) -> str:
    return name[:1] + to_pascal_case(name)[1:]
