package payload

import "bytes"

// PrefixDerive is the prefix of the message with the settings under which the rows behind it were written, as a JSON object. A setting that
// the session did not have is null. Or it is a JSON array with the generated values of the row before it.
// Releases up to 0.3.0 pass it over.
const PrefixDerive = "mtm.derive"

// IsDerive reports whether f holds such a message.
func (f Frame) IsDerive() bool { return f.hasPrefix(PrefixDerive) }

// derivesInAnySession reports whether f holds settings that any session can take on. None can forget a setting of an application.
func (f Frame) derivesInAnySession() bool {
	return f.IsDerive() && !bytes.Contains(f.Body, []byte(": null"))
}
