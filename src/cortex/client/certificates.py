"""Whose certificates the client of a node believes."""

import ssl
from pathlib import Path

from cortex.errors import Unavailable


def ssl_context(authority: Path | None) -> ssl.SSLContext:
    """What believes the certificates in the file `authority`, else the system's. Raises Unavailable for one without."""
    try:
        return ssl.create_default_context(cafile=authority)
    except (OSError, ssl.SSLError) as error:
        raise Unavailable(f"{authority} has no certificates ({error})", "give a file with some, as PEM") from None
