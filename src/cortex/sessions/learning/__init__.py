"""Learning from agent sessions: a language model finds the lasting statements, and Cortex checks them."""
