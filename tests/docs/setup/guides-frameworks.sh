# The items that the guide's graph saves. tests/frameworks runs the Python examples themselves.
python - <<'END'
import cortex
from cortex.integrations.langgraph import CortexStore

with cortex.open("app.db") as memory:
    store = CortexStore(memory, index={"fields": ["text"]})
    store.put(("users", "ana"), "1", {"text": "I like pizza", "kind": "message"})
    store.put(("users", "ana"), "2", {"text": "I live in Graz", "kind": "message"})
END
