package schema

import (
	"fmt"
	"regexp"

	"mtm/internal/pg/pgname"
)

// captureName is the application_name of mtmd's replication connection, by which PostgreSQL would choose it as a standby.
const captureName = "mtm_capture"

// standbyName is one word of synchronous_standby_names.
var standbyName = regexp.MustCompile(`"(?:[^"]|"")*"|[^\s,()"]+`)

// CheckStandbys tells what a value of synchronous_standby_names means for a node. It is fatal if it matches mtmd's own replication connection.
func CheckStandbys(names string) CheckResult {
	r := CheckResult{Name: "synchronous_standby_names", OK: names == "", Severity: Warning, Detail: fmt.Sprintf("synchronous_standby_names = '%s'", names)}
	if r.OK {
		return r
	}
	r.Fix = "Each commit will wait for that standby, too, on this node. If that is not wanted: " + reload(r.Name, "''")
	for _, word := range standbyName.FindAllString(names, -1) {
		if word, _ = pgname.Unquote(word); word == "*" || pgname.SameFolded(word, captureName) {
			r.Severity = Fatal
			r.Detail += " makes mtmd's own replication connection (" + captureName + ") a synchronous standby: commits wait for it, and may not wait for a real standby"
			r.Fix = "List the real standbys by their application_name, or: " + reload(r.Name, "''")
			break
		}
	}
	return r
}
