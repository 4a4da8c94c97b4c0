"""Bodies of several parts (multipart): taken apart while they arrive, and written piece by piece."""

import secrets
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol
from urllib.parse import quote, unquote

from python_multipart.exceptions import FormParserError
from python_multipart.multipart import MultipartParser, parse_options_header

from cortex.errors import Invalid

# Parts with names of their own: the request beside its files, the answer before its files, what an operation streams.
REQUEST = "request"
ANSWER = "answer"
STREAM = "stream"


class Sink(Protocol):
    """Where the bytes of a part go."""

    def write(self, data: bytes, /) -> object: ...


@dataclass(frozen=True)
class BodyPart:
    """What a part says of itself. A part with a file name is a file."""

    name: str
    filename: str | None


class MultipartReader:
    """Takes a body apart. `begin` says where each part goes; what it raises comes out of `write`."""

    def __init__(self, content_type: str, begin: Callable[[BodyPart], Sink]) -> None:
        boundary = parse_options_header(content_type)[1].get(b"boundary")
        if not boundary:
            raise Invalid("the body has no boundary between its parts", "name it in content-type")
        self._begin = begin
        self._field = self._value = b""
        self._about: dict[bytes, bytes] = {}
        self._sink: Sink | None = None
        self._whole = False
        told = {
            "on_part_begin": self._about.clear,
            "on_header_field": self._on_field,
            "on_header_value": self._on_value,
            "on_header_end": self._on_header_end,
            "on_headers_finished": self._on_headers,
            "on_part_data": self._on_data,
            "on_end": self._on_end,
        }
        try:
            self._parser = MultipartParser(boundary, told)  # type: ignore[arg-type]
        except FormParserError as error:
            raise Invalid(f"the body cannot be taken apart ({error})", "give a shorter boundary") from None

    def write(self, data: bytes) -> None:
        """Take the next bytes. Raises Invalid where they are no parts."""
        try:
            self._parser.write(data)
        except FormParserError as error:
            raise Invalid(f"the body cannot be taken apart ({error})", "send multipart as RFC 7578 has it") from None

    def end(self) -> None:
        """Raise Invalid where the last part did not come to its end."""
        if not self._whole:
            raise Invalid("the body ends within a part", "send all of it")

    def _on_field(self, data: bytes, start: int, end: int) -> None:
        self._field += data[start:end]

    def _on_value(self, data: bytes, start: int, end: int) -> None:
        self._value += data[start:end]

    def _on_header_end(self) -> None:
        self._about[self._field.lower()] = self._value
        self._field = self._value = b""

    def _on_headers(self) -> None:
        told = parse_options_header(self._about.get(b"content-disposition", b""))[1]
        name, filename = (None if (text := told.get(key)) is None else _decoded(text) for key in (b"name", b"filename"))
        if not name:
            raise Invalid("a part of the body has no name", "name it in content-disposition")
        self._sink = self._begin(BodyPart(name, filename))

    def _on_data(self, data: bytes, start: int, end: int) -> None:
        assert self._sink is not None, "headers come before data"
        self._sink.write(data[start:end])

    def _on_end(self) -> None:
        self._whole = True


def _decoded(text: bytes) -> str:
    """A name as it was: ours are percent-encoded, browsers encode quotes alone."""
    return unquote(text.decode(errors="replace"))


class MultipartWriter:
    """Writes a body of parts."""

    def __init__(self, kind: str) -> None:
        self._boundary = secrets.token_hex(16)
        self.content_type = f"multipart/{kind}; boundary={self._boundary}"

    def head(self, name: str, filename: str | None = None, *, kind: str = "application/octet-stream") -> bytes:
        """What goes before the bytes of a part."""
        file = "" if filename is None else f'; filename="{quote(filename, safe="")}"'
        about = f'Content-Disposition: form-data; name="{quote(name, safe="/")}"{file}\r\nContent-Type: {kind}'
        return f"\r\n--{self._boundary}\r\n{about}\r\n\r\n".encode()

    @property
    def tail(self) -> bytes:
        """What ends the body."""
        return f"\r\n--{self._boundary}--\r\n".encode()
