package admin

import (
	"fmt"
	"strings"
)

// AddProgress is how far the copy for a new node is.
type AddProgress struct {
	Phase string `json:"phase"` // schema, rows, indexes, joining, catching up, or retry
	Donor int    `json:"donor"` // the node that is copied
	Bytes int64  `json:"bytes"` // of rows, copied; while catching up: still to come
	Total int64  `json:"total"` // about, on the donor's disk
	Parts int    `json:"parts"` // of tables, copied
	All   int    `json:"all"`
	Note  string `json:"note,omitempty"`

	Database string `json:"database,omitempty"` // that is being copied; empty: the home

	Rehearsal bool `json:"-"` // the copy is only rehearsed
}

// ProgressLine is p in words.
func ProgressLine(p AddProgress) string {
	source := fmt.Sprint("node ", p.Donor)
	if p.Database != "" {
		source = fmt.Sprintf("database %q of %s", p.Database, source)
	}
	verb := "copying"
	if p.Rehearsal {
		verb = "rehearsing a copy of"
	}
	switch p.Phase {
	case "rows":
		return fmt.Sprintf("%s %s: %s of about %s, %d of %d parts", verb, source, Size(p.Bytes), Size(p.Total), p.Parts, p.All)
	case "catching up":
		return fmt.Sprintf("catching up: %s behind", Size(p.Bytes))
	case "retry":
		return "restarting the copy: " + strings.ReplaceAll(p.Note, "\n", " ")
	case "joining":
		return "the copy is complete"
	}
	if p.Note != "" {
		return fmt.Sprintf("%s %s: warning: %s", verb, source, p.Note)
	}
	return fmt.Sprintf("%s %s: %s", verb, source, p.Phase)
}

// Size is a number of bytes in words, as pg_size_pretty gives it.
func Size(n int64) string {
	switch {
	case n >= 10<<30:
		return fmt.Sprintf("%d GB", n>>30)
	case n >= 10<<20:
		return fmt.Sprintf("%d MB", n>>20)
	}
	return fmt.Sprintf("%d kB", (n+1023)>>10)
}
