"""`cortex check`, which tests facts against the repository and past sessions."""
