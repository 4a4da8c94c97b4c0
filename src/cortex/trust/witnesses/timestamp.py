"""RFC 3161 timestamps prove that a checkpoint existed at a given time. They are fetched over HTTP and checked offline.

The authority signs the SHA-256 of the note together with its own time. Its response is stored unchanged as the
checkpoint's `external_proof`, so `openssl ts -verify -data NOTE -in RESPONSE -CAfile ROOTS` can check it too.

This module needs the `timestamps` extra (rfc3161-client), which is imported on first use. That library verifies the
signature and the certificate chain up to the trusted roots, as of the asserted time. It does not check revocation. It
requires strict DER, so it rejects a response whose certificates are not sorted.
"""

import hashlib
import importlib
import re
from dataclasses import dataclass
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from cortex.base import limits, times, urls
from cortex.base.system import http_post
from cortex.base.system.http_post import HttpFailure
from cortex.errors import Corrupt, Invalid, Unavailable, advise_extra

if TYPE_CHECKING:
    from cryptography.x509 import Certificate
    from rfc3161_client import TimeStampRequest, TimeStampResponse

TIMESTAMP_BYTES_MAX = 64 << 10
TIMESTAMP_SECONDS = 10
TIMESTAMP_RETRY_MS = 5_000
TIMESTAMP_NAME_CHARS = 200

INSTALL_HINT = advise_extra("timestamps")

_SHA256 = "2.16.840.1.101.3.4.2.1"
_GRANTED = 0
_GRANTED_WITH_CHANGES = 1
_QUERY = "application/timestamp-query"
_REASON = re.compile(r'(?:reason|data): "([^"]+)"')


@dataclass(frozen=True, slots=True)
class TimestampReply:
    """The time that was signed, and the subject of the certificate that signed it."""

    at: str
    by: str


def build_request(note: bytes) -> bytes:
    return _build_query(note).as_bytes()


def request_timestamp(url: str, note: bytes) -> bytes:
    """Fetch a timestamp from `url`. Check that it was granted for this note, but do not verify its signature."""
    authority = _describe_authority(url)
    query = _build_query(note)
    token = _post_query(url, authority, query.as_bytes())
    try:
        response = _decode_response(token)
        _check_imprint(response, note)
    except Corrupt as error:
        raise Unavailable(
            f"{authority} returned an unusable response: {error.message}", "check that it is an RFC 3161 authority"
        ) from None
    if response.tst_info.nonce != query.nonce:
        raise Unavailable(f"{authority} returned a timestamp with the wrong nonce", "do not use this authority")
    return token


def check(token: bytes, note: bytes, roots_pem: bytes) -> TimestampReply:
    library: Any = _import_extra("rfc3161_client")
    roots = _load_roots(roots_pem)
    response = _decode_response(token)
    _check_imprint(response, note)
    certificate = _find_signer(response)
    try:
        library.VerifierBuilder(roots=roots).build().verify(response, hashlib.sha256(note).digest())
        at = times.to_stored(response.tst_info.gen_time)
    except (library.VerificationError, *_list_certificate_errors(), Invalid) as error:
        raise Corrupt(f"the timestamp does not verify: {_extract_reason(error)}", _UNVERIFIED_HINT) from None
    return TimestampReply(at, _sanitize(certificate.subject.rfc4514_string()))


_UNVERIFIED_HINT = "do not rely on its time, or pass the root certificates of the authority that issued it"


def _import_extra(name: str) -> Any:
    try:
        return importlib.import_module(name)
    except ImportError:
        raise Unavailable("timestamps need the package rfc3161-client", INSTALL_HINT) from None


def _build_query(note: bytes) -> TimeStampRequest:
    if not note:
        raise Invalid("the note is empty", "pass the text of a checkpoint")
    library = _import_extra("rfc3161_client")
    builder = library.TimestampRequestBuilder(note, library.HashAlgorithm.SHA256, nonce=True, cert_req=True)
    built: TimeStampRequest = builder.build()
    return built


def _decode_response(token: bytes) -> TimeStampResponse:
    """Decode a granted response. Raises Corrupt if it is a rejection, malformed or too large."""
    if len(token) > TIMESTAMP_BYTES_MAX:
        raise Corrupt(
            f"the timestamp is too large: {len(token)} bytes",
            f"the limit is {TIMESTAMP_BYTES_MAX} (TIMESTAMP_BYTES_MAX)",
        )
    try:
        response: TimeStampResponse = _import_extra("rfc3161_client").decode_timestamp_response(token)
        status = response.status
        status_text = response.status_string
        _ = response.as_bytes()
    except ValueError as error:
        raise Corrupt(
            f"malformed timestamp ({_sanitize(error)})", "use it exactly as the authority returned it"
        ) from None
    if status == _GRANTED_WITH_CHANGES:
        return _decode_response(_mark_granted(token))
    if status != _GRANTED:
        raise Corrupt(f"the timestamp was not granted (status {status} {_sanitize(status_text or '')})", "try again")
    return response


def _mark_granted(token: bytes) -> bytes:
    """Set the unsigned status of a well-formed response to 0, the only status that the library verifies.

    RFC 3161, 2.4.2: status 1 carries a token too. Its hash, nonce and signature are checked as usual.
    """
    at = 0
    for _ in ("TimeStampResp", "PKIStatusInfo", "PKIStatus"):  # skip each one's DER tag and length
        length = token[at + 1]
        at += 2 + (length & 0x7F if length & 0x80 else 0)
    return token[:at] + bytes([_GRANTED]) + token[at + 1 :]


def _check_imprint(response: TimeStampResponse, note: bytes) -> None:
    try:
        imprint = response.tst_info.message_imprint
        kind = imprint.hash_algorithm.dotted_string
        hashed = imprint.message
    except ValueError as error:
        raise Corrupt(
            f"malformed timestamp ({_sanitize(error)})", "use it exactly as the authority returned it"
        ) from None
    if kind != _SHA256:
        raise Corrupt(
            f"the timestamp uses the hash algorithm {kind}, not SHA-256", "use an authority that supports SHA-256"
        )
    if hashed != hashlib.sha256(note).digest():
        raise Corrupt("the timestamp belongs to another note", "pass the note that it was requested for")


def _find_signer(response: TimeStampResponse) -> Certificate:
    """Return the only certificate in the response that matches its signature.

    If two had the same issuer and serial number, the signature could be checked with one and the name read from the
    other.
    """
    load = _import_extra("cryptography.x509").load_der_x509_certificate
    try:
        infos = [(info.issuer, info.serial_number) for info in response.signed_data.signer_infos]
        certificates: list[Certificate] = [load(raw) for raw in response.signed_data.certificates]
        matching = [
            certificate for certificate in certificates if (certificate.issuer, certificate.serial_number) in infos
        ]
    except _list_certificate_errors() as error:
        raise Corrupt(f"the timestamp has a damaged certificate ({_sanitize(error)})", _UNVERIFIED_HINT) from None
    if len(infos) != 1 or len(matching) != 1:
        raise Corrupt(
            f"the timestamp must have one signature and one matching certificate, not {len(infos)} and {len(matching)}",
            _UNVERIFIED_HINT,
        )
    return matching[0]


def _load_roots(pem: bytes) -> list[Certificate]:
    max_bytes = limits.TIMESTAMP_ROOTS_BYTES_MAX
    if len(pem) > max_bytes:
        raise Invalid(
            f"the root certificates are too large: {len(pem)} bytes",
            f"the limit is {max_bytes} (TIMESTAMP_ROOTS_BYTES_MAX)",
        )
    try:
        roots: list[Certificate] = _import_extra("cryptography.x509").load_pem_x509_certificates(pem)
    except _list_certificate_errors() as error:
        raise Invalid(f"cannot read the root certificates ({_sanitize(error)})", "pass them in PEM format") from None
    return roots


def _list_certificate_errors() -> tuple[type[Exception], ...]:
    x509 = _import_extra("cryptography.x509")
    # The last two errors are raised if a certificate name has an unsupported string type.
    return (
        ValueError,
        x509.InvalidVersion,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
        LookupError,
        TypeError,
    )


def _extract_reason(error: Exception) -> str:
    return _sanitize(", ".join(_REASON.findall(str(error))) or error)


def _sanitize(untrusted: object) -> str:
    text = "".join(each if each.isprintable() else "?" for each in str(untrusted)[:TIMESTAMP_NAME_CHARS])
    return text.strip() or type(untrusted).__name__


def _describe_authority(url: str) -> str:
    """Name the authority for messages. The error for an invalid URL omits the URL, which may contain a password."""
    host = urls.parse_host(url)
    if host is None:
        raise Invalid("invalid URL for the timestamp authority", "use an http:// or https:// URL without a password")
    return f"the timestamp authority at {host}"


def _post_query(url: str, authority: str, query: bytes) -> bytes:
    max_bytes = TIMESTAMP_BYTES_MAX
    seconds = TIMESTAMP_SECONDS
    response = http_post.post(url, query, kind=_QUERY, max_bytes=max_bytes, seconds=seconds)
    match response:
        case HttpFailure(kind="large"):
            raise Unavailable(
                f"{authority} returned more than {max_bytes} bytes", "check that it is an RFC 3161 authority"
            )
        case HttpFailure(kind="slow"):
            raise Unavailable(
                f"{authority} did not answer within {seconds} s",
                "try again, or use another authority",
                TIMESTAMP_RETRY_MS,
            )
        case HttpFailure():
            message = f"cannot reach {authority}: {response.why}"
            raise Unavailable(message, "check the URL, and that the service is running", TIMESTAMP_RETRY_MS)
    if response.status != HTTPStatus.OK:
        is_transient = (
            response.status == HTTPStatus.TOO_MANY_REQUESTS or response.status >= HTTPStatus.INTERNAL_SERVER_ERROR
        )
        hint = "check the URL; redirects are not followed"
        raise Unavailable(
            f"{authority} returned status {response.status}", hint, TIMESTAMP_RETRY_MS if is_transient else None
        )
    return response.body
