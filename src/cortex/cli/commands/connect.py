"""The `cortex connect` and `cortex disconnect` commands."""

import click

from cortex.cli.click_classes import CommandLine, read_globals

_PROJECTS_HELP = "Names or patterns such as 'acme/*', separated by commas. Default: the current project."


@click.command(cls=CommandLine)
@click.argument("address", metavar="[URL]", required=False)
@click.option("--key", metavar="KEY", help="The API key. Default: CORTEX_KEY, the saved key, a sign-in or a prompt.")
@click.option("--sign-in", is_flag=True, help="Sign in with a browser, even with saved credentials or no terminal.")
@click.option(
    "--admin/--no-admin",
    default=None,
    help="Sign in with or without the admin scope, which your agents get too. Default: only if you have it already.",
)
@click.option("--projects", metavar="PATTERNS", multiple=True, help=_PROJECTS_HELP)
@click.option("--ca", metavar="FILE", help="PEM file of the CA that signed the server's certificate.")
@click.option("--no-upload", is_flag=True, help="Upload none of your existing facts, and keep them private.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.pass_context
def connect(
    ctx: click.Context,
    address: str | None,
    key: str | None,
    projects: tuple[str, ...],
    ca: str | None,
    *,
    sign_in: bool,
    admin: bool | None,
    no_upload: bool,
    yes: bool,
) -> int:
    """Share this project's memory through a team's server.

    Shows which of your facts it would upload, and asks. New facts then go to the server, and hooks send it each prompt
    as a search query. Other projects, personal facts, episodes and the preferences that agents store stay on this
    machine. If the server offers sign-in, you need no API key: a browser opens. Run the command again to finish an
    interrupted upload, or to replace an expired API key or sign-in.

    To connect an AI tool, use `cortex install`.
    """
    from cortex.cli import connecting  # imported here, so that the help starts fast

    signs_in = sign_in or admin is not None
    request = connecting.ConnectOptions(
        address, key, projects, ca, uploads=not no_upload, is_confirmed=yes, signs_in=signs_in, wants_admin=admin
    )
    return connecting.connect(read_globals(ctx), request)


@click.command(cls=CommandLine)
@click.option("--projects", metavar="PATTERNS", multiple=True, help=_PROJECTS_HELP)
@click.pass_context
def disconnect(ctx: click.Context, projects: tuple[str, ...]) -> int:
    """Keep this project's memory on this machine again.

    The server keeps the team's facts. You see those that you had before you connected, except uploads that the team
    has forgotten, retracted or changed. A sign-in is revoked with its last project.
    """
    from cortex.cli import connecting  # imported here, so that the help starts fast

    return connecting.disconnect(read_globals(ctx), projects)
