"""Extraction of zip archives into a private folder. Limits are checked before anything is written."""

import shutil
import stat
import zipfile
import zlib
from contextlib import suppress
from pathlib import Path

from cortex.base import limits
from cortex.documents.formats.sources import folders
from cortex.documents.formats.sources.folders import SkippedFile
from cortex.errors import Invalid, TooLarge, Unavailable

IMPORT_ARCHIVE_ENTRIES_MAX = 100_000
# Text normally compresses by a factor of 5 to 10. Small archives are exempt from this limit.
IMPORT_ARCHIVE_RATIO_MAX = 200
_BYTES_ALWAYS_ALLOWED = 64 << 20
_DEPTH_MAX = 64
_ENCRYPTED = 0x1
_UTF8_NAME = 0x800
_DAMAGE = (zipfile.BadZipFile, zlib.error, EOFError, NotImplementedError, ValueError)


class Unpacker:
    """An extractor for the archives of one import. All archives, including nested ones, share the limits."""

    def __init__(self) -> None:
        self._packed = self._bytes = self._entries = 0

    def unpack(self, path: Path, target: Path, *, nested: bool) -> list[SkippedFile]:
        """Extract into `target` and return the skipped members. Members that cannot hold notes are written empty."""
        try:
            self._packed += 0 if nested else path.stat().st_size
            with zipfile.ZipFile(path) as archive:
                self._reserve(archive.infolist(), target)
                return [left for member in archive.infolist() if (left := _unpack_member(archive, member, target))]
        except _DAMAGE as error:
            raise Invalid(f"the zip archive is damaged or incomplete ({error})", "download it again") from None
        except OSError as error:
            raise Unavailable(f"the zip archive cannot be read ({error.strerror})", "check the file") from None

    def _reserve(self, members: list[zipfile.ZipInfo], target: Path) -> None:
        # The declared sizes are safe to use, because zipfile never reads beyond them.
        size = sum(member.file_size for member in members if _is_wanted(member))
        allowed = min(limits.IMPORT_FILE_BYTES_MAX, max(_BYTES_ALWAYS_ALLOWED, IMPORT_ARCHIVE_RATIO_MAX * self._packed))
        hint = "unpack it yourself, and import the folder"
        if self._entries + len(members) > IMPORT_ARCHIVE_ENTRIES_MAX:
            raise TooLarge(f"too many archive entries: the limit for one import is {IMPORT_ARCHIVE_ENTRIES_MAX}", hint)
        if self._bytes + size > allowed:
            raise TooLarge(f"the archive unpacks to {size} bytes, more than {allowed - self._bytes}", hint)
        if size > shutil.disk_usage(target).free:
            raise Unavailable(f"the archive unpacks to {size} bytes, more than TMPDIR has free", hint)
        self._bytes += size
        self._entries += len(members)


def _is_wanted(member: zipfile.ZipInfo) -> bool:
    return folders.may_hold_notes(member.filename) or member.filename.lower().endswith(".zip")


def _decode_member_name(member: zipfile.ZipInfo) -> str:
    name = member.filename.replace("\\", "/")
    if not member.flag_bits & _UTF8_NAME:
        with suppress(UnicodeError):  # many programs write UTF-8 without setting the flag
            return name.encode("cp437").decode()
    return name


def _unpack_member(archive: zipfile.ZipFile, member: zipfile.ZipInfo, target: Path) -> SkippedFile | None:
    name = _decode_member_name(member)
    parts = name.split("/")
    path = target.joinpath(*parts)
    if stat.S_ISLNK(member.external_attr >> 16):
        return SkippedFile(path=name, reason="a symbolic link")
    if ".." in parts or len(parts) > _DEPTH_MAX or not path.is_relative_to(target):
        reason: str | None = "its path points outside the archive or is nested too deeply"
    elif member.flag_bits & _ENCRYPTED:
        reason = "it is encrypted: unpack the archive yourself"
    elif member.compress_type not in {zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED}:
        # With other compression methods, zipfile does not limit how far one block can expand in memory.
        reason = "it is not compressed with deflate: unpack the archive yourself"
    else:
        reason = _write_member(archive, member, path, is_folder=not parts[-1])
    return None if reason is None else SkippedFile(path=name, reason=reason, unread=_is_wanted(member))


def _write_member(archive: zipfile.ZipFile, member: zipfile.ZipInfo, path: Path, *, is_folder: bool) -> str | None:
    try:
        (path if is_folder else path.parent).mkdir(parents=True, exist_ok=True)
        if not is_folder:
            with path.open("xb") as file:
                if _is_wanted(member):
                    with archive.open(member) as packed:
                        shutil.copyfileobj(packed, file)
    except FileExistsError:
        return "the archive contains this name twice"
    except (*_DAMAGE, OSError) as error:
        with suppress(OSError):
            path.unlink()
        return f"it cannot be unpacked ({error.strerror if isinstance(error, OSError) else error})"
    return None
