"""The `cortex share` command, which writes facts to the repository and follows those of the team."""

import click

from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.load_settings import load
from cortex.errors import Invalid


@click.command(cls=CommandLine, remote=True)
@click.argument("ids", nargs=-1, metavar="[ID...]")
@click.option("--follow", is_flag=True, help="Agree to read the team's facts from this clone, now and after each pull.")
@click.option("--remote", metavar="NAME", help="The remote to --follow.  [default: upstream, else origin]")
@click.option("--replace", is_flag=True, help="With --follow, replace facts from a commit that this clone lacks.")
@click.option("--unfollow", is_flag=True, help="Stop reading the team's facts. Those that were read remain.")
@click.option("--remove", is_flag=True, help="Take shared facts back: delete their files, for you to commit.")
@click.pass_context
def share(
    ctx: click.Context,
    /,
    ids: tuple[str, ...],
    remote: str | None,
    *,
    follow: bool,
    replace: bool,
    unfollow: bool,
    remove: bool,
) -> int:
    """Share facts with your team, as Markdown files in the git repository.

    Each fact becomes a file in .cortex/team, which you commit. It reaches the teammates who ran --follow once it is on
    the remote's default branch. `cortex forget` cannot reach git's history. Without arguments, the command previews
    the team's facts.

    To move a private fact to your ordinary database, use `cortex private share`.
    """
    from cortex.cli import team  # imported here, so that the help starts fast

    if unfollow and (follow or ids or remote):
        raise Invalid("cannot combine --unfollow with other arguments", "run `cortex share --unfollow` alone")
    if ids and (follow or remote):
        raise Invalid("cannot combine ids with --follow or --remote", "run `cortex share --follow` first")
    if replace and not follow:
        raise Invalid("--replace needs --follow", "run `cortex share --follow --replace`")
    if remove and not ids:
        raise Invalid("--remove needs the ids of facts", "run `cortex share --remove ID`")
    options = read_globals(ctx)
    settings = load(options).settings
    if ids:
        change_files = team.remove_files if remove else team.share_facts
        return team.print_shared(change_files(settings, ids), as_json=options.json)
    if unfollow:
        return team.unfollow_clone(settings, as_json=options.json)
    if follow:
        return team.follow_clone(settings, remote, as_json=options.json, replace=replace)
    return team.preview_clone(settings, remote, as_json=options.json)
