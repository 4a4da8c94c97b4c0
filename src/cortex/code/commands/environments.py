"""Private copies of Python environments and `node_modules`, with no references to the original checkout."""

import csv
import errno
import os
import re
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from urllib.parse import unquote

from cortex.base.system.files import try_symlink
from cortex.errors import Unavailable
from cortex.git.git_layout import has_no_links, read_text, real_path

# Cache folders inside an environment. They are not copied, because each worktree builds its own.
ENVIRONMENT_CACHES = {".cache", ".vite", ".vite-temp", ".tmp"}

_FICLONE = 0x40049409
_REWRITTEN_BYTES_MAX = 1 << 20
_FREE_BYTES_MIN = 256 << 20
_QUOTED_PATH = re.compile(r"""['"]((?:/|[A-Za-z]:)[^'"\n]+)""")
_FILE_URL = re.compile(r'"file://(?:/(?=[A-Za-z]:))?([^"]+)')
# Installers write absolute paths into the files in these folders, and into files with these names.
_FOLDERS_WITH_PATHS = {"bin", ".bin", "Scripts", "site-packages"}
_NAMES_WITH_PATHS = ("pyvenv.cfg", "direct_url.json", ".modules.yaml", ".pnpm-workspace-state")
# An installer writes these files last, so their times show when the install finished.
_INSTALL_RECORDS = (".package-lock.json", ".modules.yaml", ".yarn-integrity", ".yarn-state.yml", "pyvenv.cfg")


class PathMap:
    """Maps paths from source folders to destination folders. The longest matching source folder wins."""

    def __init__(self, folders: Mapping[Path, Path]) -> None:
        self.folders = dict(sorted(folders.items(), key=lambda pair: -len(str(pair[0]))))
        known = "".join(f"{re.escape(str(folder))}(?![\\w.+@-])[^\\s'\":;]*|" for folder in self.folders)
        self._pattern = re.compile(rf"(?<![\w.}}-])(?:{known}/(?!/)[^\s'\":;]+)")

    def map_path(self, path: Path) -> Path:
        """Return the mapped path, or `path` itself if no folder matches. Links in `path` are resolved if needed."""
        for form in (path, real_path(path.parent) / path.name, real_path(path)):
            for old, new in self.folders.items():
                if form.is_relative_to(old):
                    return new / form.relative_to(old)
        return path

    def map_text(self, text: str, accept: Callable[[Path], bool] = lambda _path: True) -> str:
        """Replace each absolute path in `text` with its mapped path, if `accept` returns true for the mapped path."""

        def map_match(match: re.Match[str]) -> str:
            mapped = self.map_path(Path(match[0]))
            is_changed = mapped != Path(match[0]) and accept(mapped)
            return str(mapped) + "/" * match[0].endswith("/") if is_changed else match[0]

        return self._pattern.sub(map_match, text)


def is_environment(folder: Path) -> bool:
    return os.access(folder if folder.name == "node_modules" else folder / "pyvenv.cfg", os.R_OK)


def clone_file(source: Path, destination: Path) -> None:
    """Copy a file without copying its data. Raises OSError if the file system has no copy-on-write."""
    if sys.platform == "linux":
        import fcntl  # Windows has no fcntl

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
    """Copy a file. Raises OSError if that fails or would leave the disk almost full."""
    if shutil.disk_usage(destination.parent).free < source.stat().st_size + _FREE_BYTES_MIN:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    shutil.copy2(source, destination)


def copy_environment(source: Path, destination: Path, paths: PathMap, copy: Callable[[Path, Path], None]) -> None:
    """Copy an environment, and point its scripts, links and editable installs at the new paths.

    On failure, remove the partial copy and raise OSError or Unavailable.
    """
    # A copy of links would let an install change the environment behind them.
    has_own_folders = any(
        entry.is_dir() and not entry.is_symlink() and entry.name not in ENVIRONMENT_CACHES for entry in source.iterdir()
    )
    if not has_own_folders:
        source = _find_linked_environment(source) or source
    source = real_path(source)
    paths = PathMap({**paths.folders, source: destination})
    try:
        _copy_folder(source, destination, paths, copy)
        for packages in list_site_packages(source):
            for record in packages.glob("*.dist-info/direct_url.json"):
                _make_editable(record, destination / packages.relative_to(source), paths)
    except BaseException:
        shutil.rmtree(destination, ignore_errors=True)
        raise


def link_environment(source: Path, destination: Path) -> bool:
    """Create a folder with a link to each entry of `source`.

    A single link would not match the ignore rule `node_modules/`, so `git add` would commit it. If links cannot be
    created, copy the environment instead and return False.
    """
    destination.mkdir()
    for entry in source.iterdir():
        if entry.name == ".gitignore":  # git does not follow a linked .gitignore
            shutil.copy2(entry, destination)
        elif entry.name not in ENVIRONMENT_CACHES and not try_symlink(destination / entry.name, entry):
            shutil.rmtree(destination)
            copy_environment(source, destination, PathMap({}), copy_file)
            return False
    return True


def is_linked(root: Path, path: str) -> bool:
    """Check whether a worktree's environment at `path` is a link, or a folder of links to another environment."""
    folder = root / path
    return not real_path(folder).is_relative_to(root) or _find_linked_environment(folder) is not None


def _find_linked_environment(folder: Path) -> Path | None:
    parents = (entry.readlink().parent for entry in folder.iterdir() if entry.is_symlink())
    return next((one for one in parents if one.is_absolute() and one.name == folder.name and one != folder), None)


def loads_code_from(environment: Path, source: Path) -> bool:
    if environment.name == "node_modules":
        links = (real_path(one) for glob in ("*", "@*/*") for one in environment.glob(glob) if one.is_symlink())
        return any(
            link.is_relative_to(source) and "node_modules" not in link.relative_to(source).parts for link in links
        )
    return any(is_installed_in(packages, source, environment) for packages in list_site_packages(environment))


def is_installed_in(packages: Path, source: Path, environment: Path) -> bool:
    """Check whether the project in `source` is installed in the `site-packages` folder `packages`."""
    places = map(real_path, _list_install_sources(packages))
    return any(place.is_relative_to(source) and not place.is_relative_to(environment) for place in places)


def list_hand_edits(environment: Path) -> Iterator[Path]:
    """Yield the files that a reinstall might not restore, mainly those modified after the last install."""
    packages = list_site_packages(environment)
    records = [environment / name for name in _INSTALL_RECORDS if (environment / name).is_file()]
    records += [
        one for folder in packages for glob in ("*.dist-info/RECORD", "_virtualenv.*") for one in folder.glob(glob)
    ]
    installed_ns = max((record.stat().st_mtime_ns for record in records), default=-1)
    # pip checks out editable requirements in `src`, so files of any age there may contain the user's work.
    tops = (
        {environment / "src": -1, **dict.fromkeys(packages, installed_ns)} if packages else {environment: installed_ns}
    )
    for top, since_ns in tops.items():
        for parent, folders, names in os.walk(top) if has_no_links(top) else ():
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
            # Skip cached bytecode that would contain the old paths.
            if not (is_cache or (has_paths and entry.name == "__pycache__")):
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
    """Turn a `pip install .` of the original project into an editable install of the copy."""
    text = read_text(record)
    project = next(find_file_urls(text), None)
    if project is None or paths.map_path(project) == project or not project.is_dir():
        return
    if re.search(r'"editable":\s*true', text):
        return
    with record.with_name("RECORD").open(encoding="utf-8", errors="replace") as listing:
        installed = [row[0] for row in csv.reader(listing) if row and not row[0].startswith(("..", "/"))]
    modules = [path for path in installed if path.endswith(".py")]
    folders = set()
    for module in modules:
        source_folder = next((one for one in ("src", "lib", "python", "") if (project / one / module).is_file()), None)
        if source_folder is not None:
            (packages / module).unlink(missing_ok=True)
            folders.add(str(paths.map_path(project / source_folder)))
    if not folders and modules:
        message = f"cannot find the sources of {record.parent.name}, which was installed from {project}"
        raise Unavailable(message, "install the project as editable, with `pip install -e`")
    (packages / f"{record.parent.stem}.pth").write_text("".join(f"{one}\n" for one in folders), encoding="utf-8")
    shutil.copystat(record, packages / f"{record.parent.stem}.pth")


def find_file_urls(text: str) -> Iterator[Path]:
    """Yield the local paths in the text of a direct_url.json."""
    return (Path(unquote(path)) for path in _FILE_URL.findall(text))


def list_site_packages(environment: Path) -> list[Path]:
    return [folder for glob in ("lib/*/site-packages", "Lib/site-packages") for folder in environment.glob(glob)]


def _list_install_sources(packages: Path) -> Iterator[Path]:
    """Yield the folders referenced by .pth files, import hooks, symlinks and the metadata of local installs."""
    yield from (entry for entry in packages.iterdir() if entry.is_symlink())
    for file in (*packages.glob("*.pth"), *packages.glob("*.egg-link"), *packages.glob("_*editable*.py")):
        text = read_text(file)
        yield from (packages / line for line in text.splitlines() if file.suffix != ".py")
        yield from map(Path, _QUOTED_PATH.findall(text))
    for file in packages.glob("*.dist-info/direct_url.json"):
        yield from find_file_urls(read_text(file))
