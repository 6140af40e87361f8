package payload

import "bytes"

// PrefixDerive is the prefix of the logical messages that let other nodes reproduce values that depend on session settings, such as generated columns
// and index expressions. A JSON object has the settings under which the following rows were written, with null for a setting that the session did not
// have. A JSON array has the generated values of the preceding row.
const PrefixDerive = "mtm.derive"

// IsDerive reports whether f holds the session settings under which the following rows were written, or a row's generated values (PrefixDerive).
func (f Frame) IsDerive() bool { return f.hasPrefix(PrefixDerive) }

// derivesInAnySession reports whether f holds generated values or session settings that still allow merging its transaction with others in one apply
// session. That is false if the client's session lacked a custom setting (JSON null), because a session cannot undefine one that it has set.
func (f Frame) derivesInAnySession() bool {
	return f.IsDerive() && !bytes.Contains(f.Body, []byte(": null"))
}
