"""The `memory` suite, which measures storing, searching, verification and start-up on temporary databases."""
