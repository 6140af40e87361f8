package payload

import (
	"bytes"

	"mtm/internal/mtm"
	"mtm/logrep/pgoutput"
)

// PrefixDatabase is the prefix of the logical message that makes every node create, rename or drop a database. Only the SQL function
// mtm.apply_database and the daemon read its content.
const PrefixDatabase = "mtm.database"

// DatabaseOrder returns the message in the transaction p that makes every node create, rename or drop a database, if there is one. Such a message is
// always alone in a small transaction of the cluster's main (home) database.
func DatabaseOrder(p mtm.Payload) (order string, found bool) {
	if !p.Has(mtm.PayloadDDL) || p.Database != mtm.HomeDatabase || !bytes.Contains(p.Data, []byte(PrefixDatabase)) {
		return "", false
	}
	in, err := OpenInline(p.Data)
	if err != nil {
		return "", false
	}
	var parser pgoutput.Parser
	for f, err := in.Next(); err == nil; f, err = in.Next() {
		if f.Kind != 'M' {
			continue
		}
		m, _ := parser.Parse(f.Kind, f.Body) // a malformed message fails later, when it is applied
		if l, is := m.(*pgoutput.Logical); is && l != nil && l.Prefix == PrefixDatabase {
			return string(l.Content), true
		}
	}
	return "", false
}
