-- A host checks the schema only when it starts, so this constraint stops the writes of one that is still running.
-- Every write first offers a new row, which has its host's protocol and no stamp yet. Saved rows always pass.
ALTER TABLE cortex.chain ADD COLUMN protocol integer NOT NULL DEFAULT 1;
ALTER TABLE cortex.chain ADD CONSTRAINT upgrade_cortex_on_this_host CHECK (stamp <> 0 OR protocol >= 2) NOT VALID;
