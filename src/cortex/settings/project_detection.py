"""Detection of the project that a folder belongs to."""

import os
import re
import unicodedata
from collections.abc import Iterator, Mapping
from functools import lru_cache
from pathlib import Path

from msgspec import Struct

from cortex.base import limits
from cortex.base.ids import compute_sha256
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.system import files
from cortex.base.system.invocation import ENVIRON, make_absolute
from cortex.base.system.name_folding import resolve_spelling
from cortex.errors import CortexError, Invalid, TooLarge

# The size limits for the git files that are read to name a project.
GIT_CONFIG_BYTES_MAX = 1 << 20
GIT_POINTER_BYTES_MAX = 16 << 10

# The project for facts about the user, which apply in every project.
USER = "user"

# Matches C0 and C1 controls, line and paragraph separators, bidirectional text controls and lone surrogates.
# It is slow to compile, and a printable name contains none of them.
_UNFIT = compile_lazily("[\x00-\x1f\x7f-\x9f\\u2028\\u2029\\u202a-\\u202e\\u2066-\\u2069\\ud800-\\udfff]")
_EDGES = re.compile(r"^[\s-]+|\s+$")
_DIGEST_CHARS = 6

_SECTION = compile_lazily(r'\s*\[\s*([A-Za-z0-9.-]+)(?:\s+"((?:[^"\\]|\\.)*)")?\s*\]')
_URL_KEY = compile_lazily(r"\s*url\s*=(.*)", re.IGNORECASE)
_VALUE_PIECE = compile_lazily(r'"((?:[^"\\]|\\.)*)"|\\(.)|([#;].*)|([^"\\#;]+)|"')
_CLONED = re.compile(rb"\tclone: from (.+)")
_HELPER = compile_lazily(r"[A-Za-z0-9][A-Za-z0-9+.-]*::")
_SCHEME = compile_lazily(r"([A-Za-z][A-Za-z0-9+.-]*)://")
_DRIVE = compile_lazily(r"[A-Za-z]:(?=/)")


class Checkout(Struct, frozen=True):
    """A git repository with all its worktrees, or a plain folder (no `git_dir`), and its project name."""

    project: str
    root: Path
    git_dir: Path | None

    @property
    def name_without_remote(self) -> str:
        return _name_after_folder(self.root)

    def read_clone_url(self) -> str | None:
        try:
            log = files.read_start(self.git_dir / "logs" / "HEAD", GIT_POINTER_BYTES_MAX) if self.git_dir else b""
        except OSError:
            return None
        cloned = _CLONED.search(log.partition(b"\n")[0])
        return cloned[1].decode("utf-8", "replace") if cloned else None


def find_user_home(environ: Mapping[str, str] = ENVIRON) -> Path | None:
    value = environ.get("USERPROFILE" if os.name == "nt" else "HOME", "")
    if value and Path(value).is_absolute():
        return Path(value)
    try:
        return Path.home()
    except RuntimeError:
        return None


@lru_cache(limits.CLEAN_NAMES_MAX)  # cached, since this is called for each fact of a batch
def check_name(name: str) -> str:
    """Return a project name in its stored form (NFC). Raises Invalid or TooLarge for an invalid name."""
    if len(name) <= 4 * limits.NAME_CHARS_MAX:  # normalization can take superlinear time, so check a rough limit first
        name = unicodedata.normalize("NFC", name)
    if len(name) > limits.NAME_CHARS_MAX:
        raise TooLarge(
            f"the project name has {len(name)} characters", f"use at most {limits.NAME_CHARS_MAX} characters"
        )
    if not name:
        raise Invalid("the project name is empty", "use a name such as owner/repo")
    if not name.isprintable() and (unfit := _UNFIT().search(name)):
        raise Invalid(f"the project name {name!r} contains the control character U+{ord(unfit[0]):04X}", "remove it")
    if name != name.strip():
        raise Invalid(f"the project name {name!r} begins or ends with a space", "remove the space")
    if name.startswith("-"):
        raise Invalid(f"the project name {name!r} begins with a dash", "begin with a letter or a digit")
    return name


def detect(cwd: Path, *, home: Path) -> str:
    """Return the project of a folder, given the user's `home`. This never fails, whatever the folder contains.

    The name comes from the git remote. The fallbacks are the repository's folder and then the folder itself. The file
    system's root and the home folder belong to USER.
    """
    checkout = find_checkout(cwd, home=home)
    return USER if checkout is None else checkout.project


def find_checkout(cwd: Path, *, home: Path) -> Checkout | None:
    """Return the checkout that contains a folder, or None for the home folder and the file system's root."""
    folder = resolve_path(cwd)
    home = resolve_path(home)
    if folder in (home, Path(folder.anchor)):
        return None
    root, common = _find_repository(folder, home)
    if common is None:
        # Even if the .git pointer is broken, all folders of the checkout belong to one project.
        return Checkout(_name_after_folder(root or folder), root or folder, None)
    root = _find_naming_folder(common)
    return Checkout(_name_after_remote(common) or _name_after_folder(root), root, common)


def read_remote_owner(root: Path) -> str | None:
    _, common = _find_repository(root, root.parent)
    name = None if common is None else _name_after_remote(common)
    return None if name is None else name.partition("/")[0].lower()


def locate_remote(checkout: Checkout) -> str | None:
    """Return the remote as `host/owner/repo` without protocol or login, or as a local path, or None."""
    url = (
        _find_remote_url(_read_text(checkout.git_dir / "config", GIT_CONFIG_BYTES_MAX) or "")
        if checkout.git_dir
        else None
    )
    if url is None or (name := parse_remote_name(url, checkout.root)) is None:
        return None
    if _is_local(url):
        return str(_find_naming_folder(resolve_path(checkout.root / url.removeprefix("file://"))))
    authority = _SCHEME().sub("", url, count=1).partition("/")[0]
    return f"{authority.rpartition('@')[2].partition(':')[0].lower()}/{name}"


def find_host(checkout: Checkout) -> str | None:
    """Return the host of a repository's remote, or None if it has none or a local one."""
    remote = locate_remote(checkout)
    return None if remote is None or Path(remote).is_absolute() else remote.partition("/")[0]


def list_earlier_names(cwd: Path, *, home: Path) -> list[str]:
    """Return the names that `detect` may have given a folder before its repository got its current remote.

    One name comes from the URL that the repository was cloned from. The other is its name without a remote.
    """
    checkout = find_checkout(cwd, home=home)
    if checkout is None or checkout.git_dir is None:
        return []
    url = checkout.read_clone_url()
    name = parse_remote_name(url, checkout.root) if url else None
    return [*([name] if name else []), checkout.name_without_remote]


def find_repository_root(folder: Path, *, home: Path) -> Path | None:
    """Return the nearest folder at or above `folder` that contains `.git`.

    The home folder and the file system's root never count. A repository there, such as for dotfiles, is not the project
    of everything below it.
    """
    for place in _walk_upward(resolve_path(folder), resolve_path(home)):
        if (place / ".git").is_dir() or (place / ".git").is_file():
            return place
    return None


def find_worktree(folder: Path) -> Path:
    """Return the root of the working tree that contains a folder, or the folder itself outside a repository."""
    return find_repository_root(folder, home=find_user_home() or Path("/")) or resolve_path(folder)


def read_branch(worktree: Path) -> str:
    """Return the name of the branch that a working tree has checked out, or "" if there is none."""
    git_dir = _follow_pointer(worktree / ".git", "gitdir:") or worktree / ".git"
    head = _read_text(git_dir / "HEAD", GIT_POINTER_BYTES_MAX) or ""
    branch = head.partition("ref: refs/heads/")[2].strip()
    return "" if branch == ".invalid" else branch  # With reftables, this file is only a placeholder.


def find_subfolder(folder: Path) -> str:
    """Return a folder's path in its repository. It is empty at the root and outside repositories."""
    try:
        folder = resolve_path(make_absolute(folder))
    except OSError, CortexError:  # the working directory was deleted
        return ""
    root = find_repository_root(folder, home=find_user_home() or Path("/"))
    path = "" if root is None else "/".join(folder.relative_to(root).parts)
    return path.encode(errors="replace").decode()


def list_worktrees(root: Path) -> list[Path]:
    _, common = _find_repository(root, root.parent)
    if common is None:
        return []
    first = [common] if common.name == ".git" else []
    pointers = sorted(common.glob("worktrees/*/gitdir"))
    others = [file.parent / (_read_text(file, GIT_POINTER_BYTES_MAX) or "").strip() for file in pointers]
    return [tree for marker in (*first, *others) if (tree := resolve_path(marker.parent)) != root and tree.is_dir()]


def parse_remote_name(url: str, base: Path) -> str | None:
    """Return `owner/repo` from a git remote's URL, including any subgroups. Return None if it has only one level.

    Relative paths start at `base`. The result never contains part of a user name or password. Everything up to the last
    `@` is dropped, because passwords may contain unescaped `/`, `?` and `@`.
    """
    if len(url) > limits.SOURCE_CHARS_MAX:
        return None
    text = _HELPER().sub("", url.strip().replace("\\", "/"), count=1)
    scheme = _SCHEME().match(text)
    if _is_local(text):
        parts = _split_local_path(text[scheme.end() :] if scheme else text, base)[-2:]
    else:
        parts = _split_network_url(text, scheme.end() if scheme else 0)
    return _fit("/".join(parts)) if len(parts) >= 2 else None


def _is_local(text: str) -> bool:
    scheme = _SCHEME().match(text)
    if scheme is not None:
        return scheme[1].lower() == "file"
    return bool(_DRIVE().match(text)) or ":" not in text.partition("/")[0]


def _split_local_path(text: str, base: Path) -> list[str]:
    _, cut, path = _DRIVE().sub("", text, count=1).rpartition("@")
    absolute = cut or text.startswith(("/", "~")) or _DRIVE().match(text)
    steps = path.split("/") if absolute else [*base.parts[1:], *path.split("/")]
    walked: list[str] = []
    for step in steps:
        if step == "..":
            del walked[-1:]
        elif step != "~":
            walked.append(step)
    return _clean_parts(walked)


def _split_network_url(text: str, start: int) -> list[str]:
    before, _, rest = text[start:].rpartition("@")
    rest = re.split(r"[?#]", rest, maxsplit=1)[0]
    host = ""
    path = rest
    if "/" not in before:  # otherwise the `@` was in the path, and the host was dropped with it
        divider = "/" if start else ("]:" if rest.startswith("[") else ":")
        host, separator, path = rest.partition(divider)
        host, path = (host, path) if separator else ("", rest)
    parts = _clean_parts(path.split("/"))
    if len(parts) == 1 and host:
        # If the URL has no owner, use the host name (without the port) as the owner.
        host = host[1:].partition("]")[0] if host.startswith("[") else host.partition(":")[0]
        return _clean_parts([host]) + parts
    return parts


def _clean_parts(parts: list[str]) -> list[str]:
    cleaned = [part for part in map(_clean, parts) if part not in ("", ".", "..")]
    if cleaned and cleaned[-1].lower().endswith(".git"):
        cleaned[-1] = _clean(cleaned[-1][: -len(".git")])
    return [part for part in cleaned if part]


def _clean(text: str) -> str:
    if not text.isprintable():
        text = _UNFIT().sub("-", text)
    return _EDGES.sub("", unicodedata.normalize("NFC", text))


def _fit(name: str) -> str:
    return name if len(name) <= limits.NAME_CHARS_MAX else _append_digest(name, name.encode())


def _name_after_folder(path: Path) -> str:
    """Return `<folder>-<digest of its path>`, so that two folders named `api` are two projects."""
    name = _clean(path.name[: limits.NAME_CHARS_MAX]) or "folder"
    return _append_digest(name, str(path).encode("utf-8", "surrogatepass"))


def _append_digest(name: str, data: bytes) -> str:
    room = limits.NAME_CHARS_MAX - 1 - _DIGEST_CHARS
    return f"{name[:room]}-{compute_sha256(data).hex()[:_DIGEST_CHARS]}"


def _find_repository(folder: Path, home: Path) -> tuple[Path | None, Path | None]:
    """Return the root of the working tree and the git directory that its worktrees share. Either may be None."""
    for place in _walk_upward(folder, home):
        marker = place / ".git"
        if marker.is_dir():
            return place, _find_common_dir(marker)
        if marker.is_file():
            git_dir = _follow_pointer(marker, "gitdir:")
            return place, None if git_dir is None else _find_common_dir(git_dir)
        if (place / "HEAD").is_file() and (place / "objects").is_dir() and (place / "refs").is_dir():
            return place, _find_common_dir(place)  # inside a git directory or a bare repository
    return None, None


def _walk_upward(folder: Path, home: Path) -> Iterator[Path]:
    for place in (folder, *folder.parents):
        if place in (home, place.parent):
            return
        yield place


def _find_naming_folder(common: Path) -> Path:
    """Return the folder that a repository is named after.

    For `.git` or `.bare`, that is the parent folder. Any other git directory uses its own name, because it may share
    its parent with others. Examples are bare repositories and submodules.
    """
    return common.parent if common.name.startswith(".") else common


def _find_common_dir(git_dir: Path) -> Path:
    return _follow_pointer(git_dir / "commondir", "") or resolve_path(git_dir)


def _follow_pointer(file: Path, prefix: str) -> Path | None:
    line = (_read_text(file, GIT_POINTER_BYTES_MAX) or "").strip()
    target = line.removeprefix(prefix).strip()
    if not target or not line.startswith(prefix):
        return None
    folder = resolve_path(file.parent / target)
    return folder if folder.is_dir() else None


def _name_after_remote(common: Path) -> str | None:
    url = _find_remote_url(_read_text(common / "config", GIT_CONFIG_BYTES_MAX) or "")
    return parse_remote_name(url, _find_naming_folder(common)) if url else None


def _find_remote_url(config: str) -> str | None:
    """Return the URL of `origin`, else that of the only remote. Include directives are not followed."""
    urls: dict[str, str] = {}
    remote: str | None = None
    for line in config.replace("\\\r\n", "").replace("\\\n", "").split("\n"):
        setting = line
        if header := _SECTION().match(line):
            remote = _parse_remote_header(header)
            setting = line[header.end() :]
        if remote is not None and (matched := _URL_KEY().match(setting)) and (url := _parse_value(matched[1])):
            urls.setdefault(remote, url)  # git fetches from a remote's first URL
    if "origin" in urls:
        return urls["origin"]
    return next(iter(urls.values())) if len(urls) == 1 else None


def _parse_remote_header(header: re.Match[str]) -> str | None:
    section, _, dotted = header[1].partition(".")
    if section.lower() != "remote":
        return None
    return dotted.lower() or re.sub(r"\\(.)", r"\1", header[2] or "")


def _parse_value(raw: str) -> str:
    pieces: list[str] = []
    for quoted, escaped, comment, bare in _VALUE_PIECE().findall(raw):
        if comment:
            break
        pieces.append(re.sub(r"\\(.)", r"\1", quoted) + escaped + bare)
    return "".join(pieces).strip()


def _read_text(file: Path, max_bytes: int) -> str | None:
    if not file.is_file():  # a pipe or a device would block
        return None
    try:
        with file.open("rb") as stream:
            data = stream.read(max_bytes + 1)
    except OSError:
        return None
    return None if len(data) > max_bytes else data.decode("utf-8-sig", "replace")


def resolve_path(path: Path) -> Path:
    try:
        return resolve_spelling(path)
    except OSError, ValueError:  # a NUL in the path, or a deleted working directory
        return Path(os.sep) / path
