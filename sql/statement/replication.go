package statement

import (
	"regexp"
	"strconv"
	"strings"

	"mtm/internal/mtm"
)

// SlotAction is what a command of the replication protocol does.
type SlotAction uint8

// The actions.
const (
	OtherAction SlotAction = iota
	CreatesSlot            // one that is not temporary
	StreamsSlot
	DropsSlot
)

// Replication is a command of the replication protocol.
type Replication struct {
	Action  SlotAction
	Slot    string     // empty: it names none
	Start   mtm.LSN    // StreamsSlot: the consumer's position; 0: it has none
	Refusal *mtm.Error // nil: it may run in a cluster
}

// A walsender tells a command from SQL by its first word, which is in upper case. Commands have no comments.
const slotName = `\s+("[^"]+"|\w+)`

var (
	slotless    = regexp.MustCompile(`^\s*(?:IDENTIFY_SYSTEM|TIMELINE_HISTORY)\b`)
	slotCommand = regexp.MustCompile(`^\s*(DROP|ALTER|READ)_REPLICATION_SLOT` + slotName + `(?:[\s;(]|$)`)
	slotCreate  = regexp.MustCompile(`^\s*CREATE_REPLICATION_SLOT` + slotName + `\s+(TEMPORARY\s+)?LOGICAL\b`)
	slotStream  = regexp.MustCompile(`^\s*START_REPLICATION\s+SLOT` + slotName + `\s+LOGICAL\s+([[:xdigit:]]{1,8})/([[:xdigit:]]{1,8})(?:[\s;(]|$)`)
	// originFilter finds the options by which pgoutput and test_decoding leave out transactions that have a replication origin.
	originFilter = regexp.MustCompile(`(?i)[(,]\s*(?:"?origin"?\s*'none'|"only-local"\s*(?:[,)]|'(?:[ty1]|on)))`)
)

// ParseReplication reads a command of logical replication. ok is false for all else: SQL, physical replication, and what is malformed.
func ParseReplication(text string) (r Replication, ok bool) {
	if m := slotCommand.FindStringSubmatch(text); m != nil {
		if r.Slot = identifier(m[2]); m[1] == "DROP" {
			r.Action = DropsSlot
		}
	} else if m := slotCreate.FindStringSubmatch(text); m != nil {
		if r.Slot = identifier(m[1]); m[2] == "" {
			r.Action = CreatesSlot
		}
	} else if m := slotStream.FindStringSubmatch(text); m != nil {
		start, _ := strconv.ParseUint(m[2]+strings.Repeat("0", 8-len(m[3]))+m[3], 16, 64) // the pattern admits only numbers
		r = Replication{Action: StreamsSlot, Slot: identifier(m[1]), Start: mtm.LSN(start)}
	} else {
		return r, slotless.MatchString(text)
	}
	if ownSlot.MatchString(r.Slot) {
		r.Refusal = &mtm.Error{Code: "42501", Msg: `permission denied: "` + r.Slot + `" is reserved for mtm`, Hint: "Use a slot whose name does not begin with mtm."}
	}
	return r, r.Slot != ""
}

// FiltersOrigins reports whether a START_REPLICATION asks only for the transactions that have no replication origin.
func FiltersOrigins(text string) bool { return originFilter.MatchString(text) }
