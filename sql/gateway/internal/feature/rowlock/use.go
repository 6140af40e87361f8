package rowlock

import "sync/atomic"

// use is a transaction's entry in the SoleLocker. It takes no mutex, because it begins under the session's.
type use struct {
	done atomic.Pointer[func()]
	// inTrial is true while a statement may be undone by a rollback, and keep its cluster-wide locks for the next run.
	inTrial atomic.Bool
}

func (f *Feature) beginUse(hurried bool) {
	done := f.Sole.Use(hurried)
	f.use.inTrial.Store(true)
	if earlier := f.use.done.Swap(&done); earlier != nil {
		(*earlier)()
	}
	f.holding.Store(true)
}

// end follows the end of a transaction, and reports whether the use has ended with it.
func (u *use) end() bool {
	if u.inTrial.Load() {
		return false
	}
	if done := u.done.Swap(nil); done != nil {
		(*done)()
	}
	return true
}
