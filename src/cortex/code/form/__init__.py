"""The intermediate representation (IR, `form` in names) that every language is lowered to, and its builder."""
