-- The name of the API key whose checks admit proposals to a reviewed project (memory/admission/checker.py).
ALTER TABLE admission_policy ADD COLUMN checker TEXT;
