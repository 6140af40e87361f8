package differential

import (
	"errors"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/testsize"
)

// The run of make test: the same episodes every time, or as many of them as begin within its time, but leastEpisodes.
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

func TestClusterEqualsPlainServer(t *testing.T) {
	t.Parallel()
	p := planFromEnvironment(t)
	counts := newTally()
	p.end = time.Now().Add(p.duration)
	for findings := 0; findings < maxFindings; findings++ { // a finding may leave the nodes different, so a new cluster follows it
		passed := t.Run(fmt.Sprint("from seed ", p.seed), func(t *testing.T) { p.runEpisodes(t, counts) })
		if passed || p.over() || counts.transactions == 0 { // what fails before the first transaction would fail with any seed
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

// runEpisodes runs at least one episode on a new cluster, and stops at the first finding.
func (p *plan) runEpisodes(t *testing.T, counts *tally) {
	s := &session{servers: startServers(t), tally: counts}
	defer s.close(t.Context())
	for more := true; more; more = !p.over() {
		e := &episode{generator: newGenerator(p.seed, features), seed: p.seed, session: s, servers: s.servers}
		p.seed++
		p.episodes--
		if err := e.run(t.Context()); err != nil {
			report(t, e, err)
			return
		}
	}
}

// report fails the test with the finding and the latest SQL, and saves the whole episode.
func report(t *testing.T, e *episode, finding error) {
	t.Helper()
	text := fmt.Sprintf("seed %d: %v\n--- latest SQL, through node %d:\n%s\n", e.seed, finding, e.session.node, strings.Join(e.script[e.latest:], "\n"))
	if errors.Is(finding, errHang) {
		text += e.servers.diagnose(t.Context()) + "\n"
	}
	t.Errorf("%s--- replay: make differential SEED=%d MINUTES=0", text, e.seed)
	file, err := os.CreateTemp("", fmt.Sprintf("mtm-differential-%d-*.sql", e.seed))
	require.NoError(t, err)
	_, err = file.WriteString(strings.Join(e.script, "\n\n") + "\n")
	require.NoError(t, errors.Join(err, file.Close()))
	t.Logf("all SQL of the episode: %s", file.Name())
}
