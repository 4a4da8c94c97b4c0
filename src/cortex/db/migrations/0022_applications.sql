-- Dialogue windows have no vectors of their own (memory/search/dialogue_windows.py). Theirs would keep traces of a
-- neighbour that is erased later. The segments have their sign bits, and are packed again in the background.
DELETE FROM vector_segment WHERE EXISTS (SELECT 1 FROM vector WHERE kind = 2);
DELETE FROM vector WHERE kind = 2;
DELETE FROM vector_sidecar WHERE kind = 2;
DELETE FROM pending WHERE task = 2;
