"""A FUSE file system that ignores but keeps letter case and Unicode form, as APFS does.

`python folding_server.py DATA FOLDER` mounts it on FOLDER, and unmounts it when standard input closes. It speaks the
kernel's protocol (linux/fuse.h) itself, so it needs root but no library.
"""

import ctypes
import errno
import os
import stat
import struct
import sys
import threading
import unicodedata
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache

OPERATIONS = {
    1: "lookup", 2: "forget", 3: "getattr", 4: "setattr", 5: "readlink", 6: "symlink", 8: "mknod", 9: "mkdir",
    10: "unlink", 11: "rmdir", 12: "rename", 13: "link", 14: "open", 15: "read", 16: "write", 17: "statfs",
    18: "release", 26: "init", 27: "opendir", 28: "readdir", 29: "releasedir", 34: "access", 35: "create",
    36: "interrupt", 42: "forget_many",
}  # fmt: skip
REQUEST = struct.Struct("IIQQ16x")
WRITE_BYTES_MAX = 1 << 17
BIG_WRITES = 1 << 5
SET_MODE, SET_OWNER, SET_GROUP, SET_SIZE, SET_ATIME, SET_MTIME = (1 << bit for bit in range(6))
MNT_DETACH = 2


@dataclass
class Node:
    """A file as reached by one spelling. Linux skips a rename within one node, so each spelling needs its own."""

    handle: int
    inode: int
    other_spellings: tuple[bytes, ...] = ()
    lookups: int = 0

    @property
    def path(self) -> str:
        return f"/proc/self/fd/{self.handle}"


@lru_cache(1 << 16)
def fold(name: str) -> str:
    return unicodedata.normalize("NFD", unicodedata.normalize("NFD", name).casefold())


def find_name(folder: Node, name: bytes) -> bytes:
    """Return the stored spelling of a name, or the name itself if it is new."""
    if os.access(name, os.F_OK, dir_fd=folder.handle, follow_symlinks=False):
        return name
    wanted = fold(os.fsdecode(name))
    return next((os.fsencode(stored) for stored in os.listdir(folder.path) if fold(stored) == wanted), name)  # noqa: PTH208


def pack_status(status: os.stat_result) -> bytes:
    times = [divmod(time, 10**9) for time in (status.st_atime_ns, status.st_mtime_ns, status.st_ctime_ns)]
    owner = status.st_mode, status.st_nlink, status.st_uid, status.st_gid
    sizes = status.st_ino, status.st_size, status.st_blocks
    return struct.pack(
        "3Q3q10I", *sizes, *(time[0] for time in times), *(time[1] for time in times), *owner, 0, 4096, 0
    )


class FileSystem:
    """One method for each request. The kernel may cache no name, because another spelling can change the file."""

    def __init__(self, root: int) -> None:
        self.nodes = {1: Node(root, 0, lookups=1 << 62)}
        self.numbers: dict[tuple[int, tuple[bytes, ...]], int] = {}
        self.listings: dict[int, list[bytes]] = {}
        self.last_number = 1

    def serve(self, device: int) -> None:
        while True:
            try:
                request = os.read(device, WRITE_BYTES_MAX + 4096)
            except OSError as error:
                if error.errno == errno.ENOENT:  # the caller was interrupted
                    continue
                return
            _, operation, unique, number = REQUEST.unpack_from(request)
            try:
                handler = getattr(self, OPERATIONS.get(operation, "refuse"))
                reply = handler(self.nodes.get(number), request[REQUEST.size :])
                code = 0
            except OSError as error:
                reply, code = b"", error.errno
            if reply is not None:
                with suppress(FileNotFoundError):  # the caller was killed
                    os.write(device, struct.pack("IiQ", 16 + len(reply), -code, unique) + reply)

    def refuse(self, _node: Node, _body: bytes) -> bytes:
        raise OSError(errno.ENOSYS, "not implemented")

    def interrupt(self, _node: Node, _body: bytes) -> None:
        """Ignore the request, because no request waits for anything."""

    def init(self, _node: Node, _body: bytes) -> bytes:
        return struct.pack("4I2H2I36x", 7, 31, WRITE_BYTES_MAX, BIG_WRITES, 16, 12, WRITE_BYTES_MAX, 1)

    def lookup(self, folder: Node, body: bytes) -> bytes:
        name = body.rstrip(b"\0")
        stored = find_name(folder, name)
        status = os.lstat(stored, dir_fd=folder.handle)
        key = status.st_ino, folder.other_spellings + (name,) * (stored != name)
        if key not in self.numbers:
            self.last_number += 1
            self.nodes[self.last_number] = Node(os.open(stored, os.O_PATH | os.O_NOFOLLOW, dir_fd=folder.handle), *key)
            self.numbers[key] = self.last_number
        self.nodes[self.numbers[key]].lookups += 1
        return struct.pack("Q32x", self.numbers[key]) + pack_status(status)

    def forget(self, node: Node, body: bytes) -> None:
        node.lookups -= struct.unpack_from("Q", body)[0]
        if node.lookups <= 0:
            del self.nodes[self.numbers.pop((node.inode, node.other_spellings))]
            os.close(node.handle)

    def forget_many(self, _node: Node, body: bytes) -> None:
        for number, count in struct.iter_unpack("Q8s", body[8:]):
            self.forget(self.nodes[number], count)

    def getattr(self, node: Node, _body: bytes) -> bytes:
        return bytes(16) + pack_status(os.fstat(node.handle))

    def setattr(self, node: Node, body: bytes) -> bytes:
        chosen, size, atime, mtime, atime_ns, mtime_ns, mode, owner, group = struct.unpack_from(
            "I12xQ8x2q8x2I4xI4x2I", body
        )
        if chosen & SET_MODE:
            os.chmod(node.path, stat.S_IMODE(mode))  # noqa: PTH101
        if chosen & (SET_OWNER | SET_GROUP):
            os.chown(node.path, owner if chosen & SET_OWNER else -1, group if chosen & SET_GROUP else -1)
        if chosen & SET_SIZE:
            os.truncate(node.path, size)
        if chosen & (SET_ATIME | SET_MTIME):
            status = os.fstat(node.handle)
            accessed = atime * 10**9 + atime_ns if chosen & SET_ATIME else status.st_atime_ns
            os.utime(node.path, ns=(accessed, mtime * 10**9 + mtime_ns if chosen & SET_MTIME else status.st_mtime_ns))
        return self.getattr(node, body)

    def access(self, node: Node, body: bytes) -> bytes:
        if not os.access(node.path, struct.unpack_from("I", body)[0]):
            raise OSError(errno.EACCES, "no access")
        return b""

    def readlink(self, node: Node, _body: bytes) -> bytes:
        return os.readlink(b"", dir_fd=node.handle)

    def symlink(self, folder: Node, body: bytes) -> bytes:
        name, target, _ = body.split(b"\0")
        os.symlink(target, find_name(folder, name), dir_fd=folder.handle)
        return self.lookup(folder, name)

    def mknod(self, folder: Node, body: bytes) -> bytes:
        os.mknod(find_name(folder, body[16:-1]), struct.unpack_from("I", body)[0], dir_fd=folder.handle)
        return self.lookup(folder, body[16:])

    def mkdir(self, folder: Node, body: bytes) -> bytes:
        os.mkdir(find_name(folder, body[8:-1]), struct.unpack_from("I", body)[0], dir_fd=folder.handle)
        return self.lookup(folder, body[8:])

    def link(self, folder: Node, body: bytes) -> bytes:
        source = self.nodes[struct.unpack_from("Q", body)[0]]
        os.link(source.path, find_name(folder, body[8:-1]), dst_dir_fd=folder.handle)
        return self.lookup(folder, body[8:])

    def unlink(self, folder: Node, body: bytes) -> bytes:
        os.unlink(find_name(folder, body[:-1]), dir_fd=folder.handle)
        return b""

    def rmdir(self, folder: Node, body: bytes) -> bytes:
        os.rmdir(find_name(folder, body[:-1]), dir_fd=folder.handle)
        return b""

    def rename(self, folder: Node, body: bytes) -> bytes:
        """Rename a file. One that replaces another takes over that one's spelling."""
        destination = self.nodes[struct.unpack_from("Q", body)[0]]
        old, new, _ = body[8:].split(b"\0")
        if destination.inode != folder.inode or fold(os.fsdecode(old)) != fold(os.fsdecode(new)):
            new = find_name(destination, new)
        os.rename(find_name(folder, old), new, src_dir_fd=folder.handle, dst_dir_fd=destination.handle)
        return b""

    def open(self, node: Node, body: bytes) -> bytes:
        return struct.pack("Q8x", os.open(node.path, struct.unpack_from("I", body)[0] & os.O_ACCMODE))

    def create(self, folder: Node, body: bytes) -> bytes:
        flags, mode = struct.unpack_from("2I", body)
        flags &= os.O_ACCMODE | os.O_CREAT | os.O_EXCL | os.O_TRUNC
        handle = os.open(find_name(folder, body[16:-1]), flags, mode, dir_fd=folder.handle)
        return self.lookup(folder, body[16:]) + struct.pack("Q8x", handle)

    def read(self, _node: Node, body: bytes) -> bytes:
        handle, offset, size = struct.unpack_from("2QI", body)
        return os.pread(handle, size, offset)

    def write(self, _node: Node, body: bytes) -> bytes:
        handle, offset = struct.unpack_from("2Q", body)
        return struct.pack("I4x", os.pwrite(handle, body[40:], offset))

    def release(self, _node: Node, body: bytes) -> bytes:
        os.close(struct.unpack_from("Q", body)[0])
        return b""

    def opendir(self, node: Node, _body: bytes) -> bytes:
        return struct.pack("Q8x", os.open(node.path, os.O_RDONLY))

    def readdir(self, _node: Node, body: bytes) -> bytes:
        handle, offset, size = struct.unpack_from("2QI", body)
        if offset == 0:
            self.listings[handle] = []
            for place, entry in enumerate(os.scandir(handle), 1):
                name = os.fsencode(entry.name)
                kind = entry.stat(follow_symlinks=False).st_mode >> 12
                header = struct.pack("2Q2I", entry.inode(), place, len(name), kind)
                self.listings[handle].append(header + name + bytes(-len(name) % 8))
        reply = b""
        for packed in self.listings[handle][offset:]:
            if len(reply) + len(packed) > size:
                break
            reply += packed
        return reply

    def releasedir(self, node: Node, body: bytes) -> bytes:
        self.listings.pop(struct.unpack_from("Q", body)[0], None)
        return self.release(node, body)

    def statfs(self, node: Node, _body: bytes) -> bytes:
        disk = os.statvfs(node.handle)
        counts = disk.f_blocks, disk.f_bfree, disk.f_bavail, disk.f_files, disk.f_ffree
        return struct.pack("5Q3I28x", *counts, disk.f_bsize, disk.f_namemax, disk.f_frsize)


def main(data: bytes, folder: bytes) -> None:
    import resource  # Windows has none

    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    os.umask(0)
    libc = ctypes.CDLL(None, use_errno=True)
    files = FileSystem(os.open(data, os.O_PATH))
    device = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={device},rootmode=40000,user_id={os.getuid()},group_id={os.getgid()}"
    if libc.mount(b"folding", folder, b"fuse", 0, options.encode()):
        raise OSError(ctypes.get_errno(), "cannot mount")

    def serve() -> None:
        try:
            files.serve(device)
        finally:  # after a fault in this file, callers get an error instead of waiting for ever
            os.close(device)

    try:
        threading.Thread(target=serve, daemon=True).start()
        print("mounted", flush=True)
        sys.stdin.read()
    finally:
        libc.umount2(folder, MNT_DETACH)


if __name__ == "__main__":
    main(*map(os.fsencode, sys.argv[1:]))
