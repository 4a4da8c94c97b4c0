"""The private folder beside a member's database: its roster, certificates, tokens and etcd's data."""

import os
import shutil
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

import msgspec

from cortex.base.system import file_lock, files, private_files
from cortex.cluster.membership import certificates
from cortex.cluster.membership.certificates import CertificateAuthority
from cortex.cluster.membership.roster import Roster, RosterEntry
from cortex.errors import Unavailable
from cortex.settings import Settings

REPAIR_HINT = "`cortex cluster leave --force` makes this file a single node, which can join again: docs/runbook.md"


class MemberFolder:
    """The files in `<db>.cluster`. The roster is written last on joining: a running node watches for it."""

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
        """Hold the lock of the one process that runs the member or changes its membership, if it is free."""
        handle = private_files.open_private(self.path / "lock", os.O_RDWR | os.O_CREAT, REPAIR_HINT)
        with ExitStack() as stack:
            stack.callback(os.close, handle)
            locked = False
            with suppress(Unavailable):
                stack.enter_context(file_lock.locked(handle, self.path, seconds=seconds))
                locked = True
            yield locked

    def ensure_key(self) -> str:
        """The id of this member. An interrupted join leaves the key, so that the next attempt is the same member."""
        if not self.key.exists():
            private_files.make(self.key, certificates.make_key())
        return self.read_own_id()

    def read_own_id(self) -> str:
        """The id of this member."""
        with self._explain_errors():
            return certificates.identify_key(self.key.read_text())

    def read_roster(self) -> Roster:
        """The roster as it was last saved."""
        if not self.roster.exists():
            raise Unavailable(f"this is a member's file, or a copy of one, without its folder {self.path}", REPAIR_HINT)
        with self._explain_errors():
            return msgspec.json.decode(self.roster.read_bytes(), type=Roster)

    def write_roster(self, roster: Roster) -> None:
        """Save the roster, and revoke the certificates of removed members."""
        with self._explain_errors():
            removed = [entry.id for entry in roster.entries if entry.removed]
            files.replace_whole(self.revoked, certificates.make_revocation_list(self.read_authority(), removed))
            files.replace_whole(self.roster, msgspec.json.format(msgspec.json.encode(roster)))

    def read_authority(self) -> CertificateAuthority:
        """The cluster's certificate authority."""
        with self._explain_errors():
            return CertificateAuthority(self.authority.read_text(), self.authority_key.read_text())

    def write_certificates(self, authority: CertificateAuthority, own: RosterEntry) -> None:
        """Save the authority, and a certificate from it for this member."""
        certificate = certificates.issue_certificate(authority, self.key.read_text(), own.node, own.host)
        private_files.replace(self.authority, authority.certificate)
        private_files.replace(self.authority_key, authority.key)
        private_files.replace(self.certificate, certificate + authority.certificate)

    def make_ssl_context(self, *, server: bool) -> ssl.SSLContext:
        """A context that shows this member's certificate and trusts the cluster's authority alone."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        # A node that asks to join has no certificate yet. It can ask for nothing else.
        context.verify_mode = ssl.CERT_OPTIONAL if server else ssl.CERT_REQUIRED
        with self._explain_errors():
            context.load_verify_locations(self.authority)
            context.load_cert_chain(self.certificate, self.key)
        return context

    def delete(self) -> None:
        """Remove the folder. The roster goes last, so that an interrupted `leave` is noticed and can be repeated."""
        with self._explain_errors():
            for path in sorted(self.path.iterdir(), key=lambda path: path == self.roster):
                if path.is_dir() and not path.is_symlink():
                    shutil.rmtree(path)
                elif path.name != "lock":
                    path.unlink()
        shutil.rmtree(self.path, ignore_errors=True)  # Windows keeps the lock file while it is open

    @contextmanager
    def _explain_errors(self) -> Iterator[None]:
        try:
            yield
        except (OSError, ValueError, msgspec.DecodeError) as error:
            raise Unavailable(f"the member's folder {self.path} cannot be used ({error})", REPAIR_HINT) from None
