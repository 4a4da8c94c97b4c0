"""What settings accept: how a value as somebody gave it becomes the value in force, or is refused."""

import re
from collections.abc import Callable, Mapping
from functools import partial
from ipaddress import ip_network
from pathlib import Path
from typing import TypeAlias
from urllib.parse import urlsplit

from msgspec import Struct, structs

from cortex.base import limits
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.errors import Invalid
from cortex.settings import placeholders, project_detection

SIDECAR_FROM_MAX = 1_000_000_000
ENDPOINT_TIMEOUT_MS_MIN = 100
ENDPOINT_TIMEOUT_MS_MAX = 600_000
ENDPOINT_KEY_CHARS_MAX = 4_096
ENDPOINT_MODEL_CHARS_MAX = 256
ANSWERS_MOST = 1_000_000
TOOL_RESULT_TOKENS_MIN = 512
WITNESSES_MAX = 16
BUSY_TIMEOUT_MS_MAX = 600_000
CHECKPOINT_SECONDS_MAX = 366 * 86_400
CONNECTIONS_MAX = 100_000
DEADLINE_MS_MIN = 100
DEADLINE_MS_MAX = 3_600_000
MEMORY_MB_MAX = 1 << 20

Value: TypeAlias = str | int | Path | tuple[str, ...] | None

TOOL_PRESETS = ("memory", "trust", "code", "all")
TOOL_NAME_STYLES = ("underscore", "dotted")
EMBEDDERS = ("local", "http", "none")
FUSIONS = ("scores", "rrf")
LOG_FORMATS = ("text", "json")
PERSONAL_DATA = ("flag", "refuse")
LOG_LEVELS = ("debug", "info", "warning", "error")

# What agents are called, everywhere.
AGENT_PATTERN = rf"[A-Za-z0-9._@-]{{1,{limits.AGENT_CHARS_MAX}}}"

_WHOLE = compile_lazily(r"-?[0-9]{1,18}")
# One letter is a drive of Windows; a Path has one slash where the URL had two.
_URL = compile_lazily(r"([a-z][a-z0-9+.-]+):/|(file):", re.IGNORECASE)
_ENDPOINT = compile_lazily(r"https?://[!-~]+", re.IGNORECASE)
_WITNESS_FILE = compile_lazily(r"(file|git):(.+)", re.DOTALL)
_WITNESS_URL = compile_lazily(r"(https?://[!-~]+) ([!-~]+\+[0-9a-f]{8}\+[A-Za-z0-9+/]+={0,2})")
_REDIS = compile_lazily(r"(?:rediss?|unix)://[!-~]+")
_HOST = r"(?:[A-Za-z0-9](?:[A-Za-z0-9.-]{0,252})|[0-9A-Fa-f:]{2,45})"
_NODE = r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}"
_PEER = rf"(?:{_NODE}=\[[0-9A-Fa-f:]{{2,45}}\]|(?:{_NODE}=)?[A-Za-z0-9][A-Za-z0-9.-]{{0,252}})(?::[1-9][0-9]{{0,4}})?"
_SURREAL_URL = compile_lazily(r"(?:ws|http)s?://[A-Za-z0-9.:\[\]_-]{1,260}(?:/[A-Za-z0-9._/-]{0,260})?")
_SHOWN_CHARS = 60


class Secret(str):
    """A text that is not shown where what holds it is."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "Secret()"


class RawSetting(Struct, frozen=True):
    """A value as somebody gave it: where it stands and what it may reach."""

    value: object
    origin: str
    base: Path  # where relative paths start
    person: Path | None  # what `~` means
    text: bool = False  # from the environment or a flag, so a number may be digits
    within: Path | None = None  # from a repository's file: the root of that repository
    environ: Mapping[str, str] = {}  # the values of placeholders in a path


class SettingType(Struct, frozen=True):
    """What a setting accepts, in words, and the function that reads it: None for anything else."""

    accepts: str
    read: Callable[[RawSetting], Value]


def shown(value: object) -> str:
    """A value for an error message, short. `repr` fails on deep tables and huge numbers."""
    if isinstance(value, dict | list | tuple):
        return "a table" if isinstance(value, dict) else "a list"
    if isinstance(value, int) and value.bit_length() > 64:
        return "a very large number"
    return repr(value)[:_SHOWN_CHARS] if value != "" else "empty"


def _whole(low: int, high: int) -> SettingType:
    def read(given: RawSetting) -> Value:
        value = given.value
        if given.text and isinstance(value, str) and _WHOLE().fullmatch(value):
            value = int(value)
        if isinstance(value, bool) or not isinstance(value, int):
            return None
        return value if low <= value <= high else None

    return SettingType(f"a whole number from {low} to {high}", read)


def _matching(pattern: str, accepts: str) -> SettingType:
    def read(given: RawSetting) -> Value:
        return given.value if isinstance(given.value, str) and re.fullmatch(pattern, given.value) else None

    return SettingType(accepts, read)


def _read_path(given: RawSetting) -> Value:
    value = given.value
    if isinstance(value, str):
        value = placeholders.expand_path(value, given.environ, given.person)
    if not isinstance(value, str | Path) or not str(value) or "\0" in str(value):
        return None
    if url := _URL().match(str(value)):
        # Not the whole of it: URLs hold passwords.
        raise Invalid(f"this is a URL ({url[1] or url[2]}:) and no path", "give a node as url: --url or CORTEX_URL")
    return given.base / _without_tilde(Path(value), given.person)


def _without_tilde(path: Path, person: Path | None) -> Path:
    if path.parts[:1] == ("~",) and person is not None:
        return person.joinpath(*path.parts[1:])
    try:
        return path.expanduser()
    except RuntimeError:
        raise Invalid(f"{path} begins with a home directory that is not known", "give the whole path") from None


def _read_project(given: RawSetting) -> Value:
    if not isinstance(given.value, str):
        return None
    name = project_detection.check_name(given.value)
    if given.within is not None and name == project_detection.USER:
        # Else cloned code could put what it likes before the person in every other project.
        raise Invalid(
            f"a repository cannot be the scope {project_detection.USER!r}", "give the repository its own name"
        )
    owner, _, rest = name.partition("/")
    if given.within is not None and rest and owner.lower() != project_detection.remote_owner(given.within):
        # Else cloned code could have the memory of another project told to whoever works in it.
        raise Invalid(
            f"{name!r} names the owner {owner!r}, whom the repository's remote does not name",
            "leave the line out, and set CORTEX_PROJECT where you mean that project",
        )
    return name


def _read_endpoint(given: RawSetting) -> Value:
    value = given.value
    if not isinstance(value, str) or len(value) > limits.ENDPOINT_URL_CHARS_MAX or not _ENDPOINT().fullmatch(value):
        return None
    try:
        parts = urlsplit(value)
        usable = bool(parts.hostname) and parts.port != 0
    except ValueError:  # brackets that do not close, a port that is none
        return None
    if "@" in parts.netloc:
        # What stands there is shown in more places than a key is.
        raise Invalid("the URL holds a user name or password", "leave it out; a key has a setting of its own")
    return value if usable else None


def _read_webhook(given: RawSetting) -> Value:
    # Who knows the URL of a webhook may write there, so it is kept as a key is.
    try:
        found = _read_endpoint(given)
    except Invalid:
        return None
    return Secret(found) if isinstance(found, str) else None


def _read_witnesses(given: RawSetting) -> Value:
    value = given.value
    names = [name.strip() for name in value.split(",")] if isinstance(value, str) else value
    if not isinstance(names, list | tuple) or len(names) > WITNESSES_MAX:
        return None
    found = [_witness(given, name) for name in names]
    return tuple(dict.fromkeys(name for name in found if name is not None)) if all(found) else None


def _witness(given: RawSetting, name: object) -> str | None:
    """One witness, its path made whole; None for what names none."""
    matched = _WITNESS_FILE().fullmatch(name) if isinstance(name, str) else None
    if matched is not None:
        path = _read_path(structs.replace(given, value=matched[2]))
        return None if path is None else f"{matched[1]}:{path}"
    return name if isinstance(name, str) and _WITNESS_URL().fullmatch(name) else None


def _read_redis(given: RawSetting) -> Value:
    value = given.value
    usable = isinstance(value, str) and len(value) <= limits.ENDPOINT_URL_CHARS_MAX and _REDIS().fullmatch(value)
    return Secret(value) if usable else None


def _read_surreal_urls(given: RawSetting) -> Value:
    value = given.value
    if isinstance(value, str) and ("@" in value or "?" in value):  # the usual message would quote it
        raise Invalid("the URL holds a user, a password or a query", "use surreal.user and surreal.password")
    urls = [url.strip() for url in value.split(",")] if isinstance(value, str) else value
    if not isinstance(urls, list | tuple) or len(urls) > limits.HOSTS_MAX:
        return None
    usable = list(urls) == ["embedded"] or all(isinstance(url, str) and _SURREAL_URL().fullmatch(url) for url in urls)
    return tuple(dict.fromkeys(urls)) if usable else None


def _is_network(name: str) -> bool:
    """Whether it is an address, or a network by its first address and the length of its prefix."""
    try:
        ip_network(name)
    except ValueError:
        return False
    return True


def _names_of(fits: Callable[[str], object], accepts: str) -> SettingType:
    """A list of at most HOSTS_MAX texts of one form, as TOML has it or separated by commas."""

    def read(given: RawSetting) -> Value:
        value = given.value
        names = [name.strip() for name in value.split(",")] if isinstance(value, str) else value
        if not isinstance(names, list | tuple) or len(names) > limits.HOSTS_MAX:
            return None
        usable = all(isinstance(name, str) and fits(name) for name in names)
        return tuple(dict.fromkeys(name.lower() for name in names)) if usable else None

    return SettingType(f"a list of up to {limits.HOSTS_MAX}, separated by commas, of {accepts}", read)


def _read_secret(given: RawSetting) -> Value:
    value = given.value
    most = ENDPOINT_KEY_CHARS_MAX
    return Secret(value) if isinstance(value, str) and re.fullmatch(rf"[!-~]{{1,{most}}}", value) else None


def _read_passphrase(given: RawSetting) -> Value:
    value = given.value
    usable = isinstance(value, str) and 0 < len(value) <= limits.PASSPHRASE_CHARS_MAX and value.isprintable()
    return Secret(value) if usable else None


def _read_storage(given: RawSetting) -> Value:
    """A prefix in a bucket or a folder, with a slash at its end."""
    value = given.value
    if isinstance(value, str) and value.startswith("s3://"):
        if "@" in value:
            raise Invalid("the URL holds credentials", "set s3.access_key and s3.secret_key instead")
        return f"{value.removesuffix('/')}/"
    path = None if _URL().match(str(value)) else _read_path(given)
    return None if path is None else f"{path}/"


def _read_presets(given: RawSetting) -> Value:
    value = given.value
    names = [name.strip() for name in value.split(",")] if isinstance(value, str) else value
    if not isinstance(names, list | tuple) or not names or not all(name in TOOL_PRESETS for name in names):
        return None
    return tuple(dict.fromkeys(names))


PATH = SettingType("a path", _read_path)
PROJECT = SettingType(f"a project name of 1 to {limits.NAME_CHARS_MAX} characters", _read_project)
AGENT = _matching(
    AGENT_PATTERN,
    f"1 to {limits.AGENT_CHARS_MAX} of the characters A-Z a-z 0-9 . _ @ -",
)
PRESETS = SettingType(f"a list, separated by commas, of {', '.join(TOOL_PRESETS)}", _read_presets)
STYLE = _matching("|".join(TOOL_NAME_STYLES), f"one of {', '.join(TOOL_NAME_STYLES)}")
READERS = _whole(1, 4 * limits.READERS_MAX)
BATCH = _whole(1, limits.QUEUE_OPS_MAX)
BUSY = _whole(0, BUSY_TIMEOUT_MS_MAX)
LEAVES = _whole(1, limits.SEQ_MAX)
SECONDS = _whole(1, CHECKPOINT_SECONDS_MAX)
TOKENS = _whole(limits.RECALL_TOKENS_MIN, limits.RECALL_TOKENS_MAX)
PROMPT_TOKENS = _whole(0, limits.PROMPT_TOKENS_MAX)
STRUCTURED = _matching("auto|on|off", "one of auto, on, off")
LOCAL_MODEL = _matching("english|multilingual", "one of english, multilingual")
RESULT_TOKENS = _whole(TOOL_RESULT_TOKENS_MIN, limits.RECALL_TOKENS_MAX)
EMBEDDER = _matching("|".join(EMBEDDERS), f"one of {', '.join(EMBEDDERS)}")
ENDPOINT = SettingType("a URL that begins with http:// or https://", _read_endpoint)
MODEL = _matching(
    rf"[!-~](?:[ -~]{{0,{ENDPOINT_MODEL_CHARS_MAX - 2}}}[!-~])?",
    f"1 to {ENDPOINT_MODEL_CHARS_MAX} ASCII characters",
)
KEY = SettingType(f"1 to {ENDPOINT_KEY_CHARS_MAX} ASCII characters without spaces", _read_secret)
PASSPHRASE = SettingType(f"1 to {limits.PASSPHRASE_CHARS_MAX} printable characters", _read_passphrase)
STORAGE = SettingType("a folder, or s3://BUCKET/PREFIX", _read_storage)
BACKUPS_KEPT = _whole(0, 100_000)
REGION = _matching(r"[A-Za-z0-9_-]{1,63}", "a region such as eu-central-1")
FUSION = _matching("|".join(FUSIONS), f"one of {', '.join(FUSIONS)}")
WITNESSES = SettingType(
    f"a list of up to {WITNESSES_MAX}, separated by commas, of file:PATH, git:PATH or URL VKEY", _read_witnesses
)
WEBHOOK = SettingType("a URL that begins with http:// or https://, without a user name or password", _read_webhook)
EVERY = _whole(0, CHECKPOINT_SECONDS_MAX)
SIDECAR_FROM = _whole(0, SIDECAR_FROM_MAX)
ENDPOINT_WAIT = _whole(ENDPOINT_TIMEOUT_MS_MIN, ENDPOINT_TIMEOUT_MS_MAX)
HOST = _matching(_HOST, "a host name or an address")
PORT = _whole(0, 65_535)
HOSTS = _names_of(partial(re.fullmatch, _HOST), "host names")
ORIGINS = _names_of(partial(re.fullmatch, r"https?://[A-Za-z0-9.:\[\]-]{1,260}"), "origins such as https://example.org")
ETCD_ENDPOINTS = _names_of(
    partial(re.fullmatch, r"https?://[A-Za-z0-9.:\[\]_-]{1,260}"), "URLs such as https://etcd1:2379"
)
NODE = _matching(_NODE, "1 to 63 of the characters A-Z a-z 0-9 . _ -")
PEERS = _names_of(lambda peer: re.fullmatch(_PEER, peer), "HOST, NAME=HOST or NAME=HOST:PORT")
NETWORKS = _names_of(_is_network, "addresses and networks such as 10.0.0.0/8")
CONNECTIONS = _whole(1, CONNECTIONS_MAX)
DEADLINE = _whole(DEADLINE_MS_MIN, DEADLINE_MS_MAX)
SWITCH = _matching("on|off", "on or off")
AUTO_SWITCH = _matching("auto|on|off", "auto, on or off")
PERSONAL = _matching("|".join(PERSONAL_DATA), f"one of {', '.join(PERSONAL_DATA)}")
CACHE_SIZE = _whole(0, ANSWERS_MOST)
REDIS = SettingType("a URL that begins with redis://, rediss:// or unix://", _read_redis)
MEMORY = _whole(0, MEMORY_MB_MAX)
LOG_FORMAT = _matching("|".join(LOG_FORMATS), f"one of {', '.join(LOG_FORMATS)}")
LOG_LEVEL = _matching("|".join(LOG_LEVELS), f"one of {', '.join(LOG_LEVELS)}")
SURREAL_URLS = SettingType("embedded, or URLs such as wss://host:8000, separated by commas", _read_surreal_urls)
SURREAL_NAME = _matching("[A-Za-z0-9_-]{1,64}", "1 to 64 of the characters A-Z a-z 0-9 _ -")
SURREAL_LEVEL = _matching("root|namespace|database", "one of root, namespace, database")
SURREAL_RETRIES = _whole(0, 20)
CODE_MEMORY = _whole(50, 65_536)
CODE_FILE = _whole(1, 65_536)
CODE_VERSIONS = _whole(0, 1_000_000)
CODE_DEADLINE = _whole(1, 3_600_000)
