package statement

import (
	"regexp"

	t "github.com/pganalyze/pg_query_go/v6"
)

// slotChangers are the functions that drop, move or consume the replication slot or origin that their first argument names.
var slotChangers = map[string]bool{
	"pg_drop_replication_slot": true, "pg_replication_slot_advance": true, "pg_logical_slot_get_changes": true, "pg_logical_slot_get_binary_changes": true,
	"pg_replication_origin_drop": true, "pg_replication_origin_advance": true,
}

var ownSlot = regexp.MustCompile(`^mtm(_|$)`)

// slots refuses a statement that changes a slot or origin of mtm's, named by a constant. PostgreSQL refuses that only while it is in use.
func slots(w words, s *Statement) {
	if s.Kind != Read && s.Kind != Write {
		return
	}
	for i := range w.Tokens {
		if w.At(i+1) != '(' {
			continue
		}
		if function, _ := w.value(i); !slotChangers[function] {
			continue
		}
		argument := i + 2
		if w.Among(argument+1, t.Token_EQUALS_GREATER, t.Token_COLON_EQUALS) {
			argument += 2
		}
		if name, _ := w.constant(argument); ownSlot.MatchString(name) {
			s.Kind, s.Flags, s.Code = Refused, 0, "42501"
			s.Why, s.Hint = "permission denied: \""+name+"\" is reserved for mtm", "Replication depends on it. To take a node out of the cluster, use mtmctl drop-node."
			return
		}
	}
}
