"""A check to run before importing the rest of this package, which needs the SurrealDB SDK."""

from importlib.util import find_spec

from cortex.errors import Invalid, Unavailable, advise_extra
from cortex.settings import Settings


def require_mirror(settings: Settings) -> None:
    if not settings.surreal_url:
        raise Invalid("no mirror is configured", "set surreal.url (CORTEX_SURREAL_URL) to `embedded` or to a server")
    if find_spec("surrealdb") is None or find_spec("surrealdb_embedded") is None:
        raise Unavailable("the mirror needs the extra `surreal`", advise_extra("surreal"))
