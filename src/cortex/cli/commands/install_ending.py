"""The end of `cortex install`: the import of notes and sessions, the report, and something to try."""

from cortex.cli import background_embedding, terminal
from cortex.cli.click_classes import Globals
from cortex.cli.commands import install_results
from cortex.cli.commands.install_consent import format_consequences
from cortex.cli.commands.install_findings import Findings
from cortex.cli.commands.install_learning import offer_learning
from cortex.cli.commands.install_parts import PARTS
from cortex.cli.commands.install_plan import Plan
from cortex.cli.commands.install_results import InstallResult, InstallResults, wrap_text
from cortex.cli.run import print_result
from cortex.memory.embed import choose


def finish_install(
    plans: list[Plan],
    results: list[InstallResult],
    findings: Findings,
    options: Globals,
    *,
    was_asked: bool,
    may_ask: bool,
) -> int:
    """Import what the plans ask for, and print the result. Return the exit code."""
    if options.json:  # a program may search at once, so the embedding is not left for later
        return print_result(_import_project(plans, results, findings, embeds=True), as_json=True)
    install_results.print_connected(results)  # first, because reading many sessions takes a while
    embeds_later = findings.can_embed_later()
    result = _import_project(plans, results, findings, embeds=not embeds_later)
    install_results.print_imported(result)
    is_new = (result.imported and result.imported.facts) or (result.history and result.history.turns)
    settings = plans[0].settings
    # Only the question about the notes allows an HTTP embedder to get any text. An interrupted install may have left
    # facts pending, so nothing needs to be new.
    has_work = result.imported or (result.history and settings.embedder_kind == "local")
    if embeds_later and has_work and (is_new or not background_embedding.is_running(settings.home)):
        message = findings.embed_later()
        terminal.say(message if is_new else [])
    if plans[0].choices.notes is False and findings.follows_notes():
        terminal.say(wrap_text("The notes are still followed. To end that, run `cortex document end .` at the root."))
    reason = choose.explain_unavailable(settings) if is_new else choose.explain_wanted_runtime(settings)
    if reason and settings.embedder_kind != "none":
        terminal.say(wrap_text(f"Search matches only words for now, because {reason}."))
    if result.exit_code:
        terminal.say(["Everything else is set up and ready to use."])
    if not was_asked:
        terminal.say(format_consequences(plans))
        terminal.say(wrap_text(_describe_unused_parts(plans)))
    learning_code = None
    if may_ask and findings.session_count:
        learning_code = offer_learning(settings, plans, findings.project)
    terminal.say(["", *_suggest_first_step(findings, has_imported=bool(result.imported or result.history))])
    return learning_code or result.exit_code


def _import_project(
    plans: list[Plan], results: list[InstallResult], findings: Findings, *, embeds: bool
) -> InstallResults:
    imported = findings.import_notes(embeds=embeds) if any(plan.choices.notes for plan in plans) else None
    readers = [plan for plan in plans if plan.reads_history]
    history = findings.keep_history(readers, embeds=embeds) if readers else None
    return install_results.combine_results(results, history, imported)


def _describe_unused_parts(plans: list[Plan]) -> str:
    unused = (part for part in PARTS if part.name != "history" and any(map(part.is_open, plans)))
    options = [f"--{part.name.replace('_', '-')}" for part in unused]
    return f"You can also pass {', '.join(options)}. `--dry-run` explains each part." if options else ""


def _suggest_first_step(findings: Findings, *, has_imported: bool) -> list[str]:
    query = findings.choose_query() if has_imported else None
    if query is None:
        return wrap_text('To try it, tell your agent "Remember that …" in a new session, and then run `cortex list`.')
    return ["Try this, or ask your agent about it in a new session:", f'  cortex search "{query}"']
