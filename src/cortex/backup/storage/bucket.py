"""Backup storage under a prefix in an S3 bucket."""

import io
import os
import ssl
from collections.abc import Generator, Iterable, Iterator
from contextlib import closing, contextmanager
from typing import Any, BinaryIO, cast
from urllib.parse import urlsplit

import certifi
import urllib3
from minio import Minio
from minio.credentials import EnvAWSProvider, IamAwsProvider, Provider, StaticProvider  # type: ignore[attr-defined]
from minio.error import MinioException, S3Error

from cortex.backup.chunk_reader import ChunkReader
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, NotFound, Unauthenticated, Unavailable
from cortex.settings import Settings

# Use S3's minimum part size, because the client holds several copies of a part in memory. S3 allows up to 10,000 parts.
PART_BYTES = 5 << 20
DOWNLOAD_CHUNK_BYTES = 1 << 20
RETRIES_MAX = 2

_BAD_KEY = (Unauthenticated, "check s3.access_key and s3.secret_key")
_ERRORS: dict[str | None, tuple[type[CortexError], str]] = {
    "InvalidAccessKeyId": _BAD_KEY,
    "SignatureDoesNotMatch": _BAD_KEY,
    "ExpiredToken": (Unauthenticated, "renew the temporary credentials"),
    "AccessDenied": (Forbidden, "grant the S3 key list, read and write access to this location"),
    "NoSuchBucket": (NotFound, "create the bucket, or check its name"),
    "NoSuchKey": (NotFound, "run `cortex backup --list` to see the backups under a prefix"),
    "RequestTimeTooSkewed": (Unavailable, "correct this machine's clock"),
}
_CHECK_SERVER = "check the server, s3.endpoint and s3.region, then try again"


class BucketStorage:
    """Storage in an S3 bucket. `prefix` is empty or ends with a slash."""

    def __init__(self, settings: Settings, bucket: str, prefix: str) -> None:
        self._bucket = bucket
        self._prefix = prefix
        self._client = _make_client(settings)

    def locate(self, name: str = "") -> str:
        return f"s3://{self._bucket}/{self._prefix}{name}"

    def list_files(self) -> dict[str, int]:
        return self._list_starting_with("")

    def write(self, name: str, chunks: Iterable[bytes]) -> None:
        def check_and_send() -> Iterator[bytes]:
            # Check before and after the upload. It overwrites objects silently, and not every server supports
            # conditional writes.
            self._refuse_existing(name)
            yield from chunks
            self._refuse_existing(name)

        body = cast("BinaryIO", ChunkReader(check_and_send(), name))
        with _translate_errors(f"cannot write {self.locate(name)}"):
            self._client.put_object(
                self._bucket, self._prefix + name, body, length=-1, part_size=PART_BYTES, num_parallel_uploads=1
            )

    def read(self, name: str) -> Generator[bytes]:
        with (
            _translate_errors(f"cannot read {self.locate(name)}"),
            closing(self._client.get_object(self._bucket, self._prefix + name)) as response,
        ):
            yield from response.stream(DOWNLOAD_CHUNK_BYTES)

    def delete(self, name: str) -> None:
        with _translate_errors(f"cannot delete {self.locate(name)}"):
            self._client.remove_object(self._bucket, self._prefix + name)

    def _list_starting_with(self, start: str) -> dict[str, int]:
        with _translate_errors(f"cannot list {self.locate()}"):
            objects = self._client.list_objects(self._bucket, self._prefix + start)
            return {str(one.object_name).removeprefix(self._prefix): one.size or 0 for one in objects if not one.is_dir}

    def _refuse_existing(self, name: str) -> None:
        if name in self._list_starting_with(name):
            raise Conflict(f"{self.locate(name)} already exists", "pass another name, or a prefix that ends with /")


class _BlockwisePool(urllib3.PoolManager):
    """A pool that sends bodies in small blocks. Otherwise the timeout would cover a whole part, and slow uploads would
    fail.
    """

    def urlopen(self, method: str, url: str, redirect: bool = True, **options: Any) -> urllib3.BaseHTTPResponse:  # type: ignore[override]
        if options.get("body") and isinstance(options["body"], bytes):
            options["body"] = io.BytesIO(options["body"])
        return super().urlopen(method, url, redirect, **options)


def _make_client(settings: Settings) -> Minio:
    endpoint = settings.s3_endpoint or os.environ.get("AWS_ENDPOINT_URL_S3") or os.environ.get("AWS_ENDPOINT_URL")
    if not endpoint:
        raise Invalid("no S3 server is set", "set s3.endpoint or CORTEX_S3_ENDPOINT to its URL")
    if not endpoint.lower().startswith(("http://", "https://")):  # Otherwise `minio:9000` is parsed as host 9000.
        raise Invalid("the S3 endpoint does not begin with http:// or https://", "correct AWS_ENDPOINT_URL(_S3)")
    region = settings.s3_region or os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION")
    try:
        url = urlsplit(endpoint)
        secure = url.scheme != "http"
        pool = _make_pool(settings, secure=secure)
        credentials = _choose_credentials(settings, pool)
        return Minio(url.netloc + url.path, secure=secure, region=region, http_client=pool, credentials=credentials)
    except ValueError as error:
        raise Invalid(f"invalid S3 settings: {error}", "check s3.endpoint and s3.region") from None


def _make_pool(settings: Settings, *, secure: bool) -> urllib3.PoolManager:
    return _BlockwisePool(
        ssl_context=_load_ca_certificates(settings) if secure else None,
        timeout=settings.s3_timeout_ms / 1000,
        retries=urllib3.Retry(
            total=RETRIES_MAX,
            connect=1,
            read=1,
            redirect=False,
            backoff_factor=0.2,
            status_forcelist=(429, 500, 502, 503, 504),
            raise_on_status=False,
            respect_retry_after_header=False,
        ),
    )


def _load_ca_certificates(settings: Settings) -> ssl.SSLContext:
    try:
        context = ssl.create_default_context(cafile=settings.s3_ca)
    except OSError as error:
        raise Invalid(f"cannot load {settings.s3_ca}: {error.strerror}", "set s3.ca to a PEM file") from None
    if settings.s3_ca is None:
        context.load_verify_locations(certifi.where())  # Some Python builds cannot find the system's CAs.
    return context


def _choose_credentials(settings: Settings, pool: urllib3.PoolManager) -> Provider:
    hint = "set CORTEX_S3_ACCESS_KEY and CORTEX_S3_SECRET_KEY"
    if settings.s3_access_key and settings.s3_secret_key:
        return StaticProvider(settings.s3_access_key, settings.s3_secret_key)
    if settings.s3_access_key or settings.s3_secret_key:
        raise Invalid("only one of the S3 access key and secret key is set", hint)
    if os.environ.get("AWS_ACCESS_KEY_ID") and os.environ.get("AWS_SECRET_ACCESS_KEY"):
        return EnvAWSProvider()
    if settings.s3_instance_role == "on":
        return IamAwsProvider(http_client=pool)
    raise Invalid("no S3 key is set", hint)


@contextmanager
def _translate_errors(failure: str) -> Iterator[None]:
    """Convert S3 errors to Cortex errors, omitting the server's message because it may contain the credentials."""
    try:
        yield
    except S3Error as error:
        kind, hint = _ERRORS.get(error.code, (Unavailable, _CHECK_SERVER))
        raise kind(f"{failure}: the server returned {error.code!s:.60}", hint) from None
    except MinioException, SyntaxError:  # SyntaxError means malformed XML.
        raise Unavailable(f"{failure}: the server did not send a valid S3 response", _CHECK_SERVER) from None
    except urllib3.exceptions.MaxRetryError as error:
        raise Unavailable(f"{failure}: {error.reason}", _CHECK_SERVER) from None
    except (urllib3.exceptions.HTTPError, OSError) as error:
        raise Unavailable(f"{failure}: {error}", _CHECK_SERVER) from None
    except ValueError as error:
        # Drop any header that the message quotes, because it may contain a malformed credential.
        reason = str(error).partition(" b'")[0]
        raise Invalid(f"{failure}: {reason}", "check the URL and the S3 settings") from None
