"""The `cortex witness serve` command, which cosigns the checkpoints of other people's ledgers."""

from pathlib import Path

import click

from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.load_settings import load

_PORT = 8485


@click.command(cls=CommandLine)
@click.option("--host", default="127.0.0.1", metavar="ADDRESS", help="The address to listen on.  [default: 127.0.0.1]")
@click.option(
    "--port", type=click.IntRange(0, 65_535), default=_PORT, metavar="N", help="The port to listen on.  [default: 8485]"
)
@click.option(
    "--state",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="The state file. The signing key is stored next to it.  [default: witness.db in Cortex's home]",
)
@click.option(
    "--logs",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="The logs to cosign, one `log <vkey>` per line.  [default: witness.logs in Cortex's home]",
)
@click.option(
    "--name", default="cortex-witness", metavar="NAME", help="The signing key's name.  [default: cortex-witness]"
)
@click.pass_context
def serve(ctx: click.Context, host: str, port: int, state: Path | None, logs: Path | None, name: str) -> int:
    """Run a witness that cosigns ledger checkpoints.

    The witness signs only for the logs listed in --logs, and never signs two conflicting histories of a log. It prints
    its URL and public key, which users add to their `witnesses` setting. Press Ctrl-C to stop it.
    """
    import logging
    import sys

    import msgspec

    from cortex.base.system import private_files
    from cortex.cli import terminal
    from cortex.server import witness

    options = read_globals(ctx)
    home = load(options).settings.home
    state_path = state or home / "witness.db"
    private_files.make_folder(state_path.parent)

    def print_address(target: str) -> None:
        url, _, vkey = target.partition(" ")
        if options.json:
            terminal.say_json(msgspec.json.encode({"url": url, "vkey": vkey}).decode())
        else:
            terminal.say([target])

    logging.basicConfig(stream=sys.stderr, level=logging.WARNING, format="cortex witness: %(levelname)s: %(message)s")
    witness.serve(state_path, logs or home / "witness.logs", host=host, port=port, name=name, ready=print_address)
    return 0
