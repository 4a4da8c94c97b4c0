"""Detection of a client's provider, and of sessions that used another one.

A repository's settings are read only to leave sessions out. They never choose the recipient.
"""

import json
import re
import sys
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from cortex.base.system import files
from cortex.base.system.client_folders import locate_client_folders
from cortex.base.system.invocation import ENVIRON
from cortex.documents.formats.json_fields import get_object, get_text
from cortex.errors import Unavailable
from cortex.sessions.learned.daily import ModelRoute
from cortex.sessions.learning.model import SessionDigest
from cortex.sessions.learning.transcripts.finding import read_codex_provider
from cortex.settings.project_detection import find_checkout, find_repository_root, find_user_home

CLIENT_CONFIG_BYTES_MAX = 64 << 20

# The routes of clients that the user has only signed in to.
DEFAULT_ROUTES = {
    "claude-code": ModelRoute("api.anthropic.com", "sign-in"),
    "codex": ModelRoute("chatgpt.com", "sign-in"),
}

# The endings of the CLAUDE_CODE_USE_ variables that select a provider, each with the variable for its URL.
_CLAUDE_CLOUDS = {
    "BEDROCK": "ANTHROPIC_BEDROCK_BASE_URL",
    "FOUNDRY": "ANTHROPIC_FOUNDRY_BASE_URL",
    "ANTHROPIC_AWS": "ANTHROPIC_AWS_BASE_URL",
    "ANTHROPIC_GOOGLE_CLOUD": "ANTHROPIC_GOOGLE_CLOUD_BASE_URL",
    "MANTLE": "ANTHROPIC_BEDROCK_MANTLE_BASE_URL",
    "VERTEX": "ANTHROPIC_VERTEX_BASE_URL",
    "GATEWAY": "ANTHROPIC_BASE_URL",
}
_CLAUDE_CREDENTIALS = ("ANTHROPIC_AUTH_TOKEN", "ANTHROPIC_API_KEY", "ANTHROPIC_PROFILE", "CLAUDE_CODE_OAUTH_TOKEN")
_CLOUD_ACCOUNT = re.compile(
    r"AWS_(PROFILE|REGION|ACCESS_KEY_ID|BEARER_TOKEN_BEDROCK)|CLOUD_ML_REGION|GOOGLE_APPLICATION_CREDENTIALS"
    r"|ANTHROPIC_\w+_(PROJECT|PROJECT_ID|WORKSPACE_ID|RESOURCE|KEY|TOKEN)"
)
_CLAUDE_MANAGED = {"darwin": "/Library/Application Support/ClaudeCode", "win32": "C:/Program Files/ClaudeCode"}
# Claude Code remembers the user's answer about an API key by this many of its last characters.
_KEY_SUFFIX_CHARS = 20


class ClaudeProvider:
    """Claude Code's provider under the user's settings, or as it is for a session in `folder`."""

    def __init__(self, folder: Path | None = None) -> None:
        state = _read_config(_locate("claude-state") / ".claude.json")
        config: dict[str, Any] = {"env": dict(ENVIRON) | dict(get_object(state, "env"))}
        config = _merge(config, _read_layers(_list_claude_settings(folder)))
        variables = {name: str(value) for name, value in get_object(config, "env").items() if value}
        self.has_declined_key = _is_declined(variables.get("ANTHROPIC_API_KEY", ""), state)
        if self.has_declined_key:
            del variables["ANTHROPIC_API_KEY"]
        self.default_model = variables.get("ANTHROPIC_MODEL") or get_text(config, "model")
        enabled = {name for name, value in variables.items() if value.lower() in {"1", "true", "yes", "on"}}
        cloud = next((name for name in _CLAUDE_CLOUDS if f"CLAUDE_CODE_USE_{name}" in enabled), None)
        if cloud:
            url = variables.get(_CLAUDE_CLOUDS[cloud], "")
            credentials = {name: value for name, value in variables.items() if _CLOUD_ACCOUNT.fullmatch(name)}
            self.route = ModelRoute(_name_host(url) or cloud.lower(), "cloud account")
        else:
            url = variables.get("ANTHROPIC_BASE_URL", "https://api.anthropic.com")
            credentials = {name: variables[name] for name in _CLAUDE_CREDENTIALS if name in variables}
            if helper := get_text(config, "apiKeyHelper"):
                credentials["apiKeyHelper"] = helper
            has_key = credentials.keys() - {"CLAUDE_CODE_OAUTH_TOKEN"} or state.get("primaryApiKey")
            self.route = ModelRoute(_name_host(url), "API key" if has_key else "sign-in")
        self.identity = (cloud, url.rstrip("/"), credentials)
        self._by_folder: dict[Path, ClaudeProvider] = {}

    def explain_mismatch(self, session: SessionDigest) -> str | None:
        for folder in sorted(session.folders):
            if folder not in self._by_folder:
                self._by_folder[folder] = ClaudeProvider(folder)
            other = self._by_folder[folder]
            if other.identity != self.identity:
                return f"the client's settings for {folder} name another provider or account ({other.route.host})"
        # A gateway passes on the replies of any provider, so only a direct connection can be compared.
        if self.route.host in {"api.anthropic.com", "bedrock", "vertex"}:
            return _explain_recorded(session, self.route.host)
        return None


class CodexProvider:
    """Codex's provider under the user's settings. A repository's settings cannot change it."""

    def __init__(self, thread: str | None = None) -> None:
        """With `thread`, sessions are compared with the provider of that conversation."""
        home = _locate("codex")
        managed = home if sys.platform == "win32" else Path("/etc/codex")
        config = _read_layers([managed / "config.toml", home / "config.toml", managed / "managed_config.toml"])
        config = _merge(config, get_object(get_object(config, "profiles"), get_text(config, "profile")))
        self.default_model = get_text(config, "model")
        self._name = (thread and read_codex_provider(home, thread)) or get_text(config, "model_provider") or "openai"
        provider = get_object(get_object(config, "model_providers"), self._name)
        if self._name == "openai":
            provider = {"base_url": config.get("openai_base_url"), "requires_openai_auth": True}
        host = _name_host(get_text(provider, "base_url"))
        if provider.keys() & {"env_key", "experimental_bearer_token", "auth"}:
            self.route = ModelRoute(host or "api.openai.com", "API key")
        elif not provider.get("requires_openai_auth"):
            self.route = ModelRoute(host or self._name, "provider settings")
        elif ENVIRON.get("CODEX_API_KEY") or _has_stored_key(home):
            self.route = ModelRoute(host or "api.openai.com", "API key")
        else:
            self.route = ModelRoute(host or "chatgpt.com", "sign-in")

    def explain_mismatch(self, session: SessionDigest) -> str | None:
        return _explain_recorded(session, self._name)


ClientProvider = ClaudeProvider | CodexProvider


def _explain_recorded(session: SessionDigest, provider: str) -> str | None:
    others = session.providers - {provider}
    return f"the transcript shows another provider ({min(others)})" if others else None


def _list_claude_settings(folder: Path | None) -> list[Path]:
    """List the settings files in rising precedence. A worktree's main checkout counts too."""
    paths = [_locate("claude") / "settings.json"]
    if folder is not None:
        checkout = find_checkout(folder, home=_get_home())
        places = (checkout.root if checkout else None, find_repository_root(folder, home=_get_home()), folder)
        for name in ("settings.json", "settings.local.json"):
            paths += [place / ".claude" / name for place in dict.fromkeys(places) if place]
    managed = Path(_CLAUDE_MANAGED.get(sys.platform, "/etc/claude-code"))
    return [*paths, managed / "managed-settings.json", *sorted(managed.glob("managed-settings.d/*.json"))]


def _is_declined(key: str, state: Mapping[str, Any]) -> bool:
    answers = get_object(state, "customApiKeyResponses")
    suffix = key.strip()[-_KEY_SUFFIX_CHARS:]
    return bool(key) and suffix in (answers.get("rejected") or ()) and suffix not in (answers.get("approved") or ())


def _has_stored_key(home: Path) -> bool:
    auth = _read_config(home / "auth.json")
    return bool(auth.get("OPENAI_API_KEY")) and auth.get("auth_mode") in (None, "apikey")


def _name_host(url: str) -> str:
    """Return only the host and port, since any other part of a URL may contain a key."""
    try:
        return url and (urlsplit(url).netloc.rpartition("@")[2].lower() or "an invalid URL")
    except ValueError:
        return "an invalid URL"


def _get_home() -> Path:
    return find_user_home() or Path("/")


def _locate(name: str) -> Path:
    folder = locate_client_folders(_get_home())[name]
    assert folder is not None
    return folder


def _read_layers(paths: Sequence[Path]) -> dict[str, Any]:
    config: dict[str, Any] = {}
    for path in paths:
        config = _merge(config, _read_config(path))
    return config


def _merge(lower: Mapping[str, Any], upper: Mapping[str, Any]) -> dict[str, Any]:
    merged = {**lower, **upper}
    for key, value in upper.items():
        if isinstance(value, dict) and isinstance(lower.get(key), dict):
            merged[key] = _merge(lower[key], value)
    return merged


def _read_config(path: Path) -> dict[str, Any]:
    try:
        text = files.read_start(path, CLIENT_CONFIG_BYTES_MAX).decode("utf-8-sig")
        return dict(tomllib.loads(text) if path.suffix == ".toml" else json.loads(text.strip() or "{}"))
    except FileNotFoundError, NotADirectoryError:
        return {}
    except OSError, ValueError, TypeError, RecursionError:
        raise Unavailable(f"cannot determine the provider: {path} is unreadable or invalid", "fix that file") from None
