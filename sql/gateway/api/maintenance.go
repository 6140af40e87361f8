package api

import (
	"context"
	"strings"
	"time"

	"mtm/internal/mtm"
)

// HiddenIndex describes an index that is hidden from users while the nodes build or drop it concurrently. All texts are UTF-8.
type HiddenIndex struct {
	// ID is the 16 hex digits in the index's temporary name, such as _mtm_build_ID. The index has the user's name only while it is usable on all
	// nodes.
	ID     string `json:"-"`
	PID    int32  `json:"-"`      // the PostgreSQL process of the session that waits for the index
	Schema string `json:"schema"` // the name of the index's schema, quoted for use in SQL
	Table  string `json:"table"`  // the name of the index's table, schema-qualified and quoted for use in SQL

	// Text is the client's statement without CONCURRENTLY. The fields after it are the role and the settings under which it runs.
	Text        string            `json:"text"`
	Role        string            `json:"role"`
	SessionUser string            `json:"session_user"`
	SearchPath  string            `json:"search_path"`
	Settings    map[string]string `json:"settings"`
	LockTimeout time.Duration     `json:"lock_timeout"` // the session's lock_timeout; 0 means no limit
}

// RejectsDefinition reports whether a build that failed with this SQLSTATE was refused for its text or its privileges.
func RejectsDefinition(code string) bool {
	return strings.HasPrefix(code, "42") || strings.HasPrefix(code, "3F") || code == mtm.CodeNotSupported
}

// Reindex is a REINDEX CONCURRENTLY, which each node runs by itself, outside any transaction. Nodes send it to each other as JSON.
type Reindex struct {
	Text        string `json:"text"`
	Role        string `json:"role"`
	SessionUser string `json:"session_user"`
	SearchPath  string `json:"search_path"`
	// Settings is a JSON object of the settings that an index's functions may read.
	Settings string `json:"settings,omitempty"`
	// Tuning is a JSON object of the session's settings for memory, temporary files and the like, or empty.
	Tuning string `json:"tuning,omitempty"`
}

// Analyze holds the ANALYZE statements of one transaction, and the identity and settings of the session that ran them.
type Analyze struct {
	// Statements are the texts of the ANALYZE statements, in ClientEncoding. Each names at most one table.
	Statements     []string
	ClientEncoding string
	SessionUser    string
	// Role is the session's value of the setting role (SET ROLE). The value "none" means that the statements run as SessionUser.
	Role     string
	Settings map[string]string // the session's settings that ANALYZE depends on
}

// Indexes builds and drops indexes on all members for CREATE INDEX and DROP INDEX CONCURRENTLY. Such an index is hidden from users meanwhile.
type Indexes interface {
	// Build makes every member build the index under an internal name, and marked invalid so that no query uses it. It returns when all have done so;
	// ctx bounds only that wait. After release is called, or a failure, each node drops the index unless it has been given the user's name.
	Build(ctx context.Context, x HiddenIndex) (release func(), err *mtm.Error)
	// Drop waits until every reachable member has dropped the index x, or until ctx ends. The index has an internal name and is unused by queries: it
	// is left from a failed build, or from a DROP INDEX CONCURRENTLY.
	Drop(ctx context.Context, x HiddenIndex)
}
