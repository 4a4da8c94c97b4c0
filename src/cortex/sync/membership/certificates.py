"""The cluster's certificate authority and its members' certificates. Keys and certificates are passed as PEM text."""

import hashlib
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from msgspec import Struct

from cortex.base.system import files
from cortex.errors import Invalid, Unavailable, advise_extra

try:
    from cryptography import x509
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
    from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
except ImportError:
    raise Unavailable("a cluster needs the package cryptography", advise_extra("cluster")) from None

# Every member holds the CA's key, so short-lived member certificates would add no protection.
LIFETIME = timedelta(days=20 * 365)
# A member whose clock is far behind must still be able to connect.
BACKDATING = timedelta(days=2 * 365)
PEM_BYTES_MAX = 64 << 10

_PEM = serialization.Encoding.PEM
_SigningKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey


class CertificateAuthority(Struct, frozen=True):
    """A CA certificate and its private key."""

    certificate: str
    key: str


def make_key() -> str:
    key = ec.generate_private_key(ec.SECP256R1())
    return key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()


def identify_key(key: str) -> str:
    return _hash_public_key(_load_key(key).public_key())


def identify_certificate(der: bytes) -> str:
    return _hash_public_key(x509.load_der_x509_certificate(der).public_key())


def read_expiry(certificate: str) -> datetime:
    return _load_certificate(certificate).not_valid_after_utc


def read_authority(certificate_path: Path, key_path: Path) -> CertificateAuthority:
    """Read an operator's own CA. Raises Invalid unless it can sign the cluster's CA."""
    try:
        authority = CertificateAuthority(
            *(files.read_start(path, PEM_BYTES_MAX).decode() for path in (certificate_path, key_path))
        )
        certificate = _load_certificate(authority.certificate)
        key = _load_key(authority.key)
        constraints = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value
    except (OSError, ValueError, TypeError, UnsupportedAlgorithm, x509.ExtensionNotFound) as error:
        raise Invalid(
            f"cannot load a certificate authority from {certificate_path} and {key_path}: {str(error)[:120]}",
            "use PEM files and a key without a passphrase",
        ) from None
    if _hash_public_key(key.public_key()) != _hash_public_key(certificate.public_key()):
        raise Invalid(f"the key {key_path} does not match {certificate_path}", "pass the certificate's own key")
    if not constraints.ca or constraints.path_length == 0:
        raise Invalid(
            f"{certificate_path} is not allowed to sign an intermediate CA",
            "use a certificate with CA:TRUE and no pathlen:0",
        )
    if certificate.not_valid_after_utc <= datetime.now(UTC):
        raise Invalid(
            f"{certificate_path} expired on {certificate.not_valid_after_utc:%Y-%m-%d}", "use a valid certificate"
        )
    return authority


def make_authority(cluster: str, parent: CertificateAuthority | None) -> CertificateAuthority:
    key = make_key()
    builder = _begin_certificate(f"Cortex cluster {cluster}", key, is_authority=True)
    if parent is not None:
        return CertificateAuthority(_sign(builder, parent), key)
    builder = builder.issuer_name(_make_x509_name(f"Cortex cluster {cluster}")).not_valid_after(
        datetime.now(UTC) + LIFETIME
    )
    return CertificateAuthority(builder.sign(_load_key(key), hashes.SHA256()).public_bytes(_PEM).decode(), key)


def issue_certificate(authority: CertificateAuthority, key: str, node: str, host: str) -> str:
    """Issue the certificate that a member presents both as a server and as a client."""
    try:
        name: x509.GeneralName = x509.IPAddress(ip_address(host))
    except ValueError:
        name = x509.DNSName(host)
    usages = x509.ExtendedKeyUsage([x509.OID_SERVER_AUTH, x509.OID_CLIENT_AUTH])
    builder = _begin_certificate(node, key, is_authority=False).add_extension(usages, critical=False)
    return _sign(builder.add_extension(x509.SubjectAlternativeName([name]), critical=False), authority)


def make_revocation_list(authority: CertificateAuthority, member_ids: Iterable[str]) -> bytes:
    """Return a DER revocation list that makes etcd reject these members' certificates."""
    issuer = _load_certificate(authority.certificate)
    since = issuer.not_valid_before_utc
    builder = x509.CertificateRevocationListBuilder().issuer_name(issuer.subject)
    builder = builder.last_update(since).next_update(issuer.not_valid_after_utc)
    for member_id in member_ids:
        revoked = x509.RevokedCertificateBuilder().serial_number(_to_serial_number(member_id)).revocation_date(since)
        builder = builder.add_revoked_certificate(revoked.build())
    return builder.sign(_load_key(authority.key), hashes.SHA256()).public_bytes(serialization.Encoding.DER)


def _begin_certificate(subject: str, key: str, *, is_authority: bool) -> x509.CertificateBuilder:
    public = _load_key(key).public_key()
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(_make_x509_name(subject))
        .public_key(public)
        .serial_number(_to_serial_number(_hash_public_key(public)))
        .not_valid_before(datetime.now(UTC) - BACKDATING)
        .add_extension(x509.BasicConstraints(is_authority, 0 if is_authority else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
    )


def _sign(builder: x509.CertificateBuilder, authority: CertificateAuthority) -> str:
    issuer = _load_certificate(authority.certificate)
    key = _load_key(authority.key)
    builder = builder.issuer_name(issuer.subject).not_valid_after(issuer.not_valid_after_utc)
    for extension in issuer.extensions:
        if isinstance(extension.value, x509.SubjectKeyIdentifier):
            key_id = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(extension.value)
            builder = builder.add_extension(key_id, critical=False)
    algorithm = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return builder.sign(key, algorithm).public_bytes(_PEM).decode()


def _load_key(pem: str) -> _SigningKey:
    key = serialization.load_pem_private_key(pem.encode(), None)
    if not isinstance(key, _SigningKey):
        raise TypeError("the key is not RSA, ECDSA or Ed25519")
    return key


def _load_certificate(pem: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(pem.encode())


def _make_x509_name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)])


def _hash_public_key(key: PublicKeyTypes) -> str:
    der = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(der).hexdigest()


def _to_serial_number(member_id: str) -> int:
    return int(member_id[:32], 16)
