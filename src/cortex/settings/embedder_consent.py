"""The user's consent that hooks send text to an embedder on another machine."""

from msgspec import structs

from cortex.settings.settings import CONFIG_FILE, parse_config
from cortex.settings.table import Settings

CONSENT_KEY = "embedder.hooks_consent"


def lacks_hook_consent(settings: Settings) -> bool:
    """Check whether the embedder is on another machine, and the user's config file does not let hooks call it.

    A hook's environment does not count, because a repository's client settings can set its variables.
    """
    if settings.embedder_kind != "http" or settings.embedder_url is None:
        return False
    from cortex.base import urls  # too slow to import for hooks that send nothing

    if urls.is_loopback_url(settings.embedder_url):
        return False
    path = settings.home / CONFIG_FILE
    try:
        return parse_config(path.read_text(encoding="utf-8-sig"), path).get(CONSENT_KEY) != settings.embedder_url
    except OSError, UnicodeDecodeError:
        return True


def restrict_embedder(settings: Settings) -> Settings:
    """Return the settings for a hook's background work. Without consent, the next search embeds its facts."""
    return structs.replace(settings, embedder_kind="none") if lacks_hook_consent(settings) else settings
