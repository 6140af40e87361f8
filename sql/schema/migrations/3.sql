-- These triggers fire also in sessions that set session_replication_role.

ALTER TABLE mtm.setvals ENABLE ALWAYS TRIGGER a_may, ENABLE ALWAYS TRIGGER b_say;
ALTER EVENT TRIGGER "!mtm_rewrite" ENABLE ALWAYS;
