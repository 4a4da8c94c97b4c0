"""Finding the facts that wait for review, and remembering the decisions about them."""
