package gateway

// mtm.check_commit() refuses a transaction that changed what the other nodes would not hear of. It runs before the end of each transaction
// that has an id, together with statements that are sent anyway: injEmit's place on the way to PREPARE or to being held open, and the second
// look at the locks before a plain commit.

// checked is the variant of a statement that also calls mtm.check_commit().
var checked = map[injected]injected{injEmit: injEmitChecked, injLocks: injLocksChecked}

// withCheck is which, with the check if schema mtm has it. It has not before a cluster is made, nor between the start of a newer mtmd and
// its upgrade of the schema; only then is PostgreSQL asked each time.
func (s *Server) withCheck(which injected) injected {
	if s.own == nil {
		return which
	}
	if !s.hasCheck.Load() {
		found, err := s.own.holds("SELECT to_regprocedure('mtm.check_commit()') IS NOT NULL")
		if err == nil && !found {
			return which
		}
		s.hasCheck.Store(found)
	}
	return checked[which]
}
