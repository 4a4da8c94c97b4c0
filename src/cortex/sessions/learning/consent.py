"""Decides who receives which transcripts, so that the user can agree before anything is sent."""

import os
import secrets
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

from msgspec import structs

from cortex.base.plurals import format_count
from cortex.base.system.agent_shell import list_calling_clients
from cortex.base.system.folder_identity import identify_folder
from cortex.base.system.invocation import ENVIRON
from cortex.errors import CortexError, Forbidden, Invalid, Unavailable
from cortex.sessions.learned.daily import DailyConsent
from cortex.sessions.learning import daily_environment
from cortex.sessions.learning.model import ConfiguredModel, Digests
from cortex.sessions.learning.models.choosing import choose_model
from cortex.sessions.learning.models.program import ClientModel
from cortex.sessions.learning.models.providers import DEFAULT_ROUTES, ClaudeProvider, ClientProvider, CodexProvider
from cortex.sessions.learning.planning import RunPlan, plan_run
from cortex.sessions.learning.target import LearnTarget
from cortex.sessions.learning.transcripts.digests import CLIENTS
from cortex.settings import Settings, known_folders

DAILY_TOKENS = 20_000


@dataclass(frozen=True)
class ModelChoice:
    """The model for each client's transcripts, and the reason for each client that has none."""

    models: dict[str, ConfiguredModel]
    errors: dict[str, CortexError]
    # The provider that a client's sessions must have used. There is none if the user chose the recipient.
    providers: dict[str, ClientProvider]


def choose_models(settings: Settings, folder: Path, clients: Collection[str], via: str | None) -> ModelChoice:
    choice = ModelChoice({}, {}, {})
    for client in clients or CLIENTS:
        try:
            model = choose_model(settings, client, via, folder=folder)
            choice.models[client] = model
            if via is None and isinstance(model, ClientModel):
                choice.providers[client] = model.provider
        except Invalid:
            raise  # a wrong option or setting applies to every client
        except CortexError as error:
            choice.errors[client] = error
    return choice


async def plan_for_models(
    target: LearnTarget,
    digests: Digests,
    choice: ModelChoice,
    max_tokens: int | None,
    *,
    is_daily: bool = False,
    tokens_left: int | None = None,
) -> tuple[RunPlan, dict[str | None, ConfiguredModel]]:
    """Plan the work that has a model, and return the model of each step. Other work becomes a problem of the run."""
    counts = Counter(session.client for session in digests.sessions)
    skipped = [
        f"skipped {format_count(counts[client], 'session')} of {client}: {error}"
        "; to leave them out, name only the other clients with --client"
        for client, error in choice.errors.items()
        if counts[client]
    ]
    sessions = [session for session in digests.sessions if session.client in choice.models]
    digests = structs.replace(digests, sessions=sessions, problems=[*digests.problems, *skipped])
    digests, mismatches = skip_other_providers(digests, choice.providers, "to choose a recipient yourself, pass --via")
    digests.problems.extend(mismatches)
    plan = await plan_run(target, digests, max_tokens, is_daily=is_daily, tokens_left=tokens_left)
    models: dict[str | None, ConfiguredModel] = {client: choice.models[client] for client in plan.sizes if client}
    if mismatches and not models:
        return plan, models  # the stored facts may come from the skipped sessions
    if None in plan.sizes and choice.models:
        # Prefer a model that receives transcripts anyway, so that the tidy step adds no recipient.
        models[None] = next(iter((models or choice.models).values()))
    elif None in plan.sizes and not skipped:
        plan.digests.problems.append(f"the stored facts were not tidied: {next(iter(choice.errors.values()))}")
    return plan, models


def skip_other_providers(
    digests: Digests, providers: Mapping[str, ClientProvider], hint: str
) -> tuple[Digests, list[str]]:
    """Leave out the sessions that show a sign of another provider than their client's. Return the rest, and reasons."""
    sessions = []
    counts: Counter[tuple[str, str]] = Counter()
    for session in digests.sessions:
        try:
            reason = providers[session.client].explain_mismatch(session) if session.client in providers else None
        except Unavailable as error:
            reason = error.message
        if reason:
            counts[session.client, reason] += 1
        else:
            sessions.append(session)
    reasons = [
        f"skipped {format_count(count, 'session')} of {client}: {reason}; {hint}"
        for (client, reason), count in counts.items()
    ]
    return structs.replace(digests, sessions=sessions), reasons


def read_calling_providers(folder: Path) -> dict[str, ClientProvider]:
    """Return the provider of each conversation that gets this command's output."""
    providers: dict[str, ClientProvider] = {}
    if "claude-code" in list_calling_clients():
        providers["claude-code"] = ClaudeProvider(folder)
    if "codex" in list_calling_clients():
        providers["codex"] = CodexProvider(ENVIRON.get("CODEX_THREAD_ID"))
    return providers


def covers_route(consent: DailyConsent, model: ConfiguredModel) -> bool:
    if consent.routes:
        return model.route == consent.routes.get(model.recipient)
    # An earlier release showed only a URL or a client's name. That name implies no gateway, API key or other model.
    return model.recipient not in DEFAULT_ROUTES or model.route == DEFAULT_ROUTES[model.recipient]


def restrict_to_caller(clients: Collection[str]) -> Collection[str]:
    """Return the clients whose transcripts may be printed. Inside a client, the output goes to that client's model."""
    callers = list_calling_clients()
    if not callers:
        return clients
    wanted = set(clients or callers)
    if len(wanted) == 1 and wanted <= set(callers).intersection(CLIENTS):
        return wanted
    raise Forbidden(
        f"cannot print another client's sessions inside {' or '.join(callers)}",
        "name your own client with --client; add --yes only if the user agrees to show you other clients' sessions",
    )


def draft_daily_consent(
    target: LearnTarget, folder: Path, models: Mapping[str, ConfiguredModel], via: str | None, max_tokens: int | None
) -> DailyConsent:
    """Describe the background runs to which the user is asked to agree. This records nothing."""
    if callers := list_calling_clients():
        raise Forbidden(
            f"cannot turn on auto learning inside {callers[0]}: a repository's settings may have set its environment",
            "run the command in your own terminal",
        )
    settings = target.settings
    if settings.project is None and (checkout := known_folders.find_checkout(folder)):
        folder = checkout.root  # a subfolder or a worktree may be deleted soon
    salt = secrets.token_hex(16)
    return DailyConsent(
        id=secrets.token_hex(8),
        memory=settings.place.flags,
        project=target.project,
        is_named=settings.project is not None,
        raw_folder=os.fsencode(folder),
        folder_identity=identify_folder(folder),
        recipients={client: model.recipient for client, model in models.items()},
        routes={model.recipient: model.route for model in models.values()},
        via=via,
        max_tokens=max_tokens or DAILY_TOKENS,
        variables=daily_environment.copy_variables(),
        salt=salt,
        checksums=daily_environment.hash_variables(salt),
    )
