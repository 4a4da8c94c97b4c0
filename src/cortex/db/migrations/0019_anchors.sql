-- The revisions that cite code. A search for a path reads only these (memory/anchors/stored.py).

CREATE INDEX revision_anchored ON revision (project_id) WHERE instr(meta, '"cortex.anchors"');
