"""The TLS certificates that the REST client trusts."""

import ssl
from pathlib import Path

from cortex.errors import Unavailable


def load_ssl_context(authority: Path | None) -> ssl.SSLContext:
    """Return a context that trusts the certificates in the file `authority`, or the system's if it is None."""
    try:
        return ssl.create_default_context(cafile=authority)
    except (OSError, ssl.SSLError) as error:
        raise Unavailable(
            f"cannot load certificates from {authority} ({error})", "use a PEM file that contains at least one"
        ) from None
