"""Private copies of Python environments and `node_modules` that no longer lead back to the original checkout."""

import csv
import errno
import os
import re
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from urllib.parse import unquote

from cortex.code.trees.git_layout import read_text, real_path
from cortex.errors import Unavailable

# Inside an environment. Each folder builds its own.
ENVIRONMENT_CACHES = {".cache", ".vite", ".vite-temp", ".tmp"}

_FICLONE = 0x40049409
_REWRITTEN_BYTES_MAX = 1 << 20
_FREE_BYTES_MIN = 256 << 20
_QUOTED_PATH = re.compile(r"""['"]((?:/|[A-Za-z]:)[^'"\n]+)""")
_FILE_URL = re.compile(r'"file://(?:/(?=[A-Za-z]:))?([^"]+)')
# The files in which installers write absolute paths, by the name of their folder or by their own.
_FOLDERS_WITH_PATHS = {"bin", ".bin", "Scripts", "site-packages"}
_NAMES_WITH_PATHS = ("pyvenv.cfg", "direct_url.json", ".modules.yaml", ".pnpm-workspace-state")
# An install writes these last.
_INSTALL_RECORDS = (".package-lock.json", ".modules.yaml", ".yarn-integrity", ".yarn-state.yml", "pyvenv.cfg")


class PathMap:
    """Maps paths below some folders to the same paths below others. The longest matching folder wins."""

    def __init__(self, folders: Mapping[Path, Path]) -> None:
        self.folders = dict(sorted(folders.items(), key=lambda pair: -len(str(pair[0]))))
        known = "".join(f"{re.escape(str(folder))}(?![\\w.+@-])[^\\s'\":;]*|" for folder in self.folders)
        self._pattern = re.compile(rf"(?<![\w.}}-])(?:{known}/(?!/)[^\s'\":;]+)")

    def map_path(self, path: Path) -> Path:
        """The counterpart of an absolute path, or the path itself. It may name a folder through a link."""
        for form in (path, real_path(path.parent) / path.name, real_path(path)):
            for old, new in self.folders.items():
                if form.is_relative_to(old):
                    return new / form.relative_to(old)
        return path

    def map_text(self, text: str, accept: Callable[[Path], bool] = lambda _path: True) -> str:
        """A text with each absolute path replaced by its counterpart, if `accept` takes that."""

        def map_match(match: re.Match[str]) -> str:
            mapped = self.map_path(Path(match[0]))
            is_changed = mapped != Path(match[0]) and accept(mapped)
            return str(mapped) + "/" * match[0].endswith("/") if is_changed else match[0]

        return self._pattern.sub(map_match, text)


def is_environment(folder: Path) -> bool:
    """Whether a folder is `node_modules` or a virtual environment of Python."""
    return os.access(folder if folder.name == "node_modules" else folder / "pyvenv.cfg", os.R_OK)


def clone_file(source: Path, destination: Path) -> None:
    """Copy a file without copying its data. Raises OSError if the file system has no copy-on-write."""
    if sys.platform == "linux":
        import fcntl  # Windows lacks it

        with source.open("rb") as old, destination.open("xb") as new:
            fcntl.ioctl(new, _FICLONE, old.fileno())
        shutil.copystat(source, destination)
    elif sys.platform == "darwin":
        import ctypes  # only macOS needs it

        if ctypes.CDLL(None, use_errno=True).clonefile(bytes(source), bytes(destination), 0):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    else:
        raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))


def copy_file(source: Path, destination: Path) -> None:
    """Copy a file. Raises OSError, also before the disk is full."""
    if shutil.disk_usage(destination.parent).free < source.stat().st_size + _FREE_BYTES_MIN:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    shutil.copy2(source, destination)


def copy_environment(source: Path, destination: Path, paths: PathMap, copy: Callable[[Path, Path], None]) -> None:
    """Copy an environment, with its scripts, links and editable installs pointed at the new places.

    Raises OSError and Unavailable, and then leaves nothing behind.
    """
    source = real_path(source)
    paths = PathMap({**paths.folders, source: destination})
    try:
        _copy_folder(source, destination, paths, copy)
        for packages in _list_site_packages(source):
            for record in packages.glob("*.dist-info/direct_url.json"):
                _make_editable(record, destination / packages.relative_to(source), paths)
    except BaseException:
        shutil.rmtree(destination, ignore_errors=True)
        raise


def link_environment(source: Path, destination: Path) -> None:
    """A folder of links, not one link: the rule `node_modules/` ignores no link, so `git add` would commit it."""
    destination.mkdir()
    for entry in source.iterdir():
        if entry.name == ".gitignore":  # git reads no rules through a link
            shutil.copy2(entry, destination)
        elif entry.name not in ENVIRONMENT_CACHES:
            (destination / entry.name).symlink_to(entry, entry.is_dir())


def is_linked(root: Path, path: str) -> bool:
    """Whether the environment at `path` of a worktree is a link, or links to the entries of another one."""
    folder = root / path
    if not real_path(folder).is_relative_to(root):
        return True
    targets = (entry.readlink() for entry in folder.iterdir() if entry.is_symlink())
    return any(one.is_absolute() and one.parent.name == folder.name and one.parent != folder for one in targets)


def loads_code_from(environment: Path, source: Path) -> bool:
    """Whether the project in `source` is installed in an environment."""
    if environment.name == "node_modules":
        links = (real_path(one) for glob in ("*", "@*/*") for one in environment.glob(glob) if one.is_symlink())
        return any(
            link.is_relative_to(source) and "node_modules" not in link.relative_to(source).parts for link in links
        )
    return any(is_installed_in(packages, source, environment) for packages in _list_site_packages(environment))


def is_installed_in(packages: Path, source: Path, environment: Path) -> bool:
    """Whether the project in `source` is installed in one `site-packages` folder of an environment."""
    places = map(real_path, _list_install_sources(packages))
    return any(place.is_relative_to(source) and not place.is_relative_to(environment) for place in places)


def list_hand_edits(environment: Path) -> Iterator[Path]:
    """The files of an environment that another install might not bring back: mostly those newer than the last one."""
    packages = _list_site_packages(environment)
    records = [environment / name for name in _INSTALL_RECORDS if (environment / name).is_file()]
    records += [
        one for folder in packages for glob in ("*.dist-info/RECORD", "_virtualenv.*") for one in folder.glob(glob)
    ]
    installed_ns = max((record.stat().st_mtime_ns for record in records), default=-1)
    # pip checks editable requirements out in `src`, where they may have work of any age.
    tops = (
        {environment / "src": -1, **dict.fromkeys(packages, installed_ns)} if packages else {environment: installed_ns}
    )
    for top, since_ns in tops.items():
        for parent, folders, names in os.walk(top) if real_path(top) == top else ():
            folders[:] = [name for name in folders if name not in {*ENVIRONMENT_CACHES, "__pycache__", ".bin"}]
            files = (Path(parent, name) for name in names if not name.startswith(".pnpm-workspace-state"))
            yield from (file for file in files if not file.is_symlink() and file.stat().st_mtime_ns > since_ns)


def _copy_folder(source: Path, destination: Path, paths: PathMap, copy: Callable[[Path, Path], None]) -> None:
    destination.mkdir(parents=True)
    has_paths = source.name in _FOLDERS_WITH_PATHS
    for entry in source.iterdir():
        new = destination / entry.name
        if entry.is_symlink():
            new.symlink_to(paths.map_path(Path(os.path.normpath(source / entry.readlink()))), entry.is_dir())
        elif entry.is_dir():
            is_cache = source.name == "node_modules" and entry.name in ENVIRONMENT_CACHES
            if not (is_cache or (has_paths and entry.name == "__pycache__")):  # compiled from files that are rewritten
                _copy_folder(entry, new, paths, copy)
        elif entry.is_file():
            copy(entry, new)
            if has_paths or entry.name.startswith(_NAMES_WITH_PATHS):
                _rewrite_paths(entry, new, paths)


def _rewrite_paths(source: Path, copy: Path, paths: PathMap) -> None:
    if source.stat().st_size > _REWRITTEN_BYTES_MAX or b"\0" in (content := source.read_bytes()):
        return
    if (rewritten := os.fsencode(paths.map_text(os.fsdecode(content)))) != content:
        copy.unlink()  # it may be read-only
        copy.write_bytes(rewritten)
        shutil.copystat(source, copy)


def _make_editable(record: Path, packages: Path, paths: PathMap) -> None:
    """`pip install .` has put a snapshot of the original's code into the environment. Load the copy's instead."""
    text = read_text(record)
    project = next((Path(unquote(path)) for path in _FILE_URL.findall(text)), None)
    if project is None or paths.map_path(project) == project or not project.is_dir():
        return
    if re.search(r'"editable":\s*true', text):
        return
    with record.with_name("RECORD").open(encoding="utf-8", errors="replace") as listing:
        installed = [row[0] for row in csv.reader(listing) if row and not row[0].startswith(("..", "/"))]
    modules, folders = [path for path in installed if path.endswith(".py")], set()
    for module in modules:
        found = next((one for one in ("src", "lib", "python", "") if (project / one / module).is_file()), None)
        if found is not None:
            (packages / module).unlink(missing_ok=True)
            folders.add(str(paths.map_path(project / found)))
    if not folders and modules:
        message = f"{record.parent.name} is an installed copy of {project}, whose sources were not found"
        raise Unavailable(message, "install the project as editable, with `pip install -e`")
    (packages / f"{record.parent.stem}.pth").write_text("".join(f"{one}\n" for one in folders), encoding="utf-8")
    shutil.copystat(record, packages / f"{record.parent.stem}.pth")


def _list_site_packages(environment: Path) -> list[Path]:
    return [folder for glob in ("lib/*/site-packages", "Lib/site-packages") for folder in environment.glob(glob)]


def _list_install_sources(packages: Path) -> Iterator[Path]:
    """The folders that path files, import hooks, links and records of local installs point at."""
    yield from (entry for entry in packages.iterdir() if entry.is_symlink())
    for file in (*packages.glob("*.pth"), *packages.glob("*.egg-link"), *packages.glob("_*editable*.py")):
        text = read_text(file)
        yield from (packages / line for line in text.splitlines() if file.suffix != ".py")
        yield from map(Path, _QUOTED_PATH.findall(text))
    for file in packages.glob("*.dist-info/direct_url.json"):
        yield from (Path(unquote(path)) for path in _FILE_URL.findall(read_text(file)))
