"""Detection of a file's language from its name or its `#!` line, without loading a grammar."""

import re

# The number of bytes that `detect_language` reads from the start of a file.
HEAD_BYTES = 256

_SUFFIXES = {
    "python": "py pyi pyw",
    "typescript": "ts mts cts",
    "tsx": "tsx",
    "javascript": "js jsx mjs cjs",
    "go": "go",
    "java": "java",
    "rust": "rs",
    "c": "c",
    # A .h file may be C or C++, and the C++ grammar reads the declarations of both.
    "cpp": "cc cpp cxx c++ h hh hpp hxx h++ ipp tpp inl",
    "csharp": "cs",
    "kotlin": "kt kts",
    "ruby": "rb rake gemspec ru",
    "php": "php phtml",
    "shell": "sh bash zsh ksh",
    "sql": "sql",
    "html": "html htm",
    "css": "css",
    "markdown": "md markdown mdx",
    "json": "json jsonc",
    "yaml": "yaml yml",
    "toml": "toml",
}
_FILE_NAMES = {
    "ruby": "Rakefile Gemfile Guardfile Vagrantfile Podfile",
    "shell": ".bashrc .bash_profile .profile .zshrc",
    "python": "SConstruct SConscript",
    "toml": "Pipfile",
}
_INTERPRETERS = {
    "python": "python pypy uv",
    "javascript": "node nodejs",
    "typescript": "deno bun tsx ts-node",
    "ruby": "ruby",
    "php": "php",
    "shell": "sh bash dash ksh zsh",
}

# These files hold scripts and a template. They are indexed, but no single grammar reads them.
COMPONENT_LANGUAGES = ("vue", "svelte", "astro")
LANGUAGES = (*_SUFFIXES, *COMPONENT_LANGUAGES)


def _invert(table: dict[str, str]) -> dict[str, str]:
    return {word: language for language, words in table.items() for word in words.split()}


_BY_SUFFIX = _invert(_SUFFIXES)
_BY_FILE_NAME = _invert(_FILE_NAMES)
_BY_INTERPRETER = _invert(_INTERPRETERS)


def detect_indexed_language(path: str, head: bytes = b"") -> str | None:
    """Return one of `LANGUAGES`, or None. `head`, the start of the file, is used only if `needs_head(path)`."""
    return detect_language(path, head) or detect_component_language(path)


def detect_component_language(path: str) -> str | None:
    _, dot, suffix = path.rpartition(".")
    return suffix.lower() if dot and suffix.lower() in COMPONENT_LANGUAGES else None


def detect_language(path: str, head: bytes = b"") -> str | None:
    """Like `detect_indexed_language`, but only for files that are in one language throughout."""
    if needs_head(path):
        return _detect_interpreter(head[:HEAD_BYTES])
    name = path.rpartition("/")[2]
    return _BY_FILE_NAME.get(name) or _BY_SUFFIX.get(name.rpartition(".")[2].lower())


def list_name_patterns() -> list[str]:
    return [*(f"*.{suffix}" for suffix in _BY_SUFFIX), *(name.lower() for name in _BY_FILE_NAME)]


def needs_head(path: str) -> bool:
    """Check whether a file's language can be detected only from a `#!` line."""
    name = path.rpartition("/")[2]
    return "." not in name and name not in _BY_FILE_NAME


def _detect_interpreter(head: bytes) -> str | None:
    if not head.startswith(b"#!"):
        return None
    for word in head[2:].partition(b"\n")[0].decode("latin-1").split():
        program = re.sub(r"[\d.]+$", "", word.rpartition("/")[2])
        if program not in {"env", "npx"} and not word.startswith("-") and "=" not in word:
            return _BY_INTERPRETER.get(program)
    return None
