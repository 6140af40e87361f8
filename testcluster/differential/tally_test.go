package differential

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Below these shares, in percent, a run compares little more than error codes.
const (
	leastSucceeded = 85 // of statements
	leastCommitted = 60 // of transactions
)

// tally counts what a run has covered.
type tally struct {
	succeeded, failed int // statements
	repeats           int
	transactions      int
	outcomes          map[outcome]int
	large, whileAway  int            // committed transactions
	features          map[string]int // statements of committed transactions
	refusals          map[string]int
}

func newTally() *tally {
	return &tally{outcomes: map[outcome]int{}, features: map[string]int{}, refusals: map[string]int{}}
}

func (t *tally) answered(a answer) {
	t.succeeded += len(a.results)
	if a.err != nil {
		t.failed++
	}
}

func (t *tally) refuse(r refusal) {
	t.failed++
	t.refusals[r.cites]++
}

func (t *tally) ended(txn transaction, result outcome, nodeAway bool, user string) {
	t.transactions++
	t.outcomes[result]++
	if result != committed {
		return
	}
	if nodeAway {
		t.whileAway++
	}
	if strings.Contains(txn.unspelt(), "fixture.ballast") {
		t.large++
	}
	if user != "" {
		t.features[ordinaryRoles]++
	}
	for _, r := range txn {
		if r.statements[0].then.restarts() {
			t.features[streamRestarts]++
		}
		for _, s := range r.statements {
			for _, name := range s.features {
				t.features[name]++
			}
		}
	}
}

func percent(part, whole int) int { return 100 * part / max(whole, 1) }

// check returns an error if the run proves little.
func (t *tally) check() error {
	if share := percent(t.succeeded, t.succeeded+t.failed); share < leastSucceeded {
		return fmt.Errorf("only %d%% of the statements succeeded, and %d%% must", share, leastSucceeded)
	}
	if share := percent(t.outcomes[committed], t.transactions); share < leastCommitted {
		return fmt.Errorf("only %d%% of the transactions committed, and %d%% must", share, leastCommitted)
	}
	for _, kind := range []string{largeValues, caughtErrors, streamRestarts, ordinaryRoles, largeObjects, derivedValues, movedSequences, committingCalls} {
		if t.features[kind] == 0 && t.transactions >= leastEpisodes*episodeLength {
			return fmt.Errorf("none of %d transactions committed with %s", t.transactions, kind)
		}
	}
	return nil
}

func (t *tally) String() string {
	return fmt.Sprintf("%d statements, %d%% succeeded; %d transactions, %d%% committed (%d above the streaming threshold, %d with a node away), "+
		"%d refused, %d repeats\ncommitted: %s\nrefused: %s",
		t.succeeded+t.failed, percent(t.succeeded, t.succeeded+t.failed), t.transactions, percent(t.outcomes[committed], t.transactions),
		t.large, t.whileAway, t.outcomes[refused], t.repeats, listCounts(t.features), listCounts(t.refusals))
}

func listCounts(counts map[string]int) string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		all = append(all, fmt.Sprintf("%s (%d)", name, counts[name]))
	}
	return strings.Join(all, "; ")
}
