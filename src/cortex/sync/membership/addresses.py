"""A member's listen address and ports."""

import random
import socket
from collections.abc import Collection
from ipaddress import ip_address
from urllib.parse import urlsplit

from cortex.base import limits
from cortex.errors import Invalid, Unavailable
from cortex.settings import Settings

MEMBER_PORT = limits.SERVE_PORT + 1
ETCD_PORT = limits.SERVE_PORT + 2
# These are below the ephemeral range, so an outgoing connection cannot take a stopped member's port.
_SPARE_PORTS = range(10_000, 20_000)
_PORT_ATTEMPTS = 50


def parse_peer(peer: str, default_port: int = limits.SERVE_PORT) -> tuple[str, int]:
    try:
        parts = urlsplit(peer if "://" in peer else f"//{peer}")
        if parts.hostname:
            return parts.hostname, parts.port or {"http": 80, "https": 443}.get(parts.scheme, default_port)
    except ValueError:
        pass
    raise Invalid(f"invalid address {peer[:80]!r}", "use HOST:PORT, such as node1:8484")


def is_loopback(host: str) -> bool:
    """Check whether a host is a loopback address or "localhost", without resolving it."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def is_wildcard(host: str) -> bool:
    try:
        return ip_address(host).is_unspecified
    except ValueError:
        return False


def resolve_listen_address(settings: Settings, advertised: str) -> str:
    """Resolve the IP address for a member to bind, because etcd does not accept host names for that."""
    host = settings.cluster_listen or advertised
    try:
        return str(min(socket.getaddrinfo(host, None, type=socket.SOCK_STREAM), key=lambda info: info[0])[4][0])
    except (OSError, UnicodeError) as error:
        raise Unavailable(f"cannot resolve {host}: {error}", "advertise a name or address of this machine") from None


def choose_ports(settings: Settings, host: str, member_port: int | None, etcd_port: int | None) -> tuple[int, int]:
    """Choose a new member's two ports. Unspecified ones get the defaults, or free ports on a loopback host."""
    if is_wildcard(host):
        raise Invalid(
            f"other members cannot connect to {host}", "pass a name or address of this machine to --advertise"
        )
    if member_port is not None and member_port == etcd_port:
        raise Invalid(f"the member port and the etcd port are both {etcd_port}", "use two different ports")
    address = resolve_listen_address(settings, host)
    if not _can_bind(address, 0):
        raise Invalid(f"{address} is not an address of this machine", "behind NAT, set CORTEX_CLUSTER_LISTEN=0.0.0.0")
    first = _choose_port(address, member_port, MEMBER_PORT, {etcd_port})
    return first, _choose_port(address, etcd_port, ETCD_PORT if first == MEMBER_PORT else None, {first})


def _choose_port(address: str, requested: int | None, default: int | None, taken: Collection[int | None]) -> int:
    spare = random.SystemRandom().sample(_SPARE_PORTS, _PORT_ATTEMPTS)
    candidates = [requested] if requested else spare if default is None or is_loopback(address) else [default, *spare]
    for port in candidates:
        if port not in taken and _can_bind(address, port):
            return port
    raise Unavailable(f"port {candidates[0]} of {address} is in use", "pass another --member-port or --etcd-port")


def _can_bind(address: str, port: int) -> bool:
    try:
        socket.create_server((address, port), family=socket.AF_INET6 if ":" in address else socket.AF_INET).close()
    except OSError:
        return False
    return True
