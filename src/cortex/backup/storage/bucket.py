"""A prefix in an S3 bucket as storage."""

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
from minio.credentials.providers import EnvAWSProvider, IamAwsProvider, Provider, StaticProvider
from minio.error import MinioException, S3Error

from cortex.backup.storage.chunk_reader import ChunkReader
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, NotFound, Unauthenticated, Unavailable
from cortex.settings import Settings

# S3 takes 10,000 parts of at least 5 MiB, and the client holds a few copies of one part in memory.
PART_BYTES = 5 << 20
DOWNLOAD_CHUNK_BYTES = 1 << 20
RETRIES_MAX = 2

_BAD_KEY = (Unauthenticated, "check s3.access_key and s3.secret_key")
_ERRORS: dict[str | None, tuple[type[CortexError], str]] = {
    "InvalidAccessKeyId": _BAD_KEY,
    "SignatureDoesNotMatch": _BAD_KEY,
    "ExpiredToken": (Unauthenticated, "renew the temporary credentials"),
    "AccessDenied": (Forbidden, "the key must be allowed to list, read and write there"),
    "NoSuchBucket": (NotFound, "create the bucket, or check its name"),
    "NoSuchKey": (NotFound, "`cortex backup --list` shows what a prefix holds"),
    "RequestTimeTooSkewed": (Unavailable, "correct this machine's clock"),
}
_CHECK_SERVER = "check the server, s3.endpoint and s3.region, then try again"


class BucketStorage:
    """`prefix` is empty or ends with a slash."""

    def __init__(self, settings: Settings, bucket: str, prefix: str) -> None:
        self._bucket, self._prefix = bucket, prefix
        self._client = _make_client(settings)

    def locate(self, name: str = "") -> str:
        return f"s3://{self._bucket}/{self._prefix}{name}"

    def list_files(self) -> dict[str, int]:
        return self._list_starting_with("")

    def write(self, name: str, chunks: Iterable[bytes]) -> None:
        def check_and_send() -> Iterator[bytes]:
            # An upload replaces an object silently, and not every server has conditional writes.
            self._refuse_existing(name)
            yield from chunks
            self._refuse_existing(name)

        body = cast("BinaryIO", ChunkReader(check_and_send(), name))
        with _translate_errors(f"{self.locate(name)} cannot be written"):
            self._client.put_object(
                self._bucket, self._prefix + name, body, length=-1, part_size=PART_BYTES, num_parallel_uploads=1
            )

    def read(self, name: str) -> Generator[bytes]:
        with (
            _translate_errors(f"{self.locate(name)} cannot be read"),
            closing(self._client.get_object(self._bucket, self._prefix + name)) as response,
        ):
            yield from response.stream(DOWNLOAD_CHUNK_BYTES)

    def delete(self, name: str) -> None:
        with _translate_errors(f"{self.locate(name)} cannot be deleted"):
            self._client.remove_object(self._bucket, self._prefix + name)

    def _list_starting_with(self, start: str) -> dict[str, int]:
        with _translate_errors(f"{self.locate()} cannot be listed"):
            objects = self._client.list_objects(self._bucket, self._prefix + start)
            return {str(one.object_name).removeprefix(self._prefix): one.size or 0 for one in objects if not one.is_dir}

    def _refuse_existing(self, name: str) -> None:
        if name in self._list_starting_with(name):
            raise Conflict(f"{self.locate(name)} exists already", "give another name, or a prefix that ends with /")


class _BlockwisePool(urllib3.PoolManager):
    """Sends a body in small blocks. Otherwise the time-out would apply to a whole part, and fail slow uplinks."""

    def urlopen(self, method: str, url: str, redirect: bool = True, **options: Any) -> urllib3.BaseHTTPResponse:  # type: ignore[override]
        if options.get("body") and isinstance(options["body"], bytes):
            options["body"] = io.BytesIO(options["body"])
        return super().urlopen(method, url, redirect, **options)


def _make_client(settings: Settings) -> Minio:
    endpoint = settings.s3_endpoint or os.environ.get("AWS_ENDPOINT_URL_S3") or os.environ.get("AWS_ENDPOINT_URL")
    if not endpoint:
        raise Invalid("no S3 server is set", "set s3.endpoint or CORTEX_S3_ENDPOINT to its URL")
    if not endpoint.lower().startswith(("http://", "https://")):  # else `minio:9000` would mean the host 9000
        raise Invalid("the S3 endpoint does not begin with http:// or https://", "correct AWS_ENDPOINT_URL(_S3)")
    region = settings.s3_region or os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION")
    try:
        url = urlsplit(endpoint)
        secure = url.scheme != "http"
        pool = _make_pool(settings, secure=secure)
        credentials = _choose_credentials(settings, pool)
        return Minio(url.netloc + url.path, secure=secure, region=region, http_client=pool, credentials=credentials)
    except ValueError as error:
        raise Invalid(f"the S3 settings cannot be used: {error}", "check s3.endpoint and s3.region") from None


def _make_pool(settings: Settings, *, secure: bool) -> urllib3.PoolManager:
    return _BlockwisePool(
        ssl_context=_load_authorities(settings) if secure else None,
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


def _load_authorities(settings: Settings) -> ssl.SSLContext:
    try:
        context = ssl.create_default_context(cafile=settings.s3_ca)
    except OSError as error:
        raise Invalid(f"{settings.s3_ca} cannot be used ({error.strerror})", "set s3.ca to a PEM file") from None
    if settings.s3_ca is None:
        context.load_verify_locations(certifi.where())  # some builds of Python find none on the system
    return context


def _choose_credentials(settings: Settings, pool: urllib3.PoolManager) -> Provider:
    hint = "set CORTEX_S3_ACCESS_KEY and CORTEX_S3_SECRET_KEY"
    if settings.s3_access_key and settings.s3_secret_key:
        return StaticProvider(settings.s3_access_key, settings.s3_secret_key)
    if settings.s3_access_key or settings.s3_secret_key:
        raise Invalid("only half of the S3 key is set", hint)
    if os.environ.get("AWS_ACCESS_KEY_ID") and os.environ.get("AWS_SECRET_ACCESS_KEY"):
        return EnvAWSProvider()
    if settings.s3_instance_role == "on":
        return IamAwsProvider(http_client=pool)
    raise Invalid("no S3 key is set", hint)


@contextmanager
def _translate_errors(failure: str) -> Iterator[None]:
    """The server's own text is left out of errors, since it may repeat the request's credentials."""
    try:
        yield
    except S3Error as error:
        kind, hint = _ERRORS.get(error.code, (Unavailable, _CHECK_SERVER))
        raise kind(f"{failure}: the server says {error.code!s:.60}", hint) from None
    except (MinioException, SyntaxError):  # the second is malformed XML
        raise Unavailable(f"{failure}: the answer is not that of an S3 server", _CHECK_SERVER) from None
    except urllib3.exceptions.MaxRetryError as error:
        raise Unavailable(f"{failure}: {error.reason}", _CHECK_SERVER) from None
    except (urllib3.exceptions.HTTPError, OSError) as error:
        raise Unavailable(f"{failure}: {error}", _CHECK_SERVER) from None
    except ValueError as error:
        # Cut before a quoted header, which would hold a malformed credential.
        reason = str(error).partition(" b'")[0]
        raise Invalid(f"{failure}: {reason}", "check the URL and the S3 settings") from None
