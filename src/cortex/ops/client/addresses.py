"""Checks of the address, API key and certificate with which this database reaches another server."""

import re
import ssl

from cortex.base import urls
from cortex.base.limits import CA_BYTES_MAX
from cortex.base.system import files
from cortex.errors import Invalid
from cortex.ops import fields

_KEY = re.compile(r"[!-~]{1,256}")
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")


def check_url(url: str, role: str, *, has_ca: bool) -> None:
    """Raise Invalid for an invalid URL, or for a CA without https. `role` names the server, such as "hub"."""
    if urls.parse_host(url) is None or "?" in url or "#" in url:
        raise Invalid(f"invalid {role} URL", f"use a URL such as https://{role}.example.org:8484")
    if has_ca and not url.lower().startswith("https:"):
        raise Invalid("a CA cannot be used with a URL without TLS", "use a URL that starts with https://")


def check_api_key(key: str, hint: str) -> str:
    if not _KEY.fullmatch(key.strip()):
        raise Invalid("the API key is malformed", hint)
    return key.strip()


def read_ca(name: str) -> str:
    """Read only the certificates from a PEM file, which may contain a private key too."""
    try:
        pem = b"\n".join(_CERTIFICATE.findall(files.read_start(fields.parse_path(name), CA_BYTES_MAX))).decode()
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=pem)
    except (OSError, ValueError) as error:
        raise Invalid(f"cannot read a certificate from the CA file ({error})", "pass a PEM file") from None
    return pem
