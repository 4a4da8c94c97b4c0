"""`cortex learn`: a language model finds the lasting statements in a user's sessions, and Cortex checks them."""
