package payload

import "bytes"

// PrefixDerive is the prefix of the logical messages that let other nodes reproduce what PostgreSQL derives from a row. A JSON object has the
// settings under which the following rows were written, with null for a setting that the session did not have. A JSON array has the generated values
// of the preceding row. Releases up to 0.3.0 ignore both.
const PrefixDerive = "mtm.derive"

// IsDerive reports whether f holds the session settings under which the following rows were written, or a row's generated values (PrefixDerive).
func (f Frame) IsDerive() bool { return f.hasPrefix(PrefixDerive) }

// derivesInAnySession reports whether f holds a row's generated values, or settings for applying the following rows, that any apply session can use
// whatever it has run before. That is false if a custom setting must be undefined (JSON null), because a session cannot undefine one that it has set.
func (f Frame) derivesInAnySession() bool {
	return f.IsDerive() && !bytes.Contains(f.Body, []byte(": null"))
}
