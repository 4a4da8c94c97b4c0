"""Separation of a file's text from its encoding and line endings, so that each can be merged separately."""

from cortex.code.merge.results import TextFormat
from cortex.code.merge.versions import Three, Unmergeable
from cortex.code.syntax.decoding import detect_encoding, is_binary


def decode_versions(contents: Three[bytes]) -> tuple[Three[bytes], TextFormat]:
    """Return each version as UTF-8 lines that end in LF, and the format for the result. Raises Unmergeable."""
    if any(contents.map(is_binary)):
        raise Unmergeable("binary", "both sides changed a binary file")
    texts, encoding = _decode(contents)
    has_mark = _merge_property(texts.map(lambda text: text.startswith("\ufeff")), default=False)
    texts = texts.map(lambda text: text.removeprefix("\ufeff"))
    texts, line_end = _normalize_line_ends(texts)
    omits_last = _merge_property(texts.map(lambda text: not text.endswith("\n") if text else None), default=False)
    texts = texts.map(lambda text: text and text.removesuffix("\n") + "\n")
    return texts.map(str.encode), TextFormat(
        encoding=encoding,
        byte_order_mark=has_mark and encoding.startswith("utf"),
        line_end=line_end,
        omits_last_line_end=omits_last,
    )


def decode_result(content: bytes, text_format: TextFormat) -> bytes:
    """Return git's merge of the versions in the form that `decode_versions` gives them."""
    text = content.decode(text_format.encoding, "replace").removeprefix("\ufeff").replace(text_format.line_end, "\n")
    return (text and text.removesuffix("\n") + "\n").encode()


def is_misencoded(content: bytes, text_format: TextFormat) -> bool:
    return content.decode(text_format.encoding, "replace").encode(text_format.encoding, "replace") != content


def _merge_property[T](values: Three[T | None], default: T) -> T:
    """Merge one format property. None means unknown, such as the line ending of a file with no line break."""
    changed = {value for value in (values.ours, values.theirs) if value is not None and value != values.base}
    if len(changed) == 1:
        return changed.pop()
    return default if values.base is None else values.base


def _normalize_line_ends(texts: Three[str]) -> tuple[Three[str], str]:
    if any(0 < text.count("\r\n") < text.count("\n") for text in texts):
        return texts, "\n"  # With mixed line ends each CR stays part of its line.
    line_ends = texts.map(lambda text: next((end for end in ("\r\n", "\n", "\r") if end in text), None))
    normalized = Three(*(text.replace(end or "\n", "\n") for text, end in zip(texts, line_ends, strict=True)))
    return normalized, _merge_property(line_ends, default="\n")


def _decode(contents: Three[bytes]) -> tuple[Three[str], str]:
    encodings = contents.map(_find_lossless_encoding)
    if "latin-1" in encodings:
        # Latin-1 and cp1252 are both guesses for non-Unicode text. A single byte can change the guess.
        encodings = encodings.map(lambda name: "latin-1" if name == "cp1252" else name)
    texts = Three(*(content.decode(name or "ascii") for content, name in zip(contents, encodings, strict=True)))
    encoding = _merge_property(encodings, default="utf-8")
    if encodings.base in {"utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"} and None in encodings:
        encoding = "utf-8"  # A side converted the file, and it happens to be ASCII.
    in_use = {name for name in encodings if name}
    if len(in_use) > 1 and not all(name.startswith("utf") for name in in_use) and not _is_converted(texts, encoding):
        raise Unmergeable("binary", f"the versions have different encodings: {', '.join(sorted(in_use))}")
    return texts, encoding


def _is_converted(texts: Three[str], encoding: str) -> bool:
    """Check whether a side converted the file to `encoding` without loss.

    A non-ASCII character that all versions share confirms that the encodings were detected correctly.
    """
    base, ours, theirs = texts.map(lambda text: set(text) - {"\ufeff"})
    needed = "".join(ours | theirs)
    return not "".join(base & ours & theirs).isascii() and needed.encode(encoding, "replace").decode(encoding) == needed


def _find_lossless_encoding(content: bytes) -> str | None:
    """Return an encoding that round-trips the content, or None for ASCII, which is compatible with any encoding."""
    if content.isascii() and b"\0" not in content:
        return None
    encoding = detect_encoding(content)
    if content.decode(encoding, "replace").encode(encoding, "replace") == content:
        return encoding
    if b"\0" in content:
        raise Unmergeable("binary", f"both sides changed a file that is not valid {encoding}")
    return "latin-1"
