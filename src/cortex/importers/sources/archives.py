"""Zip archives, unpacked into a private folder within limits that are checked before the first byte is written."""

import shutil
import stat
import zipfile
import zlib
from contextlib import suppress
from pathlib import Path

from cortex.base import limits
from cortex.errors import Invalid, TooLarge, Unavailable
from cortex.importers.sources import folders
from cortex.importers.sources.folders import SkippedFile

IMPORT_ARCHIVE_ENTRIES_MAX = 100_000
# Text shrinks to a fifth or a tenth. Small archives may do better.
IMPORT_ARCHIVE_RATIO_MAX = 200
_BYTES_ALWAYS_ALLOWED = 64 << 20
_DEPTH_MAX = 64
_ENCRYPTED, _UTF8_NAME = 0x1, 0x800
_DAMAGE = (zipfile.BadZipFile, zlib.error, EOFError, NotImplementedError, ValueError)


class Unpacker:
    """Unpacks the archives of one import. They share the limits, with the archives inside them."""

    def __init__(self) -> None:
        self._packed = self._bytes = self._entries = 0

    def unpack(self, path: Path, target: Path, *, nested: bool) -> list[SkippedFile]:
        """Write the members below `target`, those without notes as empty files. Returns the members left out."""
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
        # The sizes can be trusted: zipfile reads no further than a member states.
        size = sum(member.file_size for member in members if _is_wanted(member))
        allowed = min(limits.IMPORT_FILE_BYTES_MAX, max(_BYTES_ALWAYS_ALLOWED, IMPORT_ARCHIVE_RATIO_MAX * self._packed))
        hint = "unpack it yourself, and import the folder"
        if self._entries + len(members) > IMPORT_ARCHIVE_ENTRIES_MAX:
            raise TooLarge(f"the archives of an import may have {IMPORT_ARCHIVE_ENTRIES_MAX} entries", hint)
        if self._bytes + size > allowed:
            raise TooLarge(f"the archive unpacks to {size} bytes, more than {allowed - self._bytes}", hint)
        if size > shutil.disk_usage(target).free:
            raise Unavailable(f"the archive unpacks to {size} bytes, more than TMPDIR has free", hint)
        self._bytes += size
        self._entries += len(members)


def _is_wanted(member: zipfile.ZipInfo) -> bool:
    return folders.may_hold_notes(member.filename) or member.filename.lower().endswith(".zip")


def _member_name(member: zipfile.ZipInfo) -> str:
    name = member.filename.replace("\\", "/")
    if not member.flag_bits & _UTF8_NAME:
        with suppress(UnicodeError):  # many programs write UTF-8 without saying so
            return name.encode("cp437").decode()
    return name


def _unpack_member(archive: zipfile.ZipFile, member: zipfile.ZipInfo, target: Path) -> SkippedFile | None:
    name = _member_name(member)
    parts = name.split("/")
    path = target.joinpath(*parts)
    if stat.S_ISLNK(member.external_attr >> 16):
        return SkippedFile(path=name, reason="a symbolic link")
    if ".." in parts or len(parts) > _DEPTH_MAX or not path.is_relative_to(target):
        reason: str | None = "its name leads out of the archive, or too deep into it"
    elif member.flag_bits & _ENCRYPTED:
        reason = "it is encrypted: unpack the archive yourself"
    elif member.compress_type not in {zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED}:
        # With other methods zipfile sets no limit on what one block unpacks to in memory.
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
        return "the archive has this name twice"
    except (*_DAMAGE, OSError) as error:
        with suppress(OSError):
            path.unlink()
        return f"it cannot be unpacked ({error.strerror if isinstance(error, OSError) else error})"
    return None
