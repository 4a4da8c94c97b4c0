"""One frozen Settings, read from the config file, the repository's file, the environment and flags."""

import os
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any, TypeAlias

from msgspec import Struct

from cortex.base.system.invocation import ENVIRON, current_folder, make_absolute
from cortex.errors import Invalid, TooLarge, Unavailable
from cortex.settings import placeholders, project_detection, toml_file, value_types
from cortex.settings.table import ENVIRONMENT_PREFIX, SETTINGS, Setting, Settings
from cortex.settings.value_types import RawSetting, Value

# A repository's file comes with cloned code, and the parse time grows with the square of the dots in a key: 9 s for
# 64 KiB of them.
SETTINGS_FILE_BYTES_MAX = 1 << 20
REPOSITORY_SETTINGS_BYTES_MAX = 8 << 10

Chosen: TypeAlias = dict[str, tuple[Value, str]]  # by name: the value and where it came from

CONFIG_FILE = "config.toml"
REPOSITORY_FILE = ".cortex.toml"

_SHOWN_CHARS = 60


class Loaded(Struct, frozen=True):
    """Settings, where each value came from, and what to warn of."""

    settings: Settings
    origins: Mapping[str, str]  # by name: "default", "<file>, line 3", "CORTEX_DB", "flag --db"
    warnings: tuple[str, ...]


def load(
    *,
    flags: Mapping[str, object] = MappingProxyType({}),
    environ: Mapping[str, str] = ENVIRON,
    cwd: Path | None = None,
    written: Mapping[str, str] = MappingProxyType({}),
) -> Settings:
    """The settings in force in `cwd`. Flags go by setting name; one that is None was not given."""
    return resolve(flags=flags, environ=environ, cwd=cwd, written=written).settings


def resolve(
    *,
    flags: Mapping[str, object] = MappingProxyType({}),
    environ: Mapping[str, str] = ENVIRON,
    cwd: Path | None = None,
    written: Mapping[str, str] = MappingProxyType({}),
    consents: bool = False,
) -> Loaded:
    """As `load`, with the origin of each value and the warnings. `written` is how a flag was given, where not `--name`.

    Every value given anywhere is checked, also one that a later source overrides. Raises Forbidden if a repository's
    file names another folder's project, unless the user `consents` now or has done so before.
    """
    here, person = _working_folder(cwd), project_detection.user_home(environ)
    from_environment = _from_environment(environ, here, person, _list_set_variables(environ))
    from_flags = _from_flags(flags, environ, here, person, written)
    home, home_origin = (from_environment | from_flags).get("home") or (_default_home(person), "default")
    assert isinstance(home, Path), "the home setting is a path"
    defaults = {name: home / s.default if isinstance(s.default, Path) else s.default for name, s in _BY_NAME.items()}
    if (cache := _cache_folder(environ, person)) is not None:
        # What can be fetched again is no part of the home: it is not copied when that is.
        defaults["embedder_folder"] = cache / "cortex" / "models"
    chosen: Chosen = {name: (value, "default") for name, value in defaults.items()}
    found = _repository_file(here, person)
    from_files = _from_file(home / CONFIG_FILE, environ, person, home=home)
    from_repository = _from_file(found[0], {}, person, home=home, within=found[1]) if found else {}
    for given in (from_files, from_repository, from_environment, from_flags):
        chosen |= given | _instead_of_node(given)
    if chosen["edge_mode"][0] == "on":
        chosen |= {name: (value, "edge.mode") for name, value in _SMALL.items() if chosen[name][1] == "default"}
    chosen["home"] = home, home_origin
    values: dict[str, Any] = {name: value for name, (value, _) in chosen.items()}
    # Key, log and memory lie by the name of the file: through a link they would be others than without it.
    values["db"] = project_detection.resolve_path(values["db"])
    origins = {name: origin for name, (_, origin) in chosen.items()}
    settings = Settings(**values)
    is_named_by_file = "project" in from_repository and "project" not in from_environment | from_flags
    _check_consent(settings, here, found if is_named_by_file else None, consents=consents)
    return Loaded(
        settings,
        MappingProxyType(origins),
        (*_warnings(environ), *_placeholder_warnings(environ, from_environment, here)),
    )


def _check_consent(settings: Settings, here: Path, named_by: tuple[Path, Path] | None, *, consents: bool) -> None:
    """`named_by` is the repository's file and root, if the project comes from there."""
    if consents and named_by is None:
        raise Invalid(f"nothing to allow: the project is not set by a {REPOSITORY_FILE}", "see `cortex config show`")
    if settings.project is None:
        return
    from cortex.settings import project_consent  # a hook in any other repository has no time for it

    if named_by is None:
        project_consent.release_project(settings, here)
        return
    if consents:
        project_consent.record_consent(settings, named_by[1])
    project_consent.require_consent(settings, *named_by)


def default_project(settings: Settings, cwd: Path | None) -> str:
    """The project of a caller that names none."""
    return settings.project or project_detection.detect(
        cwd or current_folder(), home=project_detection.user_home() or Path("/")
    )


def home(environ: Mapping[str, str] = ENVIRON) -> Path:
    """Cortex's own folder, by the environment alone: it is known where other settings are wrong."""
    here, person = _working_folder(None), project_detection.user_home(environ)
    given = _from_environment(environ, here, person, [_BY_NAME["home"]])
    found = given["home"][0] if given else _default_home(person)
    assert isinstance(found, Path), "the home setting is a path"
    return found


# What edge.mode gives where nothing else does.
_SMALL = {
    "readers": 2,
    "query_cache_size": 200,
    "max_memory_mb": 256,
}

_BY_NAME = {setting.name: setting for setting in SETTINGS}
_BY_KEY = {setting.key: setting for setting in SETTINGS if setting.scope != "environment"}
_BY_VARIABLE = {setting.environment: setting for setting in SETTINGS}
_TABLES = {key.partition(".")[0] for key in _BY_KEY if "." in key}

assert tuple(_BY_NAME) == Settings.__struct_fields__, "the table and Settings name the same things"


def _value(setting: Setting, given: RawSetting) -> tuple[Value, str]:
    try:
        value = setting.kind.read(given)
    except (Invalid, TooLarge) as error:
        raise type(error)(f"{given.origin}: {setting.name}: {error.message}", error.hint) from None
    if value is None:
        shown = "of another form" if setting.secret and given.value else value_types.shown(given.value)
        raise Invalid(f"{given.origin}: {setting.name} is {shown}", f"give {setting.kind.accepts}")
    return value, given.origin


def _default_home(person: Path | None) -> Path:
    if person is None:
        raise Unavailable("no home directory is known", "set HOME or CORTEX_HOME")
    return person / ".cortex"


def _cache_folder(environ: Mapping[str, str], person: Path | None) -> Path | None:
    """Where this system keeps what programs can fetch again; None where no home is known."""
    named = environ.get("LOCALAPPDATA" if os.name == "nt" else "XDG_CACHE_HOME", "")
    if named and Path(named).is_absolute():
        return Path(named)
    usual = {"win32": "AppData/Local", "darwin": "Library/Caches"}.get(sys.platform, ".cache")
    return None if person is None else person / usual


def _working_folder(cwd: Path | None) -> Path:
    try:
        return current_folder() if cwd is None else make_absolute(cwd)
    except OSError:
        raise Unavailable("the working directory is gone", "change to a folder that exists") from None


def _list_set_variables(environ: Mapping[str, str]) -> list[Setting]:
    """The settings whose variables exist, in the order of the table. Few do, and a hook asks several times."""
    names = set(environ)
    return [setting for variable, setting in _BY_VARIABLE.items() if variable in names]


def _from_environment(environ: Mapping[str, str], here: Path, person: Path | None, wanted: Iterable[Setting]) -> Chosen:
    chosen: Chosen = {}
    for setting in wanted:
        variable, is_path = setting.environment, setting.kind is value_types.PATH
        if text := placeholders.read_variable(environ.get(variable, ""), environ, person, is_path=is_path):
            if setting.secret:  # often a whole file, as with `kubectl create secret --from-file`
                text = text.removeprefix("\ufeff").rstrip("\r\n")
            chosen[setting.name] = _value(setting, RawSetting(text, variable, here, person, text=True, environ=environ))
    return chosen


def _from_flags(
    flags: Mapping[str, object], environ: Mapping[str, str], here: Path, person: Path | None, written: Mapping[str, str]
) -> Chosen:
    chosen: Chosen = {}
    for name, value in flags.items():
        if name not in _BY_NAME:
            raise Invalid(f"unknown setting {name[:_SHOWN_CHARS]!r}", _suggestion(name, _BY_NAME))
        if value is not None:
            origin = written.get(name) or f"flag --{name.replace('_', '-')}"
            chosen[name] = _value(_BY_NAME[name], RawSetting(value, origin, here, person, text=True, environ=environ))
    return chosen


def _instead_of_node(given: Chosen) -> Chosen:
    """A file takes the place of a node that was named further away."""
    return {"url": (None, given["db"][1])} if "db" in given and "url" not in given else {}


def _warnings(environ: Mapping[str, str]) -> tuple[str, ...]:
    """Variables with our prefix that are no settings. Never an error: container platforms set their own."""
    found = []
    for variable in sorted(environ):
        if variable.startswith(ENVIRONMENT_PREFIX) and variable not in _BY_VARIABLE:
            # Their names are often near to one of ours: only a slip of the pen is meant.
            near = _nearest(variable.removeprefix(ENVIRONMENT_PREFIX).lower(), _BY_NAME, cutoff=0.8)
            hint = f"; did you mean {_BY_NAME[near].environment}?" if near else ""
            found.append(f"the environment variable {variable[:_SHOWN_CHARS]!r} is not a setting{hint}")
    return tuple(found)


def _placeholder_warnings(environ: Mapping[str, str], read: Chosen, here: Path) -> list[str]:
    """Variables that were ignored as unfilled, and files that earlier versions made under a placeholder's own name."""
    warnings = []
    for setting in _list_set_variables(environ):
        variable, text = setting.environment, environ[setting.environment]
        if text.strip() and setting.name not in read:
            warnings.append(f"{variable} is ignored: it holds a placeholder that was not filled in")
        elif setting.kind is value_types.PATH and text.startswith(("$", "%")) and os.path.lexists(here / text):
            warnings.append(f"{variable} means {read[setting.name][0]}; {here / text} exists too, and is not used")
    return warnings


def _nearest(name: str, known: Iterable[str], cutoff: float = 0.6) -> str | None:
    import difflib  # a hook has no time for what is needed only where something is wrong

    return next(iter(difflib.get_close_matches(name[:_SHOWN_CHARS], known, n=1, cutoff=cutoff)), None)


def _suggestion(name: str, known: Iterable[str]) -> str:
    near = _nearest(name, known)
    return f"did you mean {near!r}?" if near else "`cortex config show` lists those there are"


def _repository_file(here: Path, person: Path | None) -> tuple[Path, Path] | None:
    """The nearest .cortex.toml of the repository round the working directory, and the repository's root.

    Without a repository only the working directory itself counts, never a folder above it.
    """
    here = project_detection.resolve_path(here)
    root = project_detection.repository_root(here, home=person or Path(here.anchor)) or here
    folders = (folder for folder in (here, *here.parents) if folder.is_relative_to(root))
    return next(((f / REPOSITORY_FILE, root) for f in folders if os.path.lexists(f / REPOSITORY_FILE)), None)


def _from_file(
    file: Path, environ: Mapping[str, str], person: Path | None, *, home: Path, within: Path | None = None
) -> Chosen:
    most = SETTINGS_FILE_BYTES_MAX if within is None else REPOSITORY_SETTINGS_BYTES_MAX
    text = toml_file.read(file, most)
    chosen: Chosen = {}
    for key, value in toml_file.flat(toml_file.parsed(text, file), _TABLES):
        origin = f"{file}{toml_file.line_of(key, text)}"
        setting = _BY_KEY.get(key)
        if key == "home":
            raise Invalid(f"{origin}: no file can set 'home'", "set CORTEX_HOME")
        if setting is None:
            raise Invalid(f"{origin}: unknown key {key[:_SHOWN_CHARS]!r}", _suggestion(key, _BY_KEY))
        if within is not None and setting.scope != "repository":
            raise Invalid(f"{origin}: a repository cannot set {key!r}", f"put it in {home / CONFIG_FILE}")
        chosen[setting.name] = _value(
            setting, RawSetting(value, origin, file.parent, person, within=within, environ=environ)
        )
    return chosen
