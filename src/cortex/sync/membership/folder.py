"""The private folder next to a member's database. It holds the roster, certificates, tokens and etcd's data."""

import os
import shutil
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

import msgspec

from cortex.base.system import file_lock, files, private_files
from cortex.errors import Unavailable
from cortex.settings import Settings
from cortex.sync.membership import certificates
from cortex.sync.membership.certificates import CertificateAuthority
from cortex.sync.membership.roster import Roster, RosterEntry

REPAIR_HINT = (
    "run `cortex cluster leave --force` to make this a single node, which can then join again: docs/guides/cluster.md"
)


class MemberFolder:
    """The files in `<db>.cluster`. A join writes the roster last, because a running node watches for that file."""

    def __init__(self, settings: Settings) -> None:
        self.roster = settings.roster_path.absolute()
        self.path = self.roster.parent
        self.authority = self.path / "ca.pem"
        self.authority_key = self.path / "ca.key"
        self.certificate = self.path / "member.pem"
        self.key = self.path / "member.key"
        self.revoked = self.path / "revoked.crl"
        self.tokens = self.path / "tokens.json"

    @contextmanager
    def try_lock(self, seconds: float = 0) -> Iterator[bool]:
        """Try to take the lock, and yield whether that worked. Running the member and changing membership need it."""
        handle = private_files.open_private(self.path / "lock", os.O_RDWR | os.O_CREAT, REPAIR_HINT)
        with ExitStack() as stack:
            stack.callback(os.close, handle)
            locked = False
            with suppress(Unavailable):
                stack.enter_context(file_lock.hold_lock(handle, self.path, seconds=seconds))
                locked = True
            yield locked

    def ensure_key(self) -> str:
        """Create the member's key if needed, and return its id. A retried join reuses the key and so the same id."""
        if not self.key.exists():
            private_files.make(self.key, certificates.make_key())
        return self.read_own_id()

    def read_own_id(self) -> str:
        with self._explain_errors():
            return certificates.identify_key(self.key.read_text())

    def read_roster(self) -> Roster:
        if not self.roster.exists():
            raise Unavailable(
                f"this database belongs to a cluster member (or is a copy of one), but {self.path} is missing",
                REPAIR_HINT,
            )
        with self._explain_errors():
            return msgspec.json.decode(self.roster.read_bytes(), type=Roster)

    def write_roster(self, roster: Roster) -> None:
        with self._explain_errors():
            removed = [entry.id for entry in roster.entries if entry.removed]
            files.replace_atomically(self.revoked, certificates.make_revocation_list(self.read_authority(), removed))
            files.replace_atomically(self.roster, msgspec.json.format(msgspec.json.encode(roster)))

    def read_authority(self) -> CertificateAuthority:
        with self._explain_errors():
            return CertificateAuthority(self.authority.read_text(), self.authority_key.read_text())

    def write_certificates(self, authority: CertificateAuthority, own: RosterEntry) -> None:
        certificate = certificates.issue_certificate(authority, self.key.read_text(), own.node, own.host)
        private_files.replace(self.authority, authority.certificate)
        private_files.replace(self.authority_key, authority.key)
        private_files.replace(self.certificate, certificate + authority.certificate)

    def make_ssl_context(self, *, server: bool) -> ssl.SSLContext:
        """Create a TLS context that presents this member's certificate and trusts only the cluster's CA."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        # A joining node has no certificate yet. Without one, it can call only the routes for joining.
        context.verify_mode = ssl.CERT_OPTIONAL if server else ssl.CERT_REQUIRED
        with self._explain_errors():
            context.load_verify_locations(self.authority)
            context.load_cert_chain(self.certificate, self.key)
        return context

    def delete(self) -> None:
        """Delete the folder. The roster goes last, so that an interrupted `leave` can be detected and repeated."""
        with self._explain_errors():
            for path in sorted(self.path.iterdir(), key=lambda path: path == self.roster):
                if path.is_dir() and not path.is_symlink():
                    shutil.rmtree(path)
                elif path.name != "lock":
                    path.unlink()
        shutil.rmtree(self.path, ignore_errors=True)  # Windows cannot delete the lock file while it is open.

    @contextmanager
    def _explain_errors(self) -> Iterator[None]:
        try:
            yield
        except (OSError, ValueError, msgspec.DecodeError) as error:
            raise Unavailable(f"cannot use the member's folder {self.path}: {error}", REPAIR_HINT) from None
