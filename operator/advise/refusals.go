package advise

import (
	"slices"
	"strings"
)

// These matchers find what the manual's pages on DDL, functions and transactions list as refused.

// starts is like begins, also after a computed piece of dynamic SQL, which may have been a condition or another statement.
func (w words) starts(i int, keywords ...string) bool {
	return (w.begins(i, keywords...) || w.is(i, keywords...) && w.is(i-1, "_")) && i+1 < len(w) && !w.is(i+1, ":=", "=")
}

func definesPermanent(w words, i int) bool {
	return w.starts(i, "create", "alter", "drop", "grant", "revoke", "comment") && !createsTemporary(w, i+1)
}

func createsTemporary(w words, i int) bool {
	return w.is(i, "temp", "temporary") && w.is(i+1, "table", "view", "sequence")
}

// unseenDDL matches DDL that is replicated only if the client sends it.
func unseenDDL(w words, i int) bool {
	return w.starts(i, "create", "alter", "drop") && w.phrase(i+1, "event", "trigger") ||
		w.starts(i, "explain") && w.ahead(i).mentions("analyze") && w.ahead(i).some(phrase("create", "table"))
}

// sets matches SET and set_config.
func sets(setting, value string) matcher {
	return func(w words, i int) bool {
		return w.says(i, setting) && w.is(i+1, "=", "to", ",") && w.says(i+2, value)
	}
}

// written is the index of the table that a statement at word i writes, or -1.
func (w words) written(i int) int {
	switch {
	case w.is(i, "insert", "merge") && w.is(i+1, "into"), w.phrase(i, "delete", "from"):
		return i + 2
	case w.is(i, "update") && !w.is(i-1, "for", "key", "on"), w.starts(i, "truncate"):
		return i + 1
	}
	return -1
}

func writes(w words, i int) bool { return w.written(i) >= 0 }

// catalogs lacks pg_statistic, which may be written. A user's table may begin with pg_ too.
var catalogs = strings.Fields(`aggregate am amop amproc attrdef attribute auth_members authid cast class collation constraint conversion database
	db_role_setting default_acl depend description enum event_trigger extension foreign_data_wrapper foreign_server foreign_table index inherits
	init_privs language largeobject largeobject_metadata namespace opclass operator opfamily parameter_acl partitioned_table policy proc
	publication publication_namespace publication_rel range rewrite seclabel sequence shdepend shdescription shseclabel statistic_ext subscription
	subscription_rel tablespace transform trigger ts_config ts_config_map ts_dict ts_parser ts_template type user_mapping`)

func (w words) namesCatalog(i int) bool {
	for w.is(i, "table", "only", ".") || w.names(i, "pg_catalog") {
		i++
	}
	name, system := strings.CutPrefix(w.at(i).text, "pg_")
	return system && slices.Contains(catalogs, name)
}

func writesCatalog(w words, i int) bool { return w.namesCatalog(w.written(i)) }

func locksCatalog(w words, i int) bool { return w.begins(i, "lock") && w.namesCatalog(i+1) }

// setsOnlyEstimates reports whether an UPDATE assigns nothing but the planner's numbers in pg_class.
func setsOnlyEstimates(w words) bool {
	return w.is(0, "update") && !w.some(func(w words, i int) bool {
		return w.is(i-1, "set", ",") && w.is(i+1, "=") && !w.names(i, "reltuples", "relpages", "relallvisible", "relallfrozen")
	})
}
