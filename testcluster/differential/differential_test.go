package differential

import (
	"errors"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

// The run of CI: the same episodes every time, or as many of them as begin within its time, but leastEpisodes.
const (
	shortSeed     = 1
	shortEpisodes = 8
	leastEpisodes = 3 // so many reach each kind of transaction that tally.check asks for
)

var shortTime = testsize.Of(25*time.Second, 45*time.Second)

// maxFindings ends a long run.
const maxFindings = 10

// plan says which episodes to run: at least one, with consecutive seeds.
type plan struct {
	seed     uint64
	episodes int // still to run, at most
	optional int // so many of the last ones may be left out for lack of time
	duration time.Duration
	end      time.Time // no episode begins later
}

func planFromEnvironment(t *testing.T) plan {
	p := plan{seed: shortSeed, episodes: shortEpisodes, optional: shortEpisodes - leastEpisodes, duration: shortTime}
	var err error
	if text := os.Getenv("MTM_DIFFERENTIAL"); text != "" {
		p = plan{seed: uint64(time.Now().Unix()), episodes: math.MaxInt, optional: math.MaxInt}
		p.duration, err = time.ParseDuration(text)
		require.NoError(t, err, "MTM_DIFFERENTIAL must be a duration, such as 10m")
	}
	if text := os.Getenv("MTM_DIFFERENTIAL_SEED"); text != "" {
		p.seed, err = strconv.ParseUint(text, 10, 64)
		require.NoError(t, err, "MTM_DIFFERENTIAL_SEED must be a whole number")
	}
	return p
}

// featuresFromEnvironment leaves out the templates that MTM_DIFFERENTIAL_WITHOUT matches, to look past a fault that is known.
func featuresFromEnvironment(t *testing.T, features []feature) (kept []feature) {
	text := os.Getenv("MTM_DIFFERENTIAL_WITHOUT")
	if text == "" {
		return features
	}
	without, err := regexp.Compile(text)
	require.NoError(t, err, "MTM_DIFFERENTIAL_WITHOUT must be a regular expression")
	for _, f := range features {
		if f.templates = slices.DeleteFunc(slices.Clone(f.templates), without.MatchString); len(f.templates) > 0 {
			kept = append(kept, f)
		}
	}
	return kept
}

func TestClusterEqualsPlainServer(t *testing.T) {
	t.Parallel()
	p := planFromEnvironment(t)
	counts := newTally()
	p.end = time.Now().Add(p.duration)
	for findings := 0; findings < maxFindings; {
		if !t.Run(fmt.Sprint("from seed ", p.seed), func(t *testing.T) { p.runEpisodes(t, counts) }) {
			findings++
		}
		if p.over() || counts.transactions == 0 { // what fails before the first transaction would fail with any seed
			break
		}
	}
	if counts.transactions > 0 { // none without PostgreSQL
		t.Log(counts)
		require.NoError(t, counts.check())
	}
}

func (p *plan) over() bool {
	return p.episodes == 0 || p.episodes <= p.optional && time.Now().After(p.end)
}

// runEpisodes runs at least one episode on a new cluster, until a finding or a new node has changed that, or another route is due.
func (p *plan) runEpisodes(t *testing.T, counts *tally) {
	s := &session{servers: startServers(t, kind(p.seed).route()), tally: counts}
	defer s.close(t.Context())
	for more := true; more; more = !p.over() {
		e := &episode{generator: newGenerator(p.seed, featuresFromEnvironment(t, s.servers.features(t))), kind: kind(p.seed), session: s, servers: s.servers}
		p.seed++
		p.episodes--
		if err := e.run(t.Context()); err != nil {
			report(t, e, err)
			return
		}
		if e.addsNode() || kind(p.seed).route() != e.route() {
			return
		}
	}
}

// report fails the test with the finding and the latest SQL, and saves the whole episode.
func report(t *testing.T, e *episode, finding error) {
	t.Helper()
	text := fmt.Sprintf("seed %d: %v\n--- latest SQL, through node %d:\n%s\n", e.kind, finding, e.session.node, strings.Join(e.script[e.latest:], "\n"))
	if errors.Is(finding, errHang) {
		text += e.servers.diagnose(t.Context()) + "\n"
	}
	t.Errorf("%s--- replay: make differential SEED=%d MINUTES=0", text, e.kind)
	file, err := os.CreateTemp("", fmt.Sprintf("mtm-differential-%d-*.sql", e.kind))
	require.NoError(t, err)
	_, err = file.WriteString(strings.Join(e.script, "\n\n") + "\n")
	require.NoError(t, errors.Join(err, file.Close()))
	t.Logf("all SQL of the episode: %s", file.Name())
}
