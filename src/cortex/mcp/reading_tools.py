"""Tools by name, for who loads no operations; made by `make methods` from the operations."""

# Tools of the smallest set that only read, and soon have an answer.
READING_TOOLS = frozenset({"cortex_recall", "cortex_search", "cortex_show"})
