"""Loading of the settings from the config file, the repository's file, the environment and flags."""

import os
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any

from msgspec import Struct

from cortex.base.system.files import locate_restore_plan
from cortex.base.system.invocation import ENVIRON, get_current_folder, make_absolute
from cortex.errors import Invalid, TooLarge, Unavailable
from cortex.settings import project_detection, toml_file, value_types
from cortex.settings.table import ENVIRONMENT_PREFIX, HOME_VARIABLES, NO_FILE, SETTINGS, Setting, Settings
from cortex.settings.value_types import RawSetting, Value

# A repository's file has a low limit, because it comes with untrusted code. Parse time is quadratic in the number of
# dots in a key: 64 KiB of dots take 9 s.
SETTINGS_FILE_BYTES_MAX = 1 << 20
REPOSITORY_SETTINGS_BYTES_MAX = 8 << 10

type ResolvedValues = dict[str, tuple[Value, str]]  # each setting's value and origin, by name

# While this file exists in the Cortex home, the hooks ignore all events.
PAUSE_FILE = "hooks/paused"
LEARN_CONSENTS_FILE = "daily-learning.json"
CONFIG_FILE = "config.toml"
REPOSITORY_FILE = ".cortex.toml"

_SHOWN_CHARS = 60


class Loaded(Struct, frozen=True):
    """The settings, the origin of each value, and any warnings."""

    settings: Settings
    origins: Mapping[str, str]  # by name: "default", "<file>, line 3", "CORTEX_DB", "flag --db"
    warnings: tuple[str, ...]
    is_project_from_repository: bool = False


def load(
    *,
    flags: Mapping[str, object] = MappingProxyType({}),
    environ: Mapping[str, str] = ENVIRON,
    cwd: Path | None = None,
    written: Mapping[str, str] = MappingProxyType({}),
    accepts_postgres: bool = False,
) -> Settings:
    """Return the settings that apply in `cwd`. `flags` are keyed by setting name. None means not passed.

    Raises Invalid if `db` is a PostgreSQL URL, unless the caller `accepts_postgres`.
    """
    return resolve(flags=flags, environ=environ, cwd=cwd, written=written, accepts_postgres=accepts_postgres).settings


def resolve(
    *,
    flags: Mapping[str, object] = MappingProxyType({}),
    environ: Mapping[str, str] = ENVIRON,
    cwd: Path | None = None,
    written: Mapping[str, str] = MappingProxyType({}),
    consents: bool = False,
    accepts_postgres: bool = False,
) -> Loaded:
    """Like `load`, but also return each value's origin and the warnings.

    `written` has the label of each flag that is not spelled `--name`. Every value is validated, even if a later source
    overrides it. Raises Forbidden if a repository's file sets another folder's project without consent. The user gives
    consent with `consents`, or may have given it earlier.
    """
    folder = _resolve_working_folder(cwd)
    user_home = project_detection.find_user_home(environ)
    from_environment = _from_environment(environ, folder, user_home, _list_set_variables(environ))
    from_flags = _from_flags(flags, environ, folder, user_home, written)
    home, home_origin = (from_environment | from_flags).get("home") or (_get_default_home(user_home), "default")
    assert isinstance(home, Path), "the home setting is a path"
    defaults = {name: home / s.default if isinstance(s.default, Path) else s.default for name, s in _BY_NAME.items()}
    if (cache := _find_cache_folder(environ, user_home)) is not None:
        # Models can be downloaded again, so they are stored outside the Cortex home and are not copied with it.
        defaults["embedder_folder"] = cache / "cortex" / "models"
    resolved: ResolvedValues = {name: (value, "default") for name, value in defaults.items()}
    repository_file = _find_repository_file(folder, user_home)
    from_files = _from_file(home / CONFIG_FILE, environ, user_home, home=home)
    from_repository = (
        _from_file(repository_file[0], {}, user_home, home=home, within=repository_file[1]) if repository_file else {}
    )
    # A repository can only turn the hooks off, and no other source overrides that.
    hooks = from_repository.pop("hooks", None)
    for layer in (from_files, from_repository, from_environment, from_flags):
        resolved |= layer | _clear_url_if_db_set(layer)
    if hooks is not None and hooks[0] == "off":
        resolved["hooks"] = hooks
    if resolved["edge_mode"][0] == "on":
        resolved |= {
            name: (value, "edge.mode") for name, value in _EDGE_DEFAULTS.items() if resolved[name][1] == "default"
        }
    if resolved["mcp_tools"][1] != "default" and resolved["mcp_strict"][0] == "off":
        resolved["mcp_strict"] = "on", "mcp.tools"
    resolved["home"] = home, home_origin
    values: dict[str, Any] = {name: value for name, (value, _) in resolved.items()}
    values |= _locate_database(resolved, accepts_postgres=accepts_postgres)
    if os.access(locate_restore_plan(values["db"]), os.F_OK):
        from cortex.db.restore_journal import finish_restore  # a restore is rarely unfinished

        finish_restore(values["db"])  # It may replace the config file, so start again.
        return resolve(flags=flags, environ=environ, cwd=cwd, written=written, consents=consents)
    origins = {name: origin for name, (_, origin) in resolved.items()}
    settings = Settings(**values)
    is_named_by_file = "project" in from_repository and "project" not in from_environment | from_flags
    if settings.postgres_url is None:
        _check_consent(settings, folder, repository_file if is_named_by_file else None, consents=consents)
    return Loaded(
        settings,
        MappingProxyType(origins),
        (*_list_unknown_variables(environ), *_list_variable_warnings(environ, from_environment, folder, user_home)),
        is_named_by_file,
    )


def _locate_database(resolved: ResolvedValues, *, accepts_postgres: bool) -> dict[str, object]:
    location, origin = resolved["db"]
    if isinstance(location, Path):
        # Resolve symlinks, because the signing key and other files are found from the database's path.
        return {"db": project_detection.resolve_path(location)}
    if resolved["url"][0] is not None:  # a server's client has no use for it
        return {"db": NO_FILE}
    if not accepts_postgres:
        raise Invalid(
            f"{origin}: this command cannot use PostgreSQL, which holds only the memory of an application's users",
            "pass --user ID if the command has that option, or pass an SQLite database with --db",
        )
    return {"db": NO_FILE, "postgres_url": location}


def _check_consent(settings: Settings, folder: Path, named_by: tuple[Path, Path] | None, *, consents: bool) -> None:
    """Check or record the consent. If a repository's file sets the project, `named_by` holds that file and root."""
    if settings.project is None:
        from cortex.settings import known_folders  # it imports this package

        if consents:
            known_folders.record_folder(settings, folder, consents=True)
        known_folders.require_own_name(settings, folder)
        return
    if consents and named_by is None:
        raise Invalid(f"nothing to allow: the project is not set by a {REPOSITORY_FILE}", "see `cortex config show`")
    from cortex.settings import project_consent  # too slow to import for hooks that do not need it

    if named_by is None:
        project_consent.release_project(settings, folder)
        return
    if consents:
        project_consent.record_consent(settings, named_by[1])
    project_consent.require_consent(settings, *named_by)


def get_default_project(settings: Settings, cwd: Path | None) -> str:
    if settings.project is None and settings.has_connections:
        from cortex.settings import known_folders  # most machines have no connections

        if entry := known_folders.record_folder(settings, cwd or get_current_folder()):
            return entry.connected or entry.project
    return settings.project or project_detection.detect(
        cwd or get_current_folder(), home=project_detection.find_user_home() or Path("/")
    )


def holds_projects(settings: Settings, *names: str) -> bool:
    """Check that the connections assign these projects to the database or server that `settings` reach."""
    if settings.is_connecting:
        return all(name == settings.project for name in names)
    if not (settings.is_connection or settings.has_connections):
        return True
    from cortex.settings.connections import bind_settings  # most machines have no connections

    return all(bind_settings(settings, name).url == settings.url for name in names)


def home(environ: Mapping[str, str] = ENVIRON) -> Path:
    """Return the Cortex home from the environment alone, so that it is known even if other settings are invalid."""
    folder = _resolve_working_folder(None)
    user_home = project_detection.find_user_home(environ)
    values = _from_environment(environ, folder, user_home, HOME_VARIABLES)
    path = values["home"][0] if values else _get_default_home(user_home)
    assert isinstance(path, Path), "the home setting is a path"
    return path


def find_setting(name: str) -> Setting:
    """Return the setting with this key or name, if a config file may set it. Otherwise raise Invalid."""
    setting = _BY_NAME.get(name.replace(".", "_").replace("-", "_"))
    if setting is None:
        raise Invalid(f"unknown setting {name[:_SHOWN_CHARS]!r}", _suggest_name(name, _BY_KEY))
    if setting.scope == "environment":
        raise Invalid(f"{setting.key!r} cannot be set in a file", f"set {setting.environment}")
    return setting


def parse_argument(setting: Setting, text: str) -> Value:
    """Validate a value from the command line. A relative path starts at the working directory."""
    user_home = project_detection.find_user_home()
    raw = RawSetting(text, "VALUE", _resolve_working_folder(None), user_home, text=True, environ=ENVIRON)
    return parse_value(setting, raw)[0]


def parse_config(text: str, file: Path) -> dict[str, object]:
    """Return the values of a config file by their dotted keys, without validating them."""
    return dict(toml_file.flatten(toml_file.parse(text, file), _TABLES))


# The defaults in edge mode.
_EDGE_DEFAULTS = {
    "readers": 2,
    "query_cache_size": 200,
    "max_memory_mb": 256,
}

_BY_NAME = {setting.name: setting for setting in SETTINGS}
_BY_KEY = {setting.key: setting for setting in SETTINGS if setting.scope != "environment"}
_BY_VARIABLE = dict.fromkeys(HOME_VARIABLES, _BY_NAME["home"]) | {setting.environment: setting for setting in SETTINGS}
_TABLES = {key.partition(".")[0] for key in _BY_KEY if "." in key}

assert tuple(_BY_NAME) == Settings.__struct_fields__[: len(SETTINGS)], "SETTINGS and Settings list the same names"


def parse_value(setting: Setting, raw: RawSetting) -> tuple[Value, str]:
    if setting.name == "db" and value_types.is_postgres_url(raw.value):
        return value_types.Secret(str(raw.value).strip()), raw.origin
    if setting.name == "db" and value_types.resembles_postgres_url(raw.value):
        # As a path, it would create an SQLite database with the password in its name.
        raise Invalid(f"{raw.origin}: invalid PostgreSQL URL", "use postgresql://USER:PASSWORD@HOST:PORT/DATABASE")
    try:
        value = setting.kind.read(raw)
    except (Invalid, TooLarge) as error:
        raise type(error)(f"{raw.origin}: {setting.name}: {error.message}", error.hint) from None
    if value is None:
        shown = "not valid" if setting.secret and raw.value else value_types.describe_value(raw.value)
        raise Invalid(f"{raw.origin}: {setting.name} is {shown}", f"use {setting.kind.accepts}")
    return value, raw.origin


def _get_default_home(user_home: Path | None) -> Path:
    if user_home is None:
        raise Unavailable("cannot find your home folder", "set HOME or CORTEX_HOME")
    return user_home / ".cortex"


def _find_cache_folder(environ: Mapping[str, str], user_home: Path | None) -> Path | None:
    # platformdirs reads only this process's environment, but the resident process needs each caller's.
    value = environ.get("LOCALAPPDATA" if os.name == "nt" else "XDG_CACHE_HOME", "")
    if value and Path(value).is_absolute():
        return Path(value)
    usual = {"win32": "AppData/Local", "darwin": "Library/Caches"}.get(sys.platform, ".cache")
    return None if user_home is None else user_home / usual


def _resolve_working_folder(cwd: Path | None) -> Path:
    try:
        return get_current_folder() if cwd is None else make_absolute(cwd)
    except OSError:
        raise Unavailable("the working directory no longer exists", "change to a folder that exists") from None


def _list_set_variables(environ: Mapping[str, str]) -> list[str]:
    """Return the settings' environment variables that are set, in table order. Hooks call this repeatedly."""
    names = set(environ)
    return [variable for variable in _BY_VARIABLE if variable in names]


def _from_environment(
    environ: Mapping[str, str], folder: Path, user_home: Path | None, variables: Iterable[str]
) -> ResolvedValues:
    values: ResolvedValues = {}
    for variable in variables:
        setting = _BY_VARIABLE[variable]
        is_path = setting.kind is value_types.PATH
        if text := value_types.read_variable(environ.get(variable, ""), environ, user_home, is_path=is_path):
            if setting.secret:  # a secret is often a file's whole content, as with `kubectl create secret --from-file`
                text = text.removeprefix("\ufeff").rstrip("\r\n")
            values[setting.name] = parse_value(
                setting, RawSetting(text, variable, folder, user_home, text=True, environ=environ)
            )
    return values


def _from_flags(
    flags: Mapping[str, object],
    environ: Mapping[str, str],
    folder: Path,
    user_home: Path | None,
    written: Mapping[str, str],
) -> ResolvedValues:
    values: ResolvedValues = {}
    for name, value in flags.items():
        if name not in _BY_NAME:
            raise Invalid(f"unknown setting {name[:_SHOWN_CHARS]!r}", _suggest_name(name, _BY_NAME))
        if value is not None:
            origin = written.get(name) or f"flag --{name.replace('_', '-')}"
            values[name] = parse_value(
                _BY_NAME[name], RawSetting(value, origin, folder, user_home, text=True, environ=environ)
            )
    return values


def _clear_url_if_db_set(layer: ResolvedValues) -> ResolvedValues:
    """If this source sets `db`, clear any `url` from a source with lower precedence."""
    return {"url": (None, layer["db"][1])} if "db" in layer and "url" not in layer else {}


def _list_unknown_variables(environ: Mapping[str, str]) -> tuple[str, ...]:
    """Warn about `CORTEX_` variables that are not settings. Container platforms set such variables, so do not fail."""
    warnings = []
    for variable in sorted(environ):
        if variable.startswith(ENVIRONMENT_PREFIX) and variable not in _BY_VARIABLE:
            # Variables set by container platforms often resemble a setting, so suggest a name only for a likely typo.
            near = _find_nearest(variable.removeprefix(ENVIRONMENT_PREFIX).lower(), _BY_NAME, cutoff=0.8)
            hint = f"; did you mean {_BY_NAME[near].environment}?" if near else ""
            warnings.append(f"the environment variable {variable[:_SHOWN_CHARS]!r} is not a setting{hint}")
    return tuple(warnings)


def _list_variable_warnings(
    environ: Mapping[str, str], read: ResolvedValues, folder: Path, user_home: Path | None
) -> list[str]:
    """Warn about ignored variables, and about files that older versions created under an unexpanded name."""
    warnings = []
    for variable in _list_set_variables(environ):
        setting = _BY_VARIABLE[variable]
        text = environ[variable]
        if not text.strip():
            continue
        value, origin = read.get(setting.name, (None, variable))
        own = read if origin == variable else _from_environment(environ, folder, user_home, [variable])
        if setting.name not in own:
            warnings.append(f"{variable} is ignored: it contains a placeholder that was not expanded")
        elif origin != variable and own[setting.name][0] != value:
            warnings.append(f"{variable} is ignored: {origin} is set to {value}")
        elif setting.kind is value_types.PATH and text.startswith(("$", "%")) and os.path.lexists(folder / text):
            warnings.append(f"{variable} expands to {value}; {folder / text} also exists, but is not used")
    return warnings


def _find_nearest(name: str, known: Iterable[str], cutoff: float = 0.6) -> str | None:
    import difflib  # slow to import, and needed only after a mistake

    return next(iter(difflib.get_close_matches(name[:_SHOWN_CHARS], known, n=1, cutoff=cutoff)), None)


def _suggest_name(name: str, known: Iterable[str]) -> str:
    near = _find_nearest(name, known)
    return f"did you mean {near!r}?" if near else "`cortex config show` lists all settings"


def locate_project_file(folder: Path) -> Path:
    """Return the .cortex.toml that applies in a folder, or else the place for a new one."""
    user_home = project_detection.find_user_home()
    if existing := _find_repository_file(folder, user_home):
        return existing[0]
    root = project_detection.find_repository_root(folder, home=user_home or Path(folder.anchor))
    return (root or folder) / REPOSITORY_FILE


def _find_repository_file(start: Path, user_home: Path | None) -> tuple[Path, Path] | None:
    """Return the nearest .cortex.toml within the working directory's repository, and the repository's root.

    Without a repository, only the working directory itself is searched.
    """
    start = project_detection.resolve_path(start)
    root = project_detection.find_repository_root(start, home=user_home or Path(start.anchor)) or start
    folders = (folder for folder in (start, *start.parents) if folder.is_relative_to(root))
    return next(((f / REPOSITORY_FILE, root) for f in folders if os.path.lexists(f / REPOSITORY_FILE)), None)


def _from_file(
    file: Path, environ: Mapping[str, str], user_home: Path | None, *, home: Path, within: Path | None = None
) -> ResolvedValues:
    max_bytes = SETTINGS_FILE_BYTES_MAX if within is None else REPOSITORY_SETTINGS_BYTES_MAX
    text = toml_file.read(file, max_bytes)
    values: ResolvedValues = {}
    for key, value in toml_file.flatten(toml_file.parse(text, file), _TABLES):
        origin = f"{file}{toml_file.describe_line(key, text)}"
        setting = _BY_KEY.get(key)
        if key == "home":
            raise Invalid(f"{origin}: 'home' cannot be set in a file", "set CORTEX_HOME")
        if setting is None:
            raise Invalid(f"{origin}: unknown key {key[:_SHOWN_CHARS]!r}", _suggest_name(key, _BY_KEY))
        if within is not None and setting.scope != "repository":
            raise Invalid(f"{origin}: a repository cannot set {key!r}", f"put it in {home / CONFIG_FILE}")
        values[setting.name] = parse_value(
            setting, RawSetting(value, origin, file.parent, user_home, within=within, environ=environ)
        )
    return values
