"""A `cortex` command that asks the test to run it as a fork, because a real start takes most of a command's time."""

import marshal
import os
import socket
import socketserver
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import forked
from cortex.__main__ import LONG_RUNNING, is_any_command

REQUEST_BYTES_MAX = 1 << 18
# It sends its arguments, folder, environment and streams. Without an exit code in reply, it runs the real command.
SCRIPT = """#!{python} -IS
import _socket, marshal, posix, sys
peer = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
peer.connect({address!r})
streams = b"".join(number.to_bytes(4, sys.byteorder) for number in range(3))
request = marshal.dumps((sys.argv[1:], posix.getcwd(), posix.environ))
peer.sendmsg([request], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, streams)])
if reply := peer.recv(16):
    sys.exit(int(reply))
posix.execv({real!r}, [{real!r}, *sys.argv[1:]])
"""


class CommandServer(socketserver.ThreadingMixIn, socketserver.TCPServer):
    address_family = getattr(socket, "AF_UNIX", None)
    socket_type = socket.SOCK_SEQPACKET

    def __init__(self, address: str) -> None:
        super().__init__(address, socketserver.BaseRequestHandler)
        self.processes: list[forked.Popen] = []

    def finish_request(self, request: socket.socket, _address: object) -> None:
        message, streams, _, _ = socket.recv_fds(request, REQUEST_BYTES_MAX, 3)
        try:
            words, folder, variables = marshal.loads(message)
            # A page sends signals to its long-running commands, so these must keep the script's process id.
            if is_any_command(words, LONG_RUNNING):
                return
            environ = {os.fsdecode(name): os.fsdecode(value) for name, value in variables.items() if name != b"LANG"}
            command = [sys.executable, "-P", "-m", "cortex", *words]
            options = dict(zip(("stdin", "stdout", "stderr"), streams, strict=True))
            process = forked.Popen(command, cwd=folder, env=forked.START_ENVIRON | environ, **options)
        finally:
            for stream in streams:
                os.close(stream)
        self.processes.append(process)
        request.send(b"%d" % process.wait())


@contextmanager
def serve_commands(script: Path) -> Iterator[None]:
    """Write the command to `script`, and serve it during the block."""
    real = str(Path(sys.executable).with_name("cortex"))
    script.parent.mkdir()
    # Only this user can enter the folder, and its path is short enough for a socket.
    with tempfile.TemporaryDirectory(dir="/tmp") as folder, CommandServer(f"{folder}/socket") as server:
        script.write_text(SCRIPT.format(python=sys.executable, address=server.server_address, real=real))
        script.chmod(0o755)
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            yield
        finally:
            server.shutdown()
            for process in server.processes:
                process.kill()
