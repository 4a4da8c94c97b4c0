"""Connecting to an etcd that the operator runs."""

import ssl
from collections.abc import Sequence
from contextlib import closing

from cortex.errors import Invalid, Unavailable
from cortex.settings import Settings
from cortex.sync.etcd import members, program
from cortex.sync.etcd.client import EtcdClient, EtcdError


def connect_external(settings: Settings, endpoints: Sequence[str]) -> EtcdClient:
    try:
        tls = ssl.create_default_context(cafile=settings.etcd_ca)
        if settings.etcd_cert is not None:
            tls.load_cert_chain(settings.etcd_cert, settings.etcd_key, password="")
    except (OSError, ValueError) as error:
        raise Invalid(
            f"cannot load etcd.ca, etcd.cert or etcd.key: {error}", "use PEM files and a key without a passphrase"
        ) from None
    return EtcdClient(endpoints, tls)


async def check_external(settings: Settings, endpoints: Sequence[str]) -> str:
    """Return the first reachable endpoint's version. Raises Unavailable if there is none or it is unsafe."""
    failures = []
    with closing(connect_external(settings, endpoints)) as etcd:
        for endpoint in endpoints:
            try:
                version = (await members.read_status(etcd)).version
            except EtcdError as error:
                failures.append(f"{endpoint}: {error.detail}")
            else:
                program.check_version(version)
                return version
    raise Unavailable(f"cannot reach etcd: {'; '.join(failures)}", "check CORTEX_ETCD_ENDPOINTS and the certificates")
