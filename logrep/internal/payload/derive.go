package payload

import "bytes"

// PrefixDerive is the prefix of two kinds of message. A JSON object has the settings under which the following rows were written, with null for
// a setting that the session did not have. A JSON array has the generated values of the preceding row. Releases up to 0.3.0 ignore both.
const PrefixDerive = "mtm.derive"

// IsDerive reports whether f holds a logical message with PrefixDerive.
func (f Frame) IsDerive() bool { return f.hasPrefix(PrefixDerive) }

// derivesInAnySession reports whether f holds a PrefixDerive message that any session can adopt. A null setting rules that out, because a
// session cannot unset an application's custom setting once it has it.
func (f Frame) derivesInAnySession() bool {
	return f.IsDerive() && !bytes.Contains(f.Body, []byte(": null"))
}
