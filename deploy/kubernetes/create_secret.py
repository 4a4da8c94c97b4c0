#!/usr/bin/env python3
"""Create the Secret `cortex-cluster` with a random value, unless it exists. Runs before each node's container."""

import http.client
import json
import os
import secrets
import ssl
import sys
from contextlib import closing
from http import HTTPStatus
from pathlib import Path

TIMEOUT_SECONDS = 20


def create_secret(account: Path) -> None:
    """Create the Secret as the service account whose token, CA and namespace are in the folder `account`."""
    secret = {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "cortex-cluster", "labels": {"app.kubernetes.io/name": "cortex"}},
        "stringData": {"secret": secrets.token_hex(32)},
    }
    token, namespace = ((account / name).read_text().strip() for name in ("token", "namespace"))
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    tls = ssl.create_default_context(cafile=account / "ca.crt")
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT  # The CAs of older clusters lack extensions that Python requires.
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
    with closing(http.client.HTTPSConnection(host, port, timeout=TIMEOUT_SECONDS, context=tls)) as connection:
        connection.request("POST", f"/api/v1/namespaces/{namespace}/secrets", json.dumps(secret), headers)
        response = connection.getresponse()
        # A conflict means that another pod created the Secret first.
        if response.status not in {HTTPStatus.CREATED, HTTPStatus.CONFLICT}:
            raise OSError(f"{response.status} {response.read().decode()}")


if __name__ == "__main__" and not os.environ.get("CORTEX_CLUSTER_SECRET"):
    try:
        create_secret(Path(sys.argv[1]))
    except OSError as error:
        sys.exit(f"cannot create the Secret cortex-cluster ({error}); docs/guides/deploy.md shows how to do it by hand")
