package schema

// workForMtm marks the transaction as mtm's own, which mtm.end_lock_holders then spares: see mtm.works_for_mtm.
const workForMtm = `DO 'BEGIN IF to_regclass(''mtm.said'') IS NOT NULL THEN LOCK TABLE mtm.said IN ROW SHARE MODE; END IF; END'`
