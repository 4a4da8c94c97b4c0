"""Choosing the model that receives a client's transcripts."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from cortex.base.providers.retries import RetryPolicy
from cortex.base.system.invocation import get_current_folder
from cortex.errors import Invalid, Unavailable
from cortex.sessions.learning.model import ConfiguredModel, LanguageModel
from cortex.sessions.learning.models.claude_code import ClaudeCodeModel
from cortex.sessions.learning.models.codex import CodexModel
from cortex.sessions.learning.models.endpoint import EndpointModel, describe_endpoint
from cortex.sessions.learning.models.function import FunctionModel
from cortex.sessions.learning.models.program import OTHER_MODEL_HINT, ClientModel
from cortex.settings import Settings

CLIENT_MODELS: dict[str, type[ClientModel]] = {"claude-code": ClaudeCodeModel, "codex": CodexModel}


def choose_model(
    settings: Settings, client: str | None, via: str | None = None, *, folder: Path | None = None
) -> ConfiguredModel:
    """Return the model for a client's transcripts: `via`, else `learn.url`, else that client. Nothing is sent or run.

    For the tidy step `client` is None, and any installed client will do. A program inside the project at `folder`, by
    default the working directory, is never chosen.
    """
    choice = via if via is not None else settings.learn_url or client
    folder = folder or get_current_folder()
    if choice is None:
        return _choose_installed_client(settings, folder)
    if "://" in choice:
        return _choose_endpoint(settings, choice)
    if choice == "gemini":
        message = "cannot run Gemini CLI as a model: it always saves the session, and has no option to turn off tools"
        raise Unavailable(message, f"use the cortex-learn skill inside Gemini CLI, or {OTHER_MODEL_HINT}")
    if choice not in CLIENT_MODELS:
        hint = f"use {', '.join(CLIENT_MODELS)}, or a URL such as http://localhost:11434/v1"
        raise Invalid("--via is neither a supported client nor a URL", hint)
    model = None if settings.learn_url else settings.learn_model  # with a URL, the name is one of that API's models
    return CLIENT_MODELS[choice](folder, settings.learn_timeout_seconds, model)


def choose_application_model(
    settings: Settings, function: Callable[[str], str | Awaitable[str]] | None, retries: RetryPolicy | None = None
) -> LanguageModel:
    """Return the model for the messages of an application's user. They never go to the developer's coding client."""
    if function is not None:
        return FunctionModel(function)
    if settings.learn_url is None:
        raise Invalid(
            "no model is configured", "set learn.url and learn.model; a Python program can pass a function instead"
        )
    return _choose_endpoint(settings, settings.learn_url, retries)


def _choose_installed_client(settings: Settings, folder: Path) -> ClientModel:
    for model in CLIENT_MODELS.values():
        with suppress(Unavailable):
            return model(folder, settings.learn_timeout_seconds, settings.learn_model)
    raise Unavailable("cannot find a model", "install Claude Code or Codex, or set learn.url and learn.model")


def _choose_endpoint(settings: Settings, url: str, retries: RetryPolicy | None = None) -> EndpointModel:
    recipient = describe_endpoint(url)
    if settings.learn_model is None:
        raise Invalid(f"no model name is set for {recipient}", "set learn.model or CORTEX_LEARN_MODEL")
    key = None
    if settings.learn_url is not None and describe_endpoint(settings.learn_url) == recipient:
        url = settings.learn_url
        key = settings.learn_key
    return EndpointModel(url, settings.learn_model, key, settings.learn_timeout_seconds, retries)
