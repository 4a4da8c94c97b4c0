"""The environment of a daily run.

A hook's environment may come from any repository's client settings, and could redirect the model. A daily run therefore
gets only variables that the user had when they agreed. Locations are stored. Other values may be secret, so only their
checksums are stored, and the hook's value is passed on if it matches.
"""

import hashlib
import os
import re

from cortex.sessions.learned.daily import DailyConsent

_COPIED = re.compile(
    r"PATH|HOME|USERPROFILE|(LOCAL)?APPDATA|TMPDIR|TE?MP|XDG_\w+_HOME|CLAUDE_CONFIG_DIR|CODEX_HOME|GEMINI_CLI_HOME"
    r"|CORTEX_LEARN_MODEL|CORTEX_EMBEDDER_KIND"
)
# Without one of these, a request could silently go to another provider or account.
_ROUTING = r"CORTEX_LEARN_URL|(HTTPS?|ALL)_PROXY"
_CLIENT_ROUTING = {
    "claude-code": r"ANTHROPIC_\w*(URL|KEY|TOKEN)|CLAUDE_CODE_(USE_\w+|OAUTH_TOKEN)",
    "codex": r"OPENAI_BASE_URL|CODEX_API_KEY",
}


def copy_variables() -> dict[str, bytes]:
    return {name: os.fsencode(value) for name, value in os.environ.items() if _COPIED.fullmatch(name)}


def hash_variables(salt: str) -> dict[str, str]:
    """Hash this process's variables. Passwords are left out, because a checksum could be used to test guesses."""
    return {
        name: hashlib.sha256(os.fsencode(f"{salt}{name}={value}")).hexdigest()[:16]
        for name, value in os.environ.items()
        if value and name.isascii() and "PASS" not in name.upper()
    }


def build_environment(consent: DailyConsent) -> dict[str, str]:
    unchanged = hash_variables(consent.salt).items() & consent.checksums.items()
    copied = {name: os.fsdecode(value) for name, value in consent.variables.items()}
    return {name: os.environ[name] for name, _ in unchanged} | copied


def list_lost_variables(consent: DailyConsent) -> list[str]:
    """In a daily run, list the variables that selected a provider or an account, and that have changed or are gone."""
    patterns = [pattern for client, pattern in _CLIENT_ROUTING.items() if client in consent.recipients.values()]
    routing = re.compile("|".join([_ROUTING, *patterns]), re.IGNORECASE)
    return sorted(name for name in consent.checksums if name not in os.environ and routing.fullmatch(name))
