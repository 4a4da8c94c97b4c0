-- Expiry and attribution of API keys, a hub's devices, and users' decisions about imported text.

-- An API key is refused from this time on. NULL: it does not expire.
ALTER TABLE api_key ADD COLUMN expires_at TEXT;
