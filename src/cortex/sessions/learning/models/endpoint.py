"""A model behind OpenAI's chat API, which Ollama, llama.cpp and most providers offer."""

import threading
from urllib.parse import urlsplit

import msgspec
from anyio import CapacityLimiter, to_thread
from msgspec import Struct

from cortex.base import outgoing, urls
from cortex.base.providers.client import ProviderClient
from cortex.base.providers.retries import Cause, ProviderLabel, RetryPolicy, identify_cause
from cortex.errors import Invalid
from cortex.sessions.learned.daily import ModelRoute
from cortex.sessions.learning.models import failures

_CHAT_PATH = "/chat/completions"
_HINTS: dict[Cause, str] = {
    "bad_key": "check learn.key, which is sent only to learn.url",
    "timeout": "try again, or raise learn.timeout_seconds",
    "unknown_model": "check learn.model",
    "wrong_url": "check the URL, which usually ends in /v1",
    "too_large": "raise the context length (OLLAMA_CONTEXT_LENGTH for Ollama), or use another model",
    "bad_response": "check that the URL is that of an OpenAI-compatible API, and see the server's log",
    "unknown": "see the provider's log, or use another model",
}
_OLLAMA_CONTEXT_TOKENS_MIN = 2_048
_TRUNCATION_SIGNS_MIN = 2


class _ContentPart(Struct):
    type: str = "text"
    text: str | None = None


class _Message(Struct):
    content: str | list[_ContentPart] | None = None
    refusal: str | None = None

    @property
    def text(self) -> str | None:
        if isinstance(self.content, list):
            return "".join(part.text or "" for part in self.content if part.type in {"text", "output_text"})
        return self.content


class _Choice(Struct):
    message: _Message | None = None
    finish_reason: str | None = None


class _Usage(Struct):
    prompt_tokens: int | None = None


class _Completion(Struct):
    choices: list[_Choice]
    usage: _Usage | None = None
    system_fingerprint: str | None = None


def describe_endpoint(url: str) -> str:
    """Return the API's base URL without its query, which may contain a key."""
    if urls.parse_host(url) is None:
        raise Invalid("the model's URL is invalid", "use an http:// or https:// URL without a user name or password")
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc}{parts.path.rstrip('/').removesuffix(_CHAT_PATH)}"


class EndpointModel:
    """`url` is the API's base URL, or that of its chat route."""

    def __init__(
        self, url: str, model: str, key: str | None, timeout_seconds: float, retries: RetryPolicy | None = None
    ) -> None:
        self.recipient = describe_endpoint(url)
        self.route = ModelRoute(self.recipient, "API key" if key else "no API key", model)
        self._label = ProviderLabel(f"the model at {urls.parse_host(url)}", _HINTS)
        self._model = model
        self._timeout_seconds = timeout_seconds
        self._client = ProviderClient(
            f"{self.recipient}{_CHAT_PATH}?{urlsplit(url).query}".removesuffix("?"),
            key,
            self._label,
            max_bytes=failures.OUTPUT_BYTES_MAX,
            retries=retries or failures.RETRIES,
            optional={"response_format": {"type": "json_object"}},  # the prompt asks for JSON too
        )

    def describe(self) -> str:
        return f"{self.recipient} ({self.route.account}, model {self._model})"

    async def ask(self, prompt: str) -> str:
        message = {"role": "user", "content": outgoing.screen(prompt, "request").encode(errors="replace").decode()}
        request = {"model": self._model, "messages": [message], "stream": False}
        cancelled = threading.Event()
        limiter = CapacityLimiter(1)  # a web application needs the default limiter's threads for its own requests
        try:
            body = await to_thread.run_sync(
                self._client.post, request, self._timeout_seconds, cancelled, abandon_on_cancel=True, limiter=limiter
            )
        finally:
            cancelled.set()
        try:
            completion = msgspec.json.decode(body, type=_Completion)
            choice = completion.choices[0]
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError, IndexError:
            raise self._label.make_error("bad_response", "not a chat completion") from None
        reply = choice.message or _Message()
        # Gemini adds its own reason to OpenAI's, as in "content_filter: PROHIBITED_CONTENT".
        if reply.refusal or identify_cause(None, choice.finish_reason or "") == "content_refused":
            raise self._label.make_error("content_refused")
        if _is_prompt_truncated(prompt, completion):
            raise self._label.make_error("too_large", "it read only part of the request")
        if choice.finish_reason in {"length", "model_length"}:
            raise failures.make_cut_off_error(self._label.name)
        if choice.finish_reason == "error":
            raise self._label.make_error("outage", "it failed during its reply")
        return failures.require_text(self._label.name, reply.text)


def _is_prompt_truncated(prompt: str, completion: _Completion) -> bool:
    """Check the token count, which is the only evidence that a server has dropped part of the prompt.

    Each sign alone also occurs with a complete prompt. For example, some gateways leave out the cached tokens.
    """
    tokens = completion.usage.prompt_tokens if completion.usage else None
    if not tokens:
        return False
    # Ollama cuts a prompt to the context length, or to half of it plus two. That length is usually a power of two.
    is_ollama = completion.system_fingerprint == "fp_ollama"
    is_at_limit = tokens >= _OLLAMA_CONTEXT_TOKENS_MIN and 1 in (tokens.bit_count(), (tokens - 2).bit_count())
    # In any script, the text between two spaces takes at least one token.
    is_too_low = tokens < len(prompt.split())
    return sum((is_ollama, is_at_limit, is_too_low)) >= _TRUNCATION_SIGNS_MIN
