package mtm

// UsersSlot is the SQL condition that a row of pg_replication_slots is a user's logical slot, temporary or not. It leaves out only
// the names that mtm gives its own, so that a slot such as mtm_feed counts.
const UsersSlot = `(slot_type OPERATOR(pg_catalog.=) 'logical' AND slot_name OPERATOR(pg_catalog.!~) '^mtm(_2|_follower_[0-9]+)?$')`
