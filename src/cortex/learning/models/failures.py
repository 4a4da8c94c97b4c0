"""The errors that all models share.

A run's record stores these messages, and `forget` does not erase it. They therefore never quote a client or a server,
whose output may repeat the prompt, the reply or an API key.
"""

from http import HTTPStatus

from cortex.errors import CortexError, RateLimited, TimedOut, TooLarge, Unauthenticated, Unavailable

OUTPUT_BYTES_MAX = 8 << 20


def make_status_error(name: str, status: int, *, sign_in_hint: str, other_hint: str) -> CortexError:
    if status == HTTPStatus.UNAUTHORIZED:
        return Unauthenticated(f"not signed in to {name}, or the credentials were rejected", sign_in_hint)
    if status == HTTPStatus.TOO_MANY_REQUESTS:
        return RateLimited(f"{name} has reached a rate limit or usage limit", "run `cortex learn` again later")
    return Unavailable(f"the request to {name} failed with HTTP status {status}", other_hint)


def make_timeout_error(name: str, seconds: float) -> TimedOut:
    return TimedOut(f"{name} did not reply within {seconds} s", "try again, or raise learn.timeout_seconds")


def make_cut_off_error(name: str) -> Unavailable:
    hint = "send less with --max-tokens, or raise the model's output limit or context length"
    return Unavailable(f"the reply from {name} was cut off", hint)


def make_output_error(name: str) -> TooLarge:
    return TooLarge(f"{name} returned more than {OUTPUT_BYTES_MAX >> 20} MiB", "choose another model with --via")


def require_text(name: str, reply: object) -> str:
    if not isinstance(reply, str) or not reply.strip():
        raise Unavailable(f"{name} returned no text", "try again, or use another model")
    return reply
