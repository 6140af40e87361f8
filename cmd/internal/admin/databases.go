package admin

// DatabaseState says whether a database is replicated.
type DatabaseState string

// The values of DatabaseState.
const (
	Replicated   DatabaseState = "replicated"
	Excluded     DatabaseState = "excluded"     // it is local on purpose
	Unreplicated DatabaseState = "unreplicated" // it is local, and a write through a gateway gets a warning
)

// Database is an element of the answer to the method "databases".
type Database struct {
	Name  string        `json:"name"`
	State DatabaseState `json:"state"`
}

// Exclusion is the request of the method "exclude_database".
type Exclusion struct {
	Name   string `json:"name"`
	Undo   bool   `json:"undo"`
	DryRun bool   `json:"dry_run"`
}
