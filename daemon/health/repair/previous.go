package repair

// This file reads what a node of release 0.7.0 says of damage. That release does not tell in which databases it lies.

import (
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// namesNoDatabase reports whether s comes from such a node. Its damage may be in any database.
func namesNoDatabase(s *mtmpb.DamageState) bool { return len(s.GetDatabases()) == 0 }

// databaseOfTable finds the database of a drift that the scrub of such a node has reported. Only a table names one.
func databaseOfTable(d *mtmpb.Drift) (_ mtm.DatabaseID, found bool) {
	return mtm.DatabaseID(d.GetTable().GetDatabase()), d.GetTable().GetTable() != ""
}
