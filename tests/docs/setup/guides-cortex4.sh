mkdir -p ~/.cortex
python - <<'PYTHON'
import sqlite3
from pathlib import Path

sqlite3.connect(Path.home() / ".cortex" / "cortex.db").executescript("""
    CREATE TABLE facts (id INTEGER PRIMARY KEY, project, content, fact_type, tags, valid_from, valid_until);
    INSERT INTO facts VALUES (42, 'shop', 'Invoices go out on the 3rd', 'decision', '[]', '2025-10-01 08:00:00', NULL);
""")
PYTHON
