"""The server's TLS certificate and key, validated before it starts listening."""

import os
import ssl
import stat
from pathlib import Path

from cortex.base.system.files import stat_or_none
from cortex.errors import Invalid
from cortex.settings import Settings


def load_ssl_context(settings: Settings) -> ssl.SSLContext | None:
    """Build a TLS context from the configured certificate and key, or return None if neither is set.

    Raises Invalid if a file is missing or malformed, the key is accessible to all users, or the two do not match.
    """
    certificate = settings.serve_tls_cert
    key = settings.serve_tls_key
    if certificate is None and key is None:
        return None
    if certificate is None or key is None:
        lacking = "serve.tls_cert" if certificate is None else "serve.tls_key"
        raise Invalid(f"{lacking} is not set", "TLS needs a certificate and its key: set both or neither")
    _check_private(key)
    if stat_or_none(certificate) is None:
        raise Invalid(f"the certificate {certificate} does not exist", "specify the certificate's PEM file")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        # The empty password stops OpenSSL from prompting on the terminal.
        context.load_cert_chain(certificate, key, password="")
    except (ssl.SSLError, OSError, ValueError) as error:
        raise _make_load_error(error, certificate, key) from None
    return context


def _check_private(key: Path) -> None:
    status = stat_or_none(key)
    if status is None:
        raise Invalid(f"the TLS key {key} does not exist", "specify the PEM file with the certificate's private key")
    if os.name != "nt" and status.st_mode & (stat.S_IROTH | stat.S_IWOTH):
        raise Invalid(f"the TLS key {key} is accessible to all users on this machine", f"run `chmod o= {key}`")


def _make_load_error(error: Exception, certificate: Path, key: Path) -> Invalid:
    reason = getattr(error, "reason", None) or str(error)
    if reason == "KEY_VALUES_MISMATCH":
        return Invalid(f"the key {key} does not belong to the certificate {certificate}", "specify the matching key")
    return Invalid(
        f"{certificate} and {key} cannot be used ({reason})", "use PEM files, and a key without a passphrase"
    )
