"""The checks of the sign-in settings when a server starts."""

from cortex.errors import Invalid
from cortex.settings import Settings


def check_sign_in_settings(settings: Settings) -> None:
    """Raise Invalid if the settings ask for a sign-in that the server cannot offer."""
    provider = {
        "oidc.issuer": settings.oidc_issuer,
        "oidc.client_id": settings.oidc_client_id,
        "oidc.rules": settings.oidc_rules,
    }
    required = {"serve.public_url": settings.serve_public_url, **provider}
    missing = [name for name, value in required.items() if not value]
    if any(provider.values()) and missing:
        raise Invalid(
            f"sign-in through a provider also needs {' and '.join(missing)}", "set it with `cortex config set`"
        )
    if settings.serve_public_url and (settings.cluster_peers or settings.roster_path.exists()):
        raise Invalid(
            "cannot offer OAuth on a cluster member: the members do not share sign-ins and removals",
            "remove serve.public_url and the oidc settings, and use API keys",
        )
