"""The documented formats of keys and tokens, which are recognized in any context."""

import functools
import re

# The time is linear for any input: a match starts only at the beginning of a run of letters, digits, dashes and `_`,
# and repeats are possessive.
_FORMS: tuple[tuple[str, str], ...] = (
    ("AWS access key", r"(?:AKIA|ASIA|ABIA|ACCA)[A-Z2-7]{16}"),
    ("GitHub token", r"gh[opsur]_[A-Za-z0-9]{36,}+|github_pat_\w{40,}+"),
    ("GitLab token", r"gl(?:pat|ptt|dt|rt|cbt|soat|ft|oas|imt|agent|ffct)-[\w-]{20,}+"),
    ("Google API key", r"AIza[\w-]{35}"),
    ("Google OAuth credential", r"GOCSPX-[\w-]{20,}+|ya29\.[\w-]{20,}+"),
    ("Slack token", r"xox[a-z]-[\w-]{20,}+|xapp-[\w-]{20,}+"),
    ("Slack webhook", r"hooks\.slack\.com/(?:services|workflows|triggers)/\w{8,}+/\w{8,}+/\w{16,}+"),
    ("Discord webhook", r"discord(?:app)?\.com/api/webhooks/[0-9]{16,}+/[\w-]{40,}+"),
    ("Discord token", r"[MNO][\w-]{22,28}+\.[\w-]{6}\.[\w-]{27,}+"),
    ("Stripe key", r"[rs]k_(?:live|test|org)_\w{16,}+|whsec_[\w+/=-]{24,}+"),
    ("Anthropic key", r"sk-ant-[\w-]{20,}+"),
    ("OpenAI key", r"sk-(?:proj|svcacct|admin|None)-[\w-]{20,}+|sk-[A-Za-z0-9]{32,}+"),
    ("OpenRouter key", r"sk-or-v1-[0-9a-f]{64}"),
    ("SendGrid key", r"SG\.[\w-]{16,32}+\.[\w-]{32,}+"),
    ("Twilio key", r"SK[0-9a-f]{32}"),
    ("Mailgun key", r"key-[0-9a-f]{32}"),
    ("Mailchimp key", r"[0-9a-f]{32}-us[0-9]{1,2}"),
    ("npm token", r"npm_[A-Za-z0-9]{36}"),
    ("PyPI token", r"pypi-AgE[\w-]{50,}+"),
    ("RubyGems key", r"rubygems_[0-9a-f]{48}"),
    ("Docker token", r"dckr_(?:pat|oat)_[\w-]{24,}+"),
    ("Hugging Face token", r"(?:hf|api_org)_[A-Za-z]{34}"),
    ("DigitalOcean token", r"do[opr]_v1_[0-9a-f]{64}"),
    ("Shopify token", r"shp(?:at|ca|pa|ss|tka)_[0-9a-fA-F]{32}"),
    ("Square token", r"sq0(?:atp|csp|idp)-[\w-]{22,}+|EAAA[\w-]{60}"),
    ("Databricks token", r"dapi[0-9a-f]{32}"),
    ("Heroku key", r"HRKU-[\w-]{36,}+"),
    ("Atlassian token", r"AT(?:ATT|CTT|BB)[\w-]{24,}+"),
    ("Notion token", r"ntn_[A-Za-z0-9]{40,}+|secret_[A-Za-z0-9]{43}"),
    ("Linear key", r"lin_(?:api|oauth)_[A-Za-z0-9]{40,}+"),
    ("New Relic key", r"NRAK-[A-Z0-9]{27}"),
    ("Grafana token", r"gl(?:sa|c)_[\w+/=-]{32,}+"),
    ("Sentry token", r"sntr(?:ys|yu)_[\w+/=-]{40,}+"),
    ("Vault token", r"hv[bsr]\.[\w-]{24,}+"),
    ("Doppler token", r"dp\.(?:pt|st|ct|sa|scim|audit)\.[\w.-]{40,}+"),
    ("Postman key", r"PMAK-[0-9a-f]{24}-[0-9a-f]{34}"),
    ("Supabase key", r"sb(?:p|_secret)_[\w-]{28,}+"),
    ("Groq key", r"gsk_[A-Za-z0-9]{40,}+"),
    ("xAI key", r"xai-[A-Za-z0-9]{60,}+"),
    ("Replicate token", r"r8_[A-Za-z0-9]{37}"),
    ("Perplexity key", r"pplx-[A-Za-z0-9]{40,}+"),
    ("Telegram token", r"(?:bot)?[0-9]{8,10}:AA[\w-]{33}"),
    ("Azure client secret", r"[\w~.-]{3}[0-9]Q~[\w~.-]{31,34}+"),
    ("age key", r"AGE-SECRET-KEY-1[A-Z0-9]{58}"),
    ("Airtable token", r"pat[A-Za-z0-9]{14}\.[0-9a-f]{64}"),
    ("Figma token", r"figd_[\w-]{40,}+"),
    ("Pulumi token", r"pul-[0-9a-f]{40}"),
    ("Brevo key", r"xkeysib-[0-9a-f]{64}-[A-Za-z0-9]{16}"),
    ("Alibaba Cloud key", r"LTAI[A-Za-z0-9]{12,26}+"),
    ("1Password token", r"ops_eyJ[\w-]{100,}+"),
    ("CircleCI token", r"CCI(?:PAT|PRJ)_[A-Za-z0-9]{22}_[0-9a-f]{40}"),
    ("Azure shared access signature", r"sig=[A-Za-z0-9%]{43,}+(?<=%3[Dd])"),
    ("Zapier webhook", r"hooks\.zapier\.com/hooks/catch/[0-9]{4,}+/\w{6,}+"),
    ("Cortex API key", r"ctx_(?=[a-z0-9_-]{0,42}+[A-Z])[\w-]{43}"),
    ("JSON web token", r"eyJ[\w-]{10,}+\.eyJ[\w-]{10,}+\.[\w-]{10,}+"),
)


@functools.cache
def get_token_pattern() -> re.Pattern[str]:
    """Return the pattern for all formats. It is compiled on first use, since that takes milliseconds."""
    # The regex engine quickly skips branches that begin with a literal. Capturing groups would prevent that, so
    # `identify_token` finds the kind in a second pass. A letter after a backslash is an escape, not part of the token.
    return re.compile(rf"(?<!(?<!\\)[\w-])(?:{'|'.join(form for _, form in _FORMS)})(?![\w-])", re.ASCII)


def identify_token(text: str, start: int) -> str:
    return next(kind for kind, form in _FORMS if re.compile(rf"(?:{form})(?![\w-])", re.ASCII).match(text, start))
