"""Which project a folder belongs to."""

import hashlib
import os
import re
import unicodedata
from collections.abc import Iterator, Mapping
from functools import lru_cache
from pathlib import Path

from msgspec import Struct

from cortex.base import limits
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.system import files
from cortex.base.system.invocation import ENVIRON
from cortex.errors import Invalid, TooLarge

# What is read of a git repository to name a project.
GIT_CONFIG_BYTES_MAX = 1 << 20
GIT_POINTER_BYTES_MAX = 16 << 10

# What is true of the person everywhere, whatever the project.
USER = "user"

# C0 and C1 controls, line and paragraph separators, marks that reorder text on a screen, lone surrogates.
_UNFIT = re.compile("[\x00-\x1f\x7f-\x9f\\u2028\\u2029\\u202a-\\u202e\\u2066-\\u2069\\ud800-\\udfff]")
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
    """A git repository with all its worktrees, or a plain folder (no `git_dir`), and the project that it names."""

    project: str
    root: Path
    git_dir: Path | None

    @property
    def name_without_remote(self) -> str:
        return _folder_name(self.root)

    def cloned_from(self) -> str | None:
        """The URL that it was cloned from, for as long as git's log of HEAD has it."""
        try:
            log = files.read_start(self.git_dir / "logs" / "HEAD", GIT_POINTER_BYTES_MAX) if self.git_dir else b""
        except OSError:
            return None
        cloned = _CLONED.search(log.partition(b"\n")[0])
        return cloned[1].decode("utf-8", "replace") if cloned else None


def user_home(environ: Mapping[str, str] = ENVIRON) -> Path | None:
    """The person's home directory; None where the system knows none, as in some containers."""
    named = environ.get("USERPROFILE" if os.name == "nt" else "HOME", "")
    if named and Path(named).is_absolute():
        return Path(named)
    try:
        return Path.home()
    except RuntimeError:
        return None


@lru_cache(limits.CLEAN_NAMES_MAX)  # each fact of a batch names its project
def check_name(name: str) -> str:
    """The name in its stored form (NFC). Raises Invalid or TooLarge for what cannot name a project."""
    if len(name) <= 4 * limits.NAME_CHARS_MAX:  # normalizing is not linear, so it comes after a first bound
        name = unicodedata.normalize("NFC", name)
    if len(name) > limits.NAME_CHARS_MAX:
        raise TooLarge(
            f"the project name has {len(name)} characters", f"use at most {limits.NAME_CHARS_MAX} characters"
        )
    if not name:
        raise Invalid("the project name is empty", "give a name such as owner/repo")
    if unfit := _UNFIT.search(name):
        raise Invalid(f"the project name {name!r} holds the control character U+{ord(unfit[0]):04X}", "leave it out")
    if name != name.strip():
        raise Invalid(f"the project name {name!r} begins or ends with a space", "leave the space out")
    if name.startswith("-"):
        raise Invalid(f"the project name {name!r} begins with a dash", "begin with a letter or a digit")
    return name


def detect(cwd: Path, *, home: Path) -> str:
    """The project of a folder; `home` is the person's home directory. Never fails, whatever the folder holds.

    The remote of its git repository, else the folder of that repository, else the folder itself. The file
    system's root and the home directory, where nothing is one project, are USER.
    """
    checkout = find_checkout(cwd, home=home)
    return USER if checkout is None else checkout.project


def find_checkout(cwd: Path, *, home: Path) -> Checkout | None:
    """The checkout that a folder belongs to; None for the home directory and the file system's root."""
    folder, home = resolve_path(cwd), resolve_path(home)
    if folder in (home, Path(folder.anchor)):
        return None
    root, common = _repository(folder, home)
    if common is None:
        # A checkout whose .git leads nowhere is still one project from all of its folders.
        return Checkout(_folder_name(root or folder), root or folder, None)
    return Checkout(_remote(common) or _folder_name(_owner(common)), _owner(common), common)


def remote_owner(root: Path) -> str | None:
    """The owner that the remote of the repository at `root` names, in small letters; None without one."""
    _, common = _repository(root, root.parent)
    name = None if common is None else _remote(common)
    return None if name is None else name.partition("/")[0].lower()


def locate_remote(checkout: Checkout) -> str | None:
    """The remote as `host/owner/repo`, whatever its protocol and login, or as a local path. None without one."""
    url = _remote_url(_text(checkout.git_dir / "config", GIT_CONFIG_BYTES_MAX) or "") if checkout.git_dir else None
    if url is None or (name := remote_name(url, checkout.root)) is None:
        return None
    if _is_local(url):
        return str(_owner(resolve_path(checkout.root / url.removeprefix("file://"))))
    authority = _SCHEME().sub("", url, count=1).partition("/")[0]
    return f"{authority.rpartition('@')[2].partition(':')[0].lower()}/{name}"


def earlier_names(cwd: Path, *, home: Path) -> list[str]:
    """What `detect` may have said of a folder before its repository had the remote that it has.

    By the URL that it was cloned from, which git writes down, and without a remote.
    """
    checkout = find_checkout(cwd, home=home)
    if checkout is None or checkout.git_dir is None:
        return []
    url = checkout.cloned_from()
    name = remote_name(url, checkout.root) if url else None
    return [*([name] if name else []), checkout.name_without_remote]


def repository_root(folder: Path, *, home: Path) -> Path | None:
    """The nearest folder upward that holds `.git`.

    The home directory and the file system's root never count: a repository there (dotfiles) is not the
    project of everything below it.
    """
    for place in _upward(resolve_path(folder), resolve_path(home)):
        if _is_folder(place / ".git") or _is_file(place / ".git"):
            return place
    return None


def worktrees(root: Path) -> list[Path]:
    """The other folders in which branches of the repository at `root` are checked out."""
    _, common = _repository(root, root.parent)
    if common is None:
        return []
    first = [common] if common.name == ".git" else []
    pointers = sorted(common.glob("worktrees/*/gitdir"))
    others = [file.parent / (_text(file, GIT_POINTER_BYTES_MAX) or "").strip() for file in pointers]
    return [tree for marker in (*first, *others) if (tree := resolve_path(marker.parent)) != root and _is_folder(tree)]


def remote_name(url: str, base: Path) -> str | None:
    """`owner/repo` (with all groups between) from a git remote's URL; None where it does not name two levels.

    `base` is where relative paths start. No part of a user name or password is ever in the answer: everything
    up to the last `@` goes, because passwords may hold `/`, `?` and `@` unescaped.
    """
    if len(url) > limits.SOURCE_CHARS_MAX:
        return None
    text = _HELPER().sub("", url.strip().replace("\\", "/"), count=1)
    scheme = _SCHEME().match(text)
    if _is_local(text):
        parts = _local_parts(text[scheme.end() :] if scheme else text, base)[-2:]
    else:
        parts = _network_parts(text, scheme.end() if scheme else 0)
    return _fit("/".join(parts)) if len(parts) >= 2 else None


def _is_local(text: str) -> bool:
    scheme = _SCHEME().match(text)
    if scheme is not None:
        return scheme[1].lower() == "file"
    return bool(_DRIVE().match(text)) or ":" not in text.partition("/")[0]


def _local_parts(text: str, base: Path) -> list[str]:
    _, cut, path = _DRIVE().sub("", text, count=1).rpartition("@")
    absolute = cut or text.startswith(("/", "~")) or _DRIVE().match(text)
    steps = path.split("/") if absolute else [*base.parts[1:], *path.split("/")]
    walked: list[str] = []
    for step in steps:
        if step == "..":
            del walked[-1:]
        elif step != "~":
            walked.append(step)
    return _cleaned_parts(walked)


def _network_parts(text: str, start: int) -> list[str]:
    before, _, rest = text[start:].rpartition("@")
    rest = re.split(r"[?#]", rest, maxsplit=1)[0]
    host, path = "", rest
    if "/" not in before:  # else the `@` was in the path and the host went with it
        divider = "/" if start else ("]:" if rest.startswith("[") else ":")
        host, found, path = rest.partition(divider)
        host, path = (host, path) if found else ("", rest)
    parts = _cleaned_parts(path.split("/"))
    if len(parts) == 1 and host:
        # A repository at the top of its host: the host stands for the owner, without its port.
        host = host[1:].partition("]")[0] if host.startswith("[") else host.partition(":")[0]
        return _cleaned_parts([host]) + parts
    return parts


def _cleaned_parts(parts: list[str]) -> list[str]:
    kept = [part for part in map(_clean, parts) if part not in ("", ".", "..")]
    if kept and kept[-1].lower().endswith(".git"):
        kept[-1] = _clean(kept[-1][: -len(".git")])
    return [part for part in kept if part]


def _clean(text: str) -> str:
    return _EDGES.sub("", unicodedata.normalize("NFC", _UNFIT.sub("-", text)))


def _fit(name: str) -> str:
    """The name, or where it is too long as much of it as there is room for with a digest of the whole."""
    return name if len(name) <= limits.NAME_CHARS_MAX else _digested(name, name.encode())


def _folder_name(path: Path) -> str:
    """`<folder>-<digest of its path>`: two folders named `api` are two projects."""
    name = _clean(path.name[: limits.NAME_CHARS_MAX]) or "folder"
    return _digested(name, str(path).encode("utf-8", "surrogatepass"))


def _digested(name: str, data: bytes) -> str:
    room = limits.NAME_CHARS_MAX - 1 - _DIGEST_CHARS
    return f"{name[:room]}-{hashlib.sha256(data).hexdigest()[:_DIGEST_CHARS]}"


def _repository(folder: Path, home: Path) -> tuple[Path | None, Path | None]:
    """The root of the working tree and the git directory that its worktrees share; None for what is missing."""
    for place in _upward(folder, home):
        marker = place / ".git"
        if _is_folder(marker):
            return place, _common(marker)
        if _is_file(marker):
            git_dir = _pointer(marker, "gitdir:")
            return place, None if git_dir is None else _common(git_dir)
        if _is_file(place / "HEAD") and _is_folder(place / "objects") and _is_folder(place / "refs"):
            return place, _common(place)  # inside a git directory or a bare repository
    return None, None


def _upward(folder: Path, home: Path) -> Iterator[Path]:
    for place in (folder, *folder.parents):
        if place in (home, place.parent):
            return
        yield place


def _owner(common: Path) -> Path:
    """The folder that names a repository.

    A `.git` (or `.bare`) belongs to the folder round it. Any other, such as a bare repository or the store of a
    submodule, lies among others of its kind and names itself.
    """
    return common.parent if common.name.startswith(".") else common


def _common(git_dir: Path) -> Path:
    return _pointer(git_dir / "commondir", "") or resolve_path(git_dir)


def _pointer(file: Path, prefix: str) -> Path | None:
    """The folder that a one-line file of git names, or None when it names none that is there."""
    line = (_text(file, GIT_POINTER_BYTES_MAX) or "").strip()
    target = line.removeprefix(prefix).strip()
    if not target or not line.startswith(prefix):
        return None
    folder = resolve_path(file.parent / target)
    return folder if _is_folder(folder) else None


def _remote(common: Path) -> str | None:
    """The project that the remote of a repository names."""
    url = _remote_url(_text(common / "config", GIT_CONFIG_BYTES_MAX) or "")
    return remote_name(url, _owner(common)) if url else None


def _remote_url(config: str) -> str | None:
    """The URL of `origin`, else that of the only remote. Include directives are not followed."""
    urls: dict[str, str] = {}
    remote: str | None = None
    for line in config.replace("\\\r\n", "").replace("\\\n", "").split("\n"):
        setting = line
        if header := _SECTION().match(line):
            remote, setting = _remote_of(header), line[header.end() :]
        if remote is not None and (matched := _URL_KEY().match(setting)) and (url := _value(matched[1])):
            urls.setdefault(remote, url)  # git fetches from the first
    if "origin" in urls:
        return urls["origin"]
    return next(iter(urls.values())) if len(urls) == 1 else None


def _remote_of(header: re.Match[str]) -> str | None:
    """The remote that a section describes: `[remote "origin"]`, or `[remote.origin]` as git once wrote."""
    section, _, dotted = header[1].partition(".")
    if section.lower() != "remote":
        return None
    return dotted.lower() or re.sub(r"\\(.)", r"\1", header[2] or "")


def _value(raw: str) -> str:
    """A value of a git config line without its quotes, escapes and comment."""
    pieces: list[str] = []
    for quoted, escaped, comment, bare in _VALUE_PIECE().findall(raw):
        if comment:
            break
        pieces.append(re.sub(r"\\(.)", r"\1", quoted) + escaped + bare)
    return "".join(pieces).strip()


def _text(file: Path, most: int) -> str | None:
    """What a small file holds; None when it cannot be read or holds more."""
    if not _is_file(file):  # a pipe or a device would block
        return None
    try:
        with file.open("rb") as stream:
            data = stream.read(most + 1)
    except OSError:
        return None
    return None if len(data) > most else data.decode("utf-8-sig", "replace")


def resolve_path(path: Path) -> Path:
    """The absolute path without symbolic links, as far as it can be followed."""
    try:
        return path.resolve()
    except (OSError, RuntimeError, ValueError):  # a loop of links, a NUL, a deleted working directory
        return Path(os.sep) / path


def _is_folder(path: Path) -> bool:
    try:
        return path.is_dir()
    except (OSError, ValueError):
        return False


def _is_file(path: Path) -> bool:
    try:
        return path.is_file()
    except (OSError, ValueError):
        return False
