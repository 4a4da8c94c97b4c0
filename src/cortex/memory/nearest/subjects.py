"""Groups of competing tools. They show that "We use MySQL" and "The database is PostgreSQL" share a subject."""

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


def get_canonical_name(word: str) -> str:
    return CHOICES[word][1] if word in CHOICES else word


def list_alternatives(word: str) -> list[str]:
    return _ALTERNATIVES[CHOICES[word][0]].replace("/", " ").split() if word in CHOICES else [word]


def has_competing_tools(one: frozenset[str], other: frozenset[str]) -> bool:
    first, second = ({CHOICES[word] for word in words if word in CHOICES} for words in (one, other))
    shared = {subject for subject, _ in first} & {subject for subject, _ in second}
    return any(subject in shared for subject, _ in first ^ second)
