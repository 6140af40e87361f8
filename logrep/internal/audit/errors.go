package audit

import (
	"slices"

	"mtm/internal/mtm"
)

func refuse(message, hint string) *mtm.Error {
	return &mtm.Error{Code: mtm.CodeNotSupported, Msg: message, Detail: "The change would apply to this node only, so the transaction is rolled back.", Hint: hint}
}

// ErrUnannounced aborts a transaction whose DDL cannot be replicated, because the records that mtm writes to the WAL before and after each DDL
// statement are missing, unpaired, or forged by the client.
var ErrUnannounced = refuse("DDL that was not announced to the other nodes cannot be replicated",
	"Do not call mtm.announce, and leave event_triggers and mtm's own event triggers as they are.")

var errRewritten = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "a system catalog was rewritten while the transaction changed it", Hint: "The transaction might succeed if retried.",
}

var errLargeAndOwned = refuse("a transaction cannot both change large objects, and drop roles, or drop or reassign what they own",
	"Run DROP ROLE, DROP OWNED and REASSIGN OWNED in a transaction of their own.")

func errChanged(setting string) *mtm.Error {
	return refuse("DDL cannot be replicated after "+setting+" was changed",
		"That setting is mtm's own. Run RESET "+setting+", and no RESET ALL in a function that DDL calls.")
}

// refusal builds the client's error for catalog writes that the other nodes would not repeat. The error names their likeliest cause.
func refusal(writes []*write, f facts) *mtm.Error {
	find := func(is func(*write) bool) catalog {
		if i := slices.IndexFunc(writes, is); i >= 0 {
			return writes[i].catalog
		}
		return ""
	}
	direct := func(c catalog) *mtm.Error {
		hint := "Use the DDL statement that has this effect, or make the change on a direct connection to each node."
		if c == "pg_extension" {
			hint = "Use ALTER EXTENSION. Instead of postgis_extensions_upgrade(), run ALTER EXTENSION postgis UPDATE, and the same for each other extension of PostGIS."
		}
		return refuse("a direct change of system catalog "+string(c)+" cannot be replicated", hint)
	}
	unseen := func(what string) *mtm.Error {
		return refuse("the way in which "+what+" was created or changed cannot be replicated",
			"Run EXPLAIN ANALYZE of SELECT INTO or CREATE TABLE AS by itself, and REASSIGN OWNED by itself or in DO. Leave event_triggers on.")
	}
	switch {
	case find(func(w *write) bool { return w.catalog.ofLargeObjects() }) != "":
		return refuse("a change of a large object by a function that DDL calls cannot be replicated",
			"Change it with INSERT, UPDATE or SELECT, before or after the DDL statement.")
	case find(func(w *write) bool { return w.catalog == pgEventTrigger }) != "":
		return refuse("a change of an event trigger in a function or DO cannot be replicated", "Run the statement by itself.")
	}
	if c := find(func(w *write) bool {
		return f.direct[w.catalog] || f.writing[w.catalog] && !w.catalog.ofRoles() && !w.catalog.describesAnyObject()
	}); c != "" {
		return direct(c)
	}
	switch {
	case find(func(w *write) bool { return w.catalog.in(pgClass, pgAttribute) }) != "":
		return unseen("a table")
	case find(func(w *write) bool { return w.catalog == pgNamespace }) != "":
		return unseen("a schema")
	case find(func(w *write) bool { return w.catalog == pgTablespace }) != "":
		return refuse("this change of a tablespace's owner or privileges cannot be replicated", "Run the statement by itself, outside any function or DO.")
	case find(func(w *write) bool { return w.catalog.ofRoles() || w.catalog == pgShdepend && f.writing[pgDatabase] }) != "":
		return refuse("this change of roles, or of a replicated database's properties, cannot be replicated",
			"Call the function from a DO block, before any COMMIT, and not from DDL, a cursor or a deferred trigger.")
	case find(func(w *write) bool { return w.catalog == pgIndex && w.updates() }) != "":
		return refuse("the index that CLUSTER has marked cannot be replicated", "Run CLUSTER ... USING by itself, in a transaction that is not read-only.")
	case f.writing[writes[0].catalog] && writes[0].catalog != pgShdepend:
		return direct(writes[0].catalog)
	}
	return unseen("an object in " + string(writes[0].catalog))
}
