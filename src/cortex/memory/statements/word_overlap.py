"""Search for facts on the same subject as a text, by shared words and without a model.

Each word is looked up in a limited number of recent facts, so the cost does not grow with the database.
"""

import math
from collections.abc import Iterable
from typing import Any

import msgspec

from cortex.db.connect import Tx
from cortex.memory.index import full_text, shared_words, small_projects, unspaced
from cortex.memory.index.full_text import stem_word
from cortex.memory.index.vector_query import VectorFilter

# Only the start of a text is compared.
COMPARED_CHARS = 600

_WORDS_LOOKED_UP = 16
_FACTS_PER_WORD = 300
_CANDIDATES_FILTERED = 150
_CANDIDATES_COMPARED = 20
# Comparing all texts of projects up to this size is faster than looking up words in the index of a large database.
_ROWS_COMPARED_MAX = 40
# Tuned on tests/memory/ops/updated_facts.txt. One shared word is enough only if both texts start with it or are short.
_OVERLAP_MIN = 0.35
_ONE_WORD_OVERLAP_MIN = 0.45
# A pair of competing tools counts as this many shared words.
_RIVALS_WORDS = 2

_FILLERS = frozenset(
    """
    use uses used using now always all any each every only also because since after before until than instead must may
    need needs get gets go goes out up over per via through user prefer prefers like likes want wants
    never don doesn moved switched changed decided
    """.split()  # noqa: SIM905  # easier to read than a list of quoted words
)

# Spellings of one name are joined by a slash. Names that are everyday words too (Go, Black, Express) are left out.
_ALTERNATIVES = {
    "database": "postgresql/postgres mysql mariadb sqlite mongodb/mongo dynamodb cockroachdb mssql",
    "cache": "redis memcached valkey",
    "message broker": "kafka rabbitmq sqs nats activemq",
    "search server": "elasticsearch opensearch solr meilisearch typesense algolia",
    "web server": "nginx caddy traefik haproxy",
    "cloud": "aws azure gcp hetzner digitalocean heroku vercel netlify",
    "container runtime": "docker podman",
    "orchestrator": "airflow dagster prefect luigi",
    "job queue": "celery dramatiq sidekiq resque bullmq",
    "log store": "datadog loki splunk graylog papertrail",
    "error tracker": "sentry rollbar bugsnag honeybadger",
    "pager": "pagerduty opsgenie",
    "dashboards": "looker metabase superset redash",
    "warehouse": "snowflake bigquery redshift databricks",
    "login service": "auth0 okta keycloak cognito",
    "sms service": "twilio vonage messagebird",
    "provisioning": "terraform opentofu pulumi cloudformation",
    "build server": "jenkins circleci buildkite teamcity",
    "code host": "github gitlab bitbucket gitea",
    "issue tracker": "jira youtrack trello asana redmine",
    "mail service": "sendgrid postmark mailgun",
    "payment service": "stripe adyen braintree paypal",
    "api style": "graphql grpc",
    "javascript packages": "npm pnpm yarn bun",
    "javascript tests": "jest vitest mocha",
    "javascript linter": "eslint biome oxlint",
    "bundler": "webpack vite esbuild rollup turbopack",
    "frontend": "react vue angular svelte",
    "browser tests": "playwright cypress selenium puppeteer",
    "orm": "prisma drizzle typeorm sequelize",
    "python packages": "pip uv poetry pipenv pdm conda",
    "python tests": "pytest unittest",
    "python linter": "ruff flake8 pylint",
    "python types": "mypy pyright",
    "python web": "django flask fastapi",
    "java build": "maven gradle",
    "editor": "vim neovim/nvim emacs vscode",
    "indentation": "tabs spaces",
}

# Maps each lowercase spelling to its subject and canonical name.
CHOICES = {
    spelling: (subject, name.partition("/")[0])
    for subject, names in _ALTERNATIVES.items()
    for name in names.split()
    for spelling in name.split("/")
}


def find_overlapping(tx: Tx, text: str, narrow: VectorFilter, *, lenient: bool) -> dict[int, float]:
    """Return the revisions that pass `narrow` and share enough words with the text, with their scores."""
    if narrow.projects and small_projects.has_few_rows(tx, narrow.projects, _ROWS_COMPARED_MAX):
        candidates = _read_all(tx, narrow.projects, narrow)
    else:
        candidates = _read_candidates(tx, _list_content_words(text), narrow)
    return score_overlaps(text, candidates, lenient=lenient)


def score_overlaps(text: str, candidates: Iterable[tuple[int, str]], *, lenient: bool) -> dict[int, float]:
    """Score the numbered texts that share enough words with `text`. Scores range up to 1.

    With `lenient`, a shared first word counts twice. This finds more true matches, and more false ones.
    """
    words = _list_content_words(text)
    stems = _stem_words(words)
    tools = frozenset(word for word in words if word in CHOICES)
    scores = {}
    for row_id, content in candidates:
        other_words = _list_content_words(content)
        other_stems = _stem_words(other_words)
        shared = len(set(stems).intersection(other_stems))
        if tools:
            shared += _RIVALS_WORDS * _has_competing_tools(tools, frozenset(other_words))
        if lenient and shared == 1 and _has_same_opening(stems, other_stems):
            shared += 1
        overlap = shared / math.sqrt(len(stems) * len(other_stems) or 1)
        if overlap >= (_OVERLAP_MIN if shared > 1 else _ONE_WORD_OVERLAP_MIN):
            scores[row_id] = min(overlap, 1.0)
    return scores


def _has_same_opening(one: list[str], other: list[str]) -> bool:
    """Check whether both texts start with the same word, usually their subject: "the standup", "the daily standup"."""
    return one[0] in other[:2] or other[0] in one[:2]


def _list_content_words(text: str) -> list[str]:
    terms, parts = full_text.list_terms(text[:COMPARED_CHARS])
    spaced = terms if text.isascii() else unspaced.list_spaced_parts(terms)
    return [word for word in spaced if len(word) > 1 and word not in _FILLERS] + list(parts)


def _stem_words(words: list[str]) -> list[str]:
    """Return the stems of the words. Numbers are dropped, since they often differ between a fact and its correction."""
    stems = (stem_word(_get_canonical_name(word)) for word in words if not word[0].isdigit())
    return list(dict.fromkeys(stems))


def _read_all(tx: Tx, projects: tuple[int, ...], narrow: VectorFilter) -> list[tuple[int, str]]:
    rows: list[Any] = tx.execute(
        f"SELECT r.id, substr(r.content, 1, {COMPARED_CHARS}) FROM {small_projects.REVISIONS}"
        f" CROSS JOIN project AS p ON p.id = r.project_id WHERE {narrow.sql}",
        {**narrow.bindings, **small_projects.bind_projects(projects)},
    ).fetchall()
    return rows


def _read_candidates(tx: Tx, words: list[str], narrow: VectorFilter) -> list[tuple[int, str]]:
    """Return the ids and texts of the facts with the highest density of matching words. Rare words count more."""
    # Long words are usually rarer.
    chosen = sorted(words, key=lambda word: (word not in CHOICES, -len(word), word))[:_WORDS_LOOKED_UP]
    alternatives = [" ".join(_list_alternatives(word)) for word in chosen]
    weights = shared_words.weigh_rows(tx, alternatives, narrow.projects, rows_per_word=_FACTS_PER_WORD)
    best = sorted(weights, key=weights.__getitem__, reverse=True)[:_CANDIDATES_FILTERED]
    # The rows are sorted before they are filtered, so that the filter runs only until enough have passed.
    candidates: list[Any] = tx.execute(
        f"SELECT r.id, substr(r.content, 1, {COMPARED_CHARS}) FROM (SELECT r.id,"
        " j.value * j.value / octet_length(r.content) AS density FROM json_each(:weights) AS j"
        " CROSS JOIN revision AS r ON r.id = CAST(j.key AS INTEGER) ORDER BY density DESC, r.id DESC LIMIT -1) AS dense"
        " CROSS JOIN revision AS r ON r.id = dense.id CROSS JOIN project AS p ON p.id = r.project_id"
        f" WHERE {narrow.sql} ORDER BY dense.density DESC, dense.id DESC LIMIT {_CANDIDATES_COMPARED}",
        {**narrow.bindings, "weights": msgspec.json.encode({row_id: weights[row_id] for row_id in best}).decode()},
    ).fetchall()
    return candidates


# Groups of competing tools. They show that "We use MySQL" and "The database is PostgreSQL" share a subject.


def _get_canonical_name(word: str) -> str:
    return CHOICES[word][1] if word in CHOICES else word


def _list_alternatives(word: str) -> list[str]:
    return _ALTERNATIVES[CHOICES[word][0]].replace("/", " ").split() if word in CHOICES else [word]


def _has_competing_tools(one: frozenset[str], other: frozenset[str]) -> bool:
    first, second = ({CHOICES[word] for word in words if word in CHOICES} for words in (one, other))
    shared = {subject for subject, _ in first} & {subject for subject, _ in second}
    return any(subject in shared for subject, _ in first ^ second)
