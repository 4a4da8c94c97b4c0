"""The certificate that a node shows, checked before it listens."""

import os
import ssl
import stat
from pathlib import Path

from cortex.base.system.files import stat_or_none
from cortex.errors import Invalid
from cortex.settings import Settings


def ssl_context(settings: Settings) -> ssl.SSLContext | None:
    """What the node's certificate and key make; None where none are set.

    Raises Invalid for a file that is not there or holds something else, for a key that others may read, and for a key
    and a certificate that do not belong together.
    """
    certificate, key = settings.serve_tls_cert, settings.serve_tls_key
    if certificate is None and key is None:
        return None
    if certificate is None or key is None:
        lacking = "serve.tls_cert" if certificate is None else "serve.tls_key"
        raise Invalid(f"{lacking} is not set", "TLS needs a certificate and its key: set both, or none")
    _check_private(key)
    if stat_or_none(certificate) is None:
        raise Invalid(f"there is no certificate {certificate}", "give the file that holds it, as PEM")
    made = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    made.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        # Without a password OpenSSL would ask for it on the terminal.
        made.load_cert_chain(certificate, key, password="")
    except (ssl.SSLError, OSError, ValueError) as error:
        raise _explained(error, certificate, key) from None
    return made


def _check_private(key: Path) -> None:
    status = stat_or_none(key)
    if status is None:
        raise Invalid(f"there is no key {key}", "give the file that holds the certificate's private key, as PEM")
    if os.name != "nt" and status.st_mode & (stat.S_IROTH | stat.S_IWOTH):
        raise Invalid(f"everybody on this machine may read the key {key}", f"run `chmod o= {key}`")


def _explained(error: Exception, certificate: Path, key: Path) -> Invalid:
    reason = getattr(error, "reason", None) or str(error)
    if reason == "KEY_VALUES_MISMATCH":
        return Invalid(f"the key {key} does not belong to the certificate {certificate}", "give the right one")
    return Invalid(f"{certificate} and {key} cannot be used ({reason})", "give PEM files, the key without a passphrase")
