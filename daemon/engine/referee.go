package engine

import (
	"context"

	"mtm/internal/mtm"
	"mtm/referee"
)

// judge is this node's client of the referee, which lets one of two nodes go on alone. It does nothing if no referee is configured.
type judge struct {
	addr   string
	client *referee.Client // client is nil if no referee is configured.
}

// newJudge creates the referee client, or one that does nothing if no referee is configured.
func (e *Engine) newJudge() (*judge, error) {
	if e.cfg.Referee == "" {
		return &judge{}, nil
	}
	cfg, err := e.cfg.RefereeConfig()
	if err != nil {
		return nil, err
	}
	client, err := referee.NewClient(cfg)
	return &judge{addr: e.cfg.Referee, client: client}, err
}

func (j *judge) run(ctx context.Context) error {
	if j.client == nil {
		return nil
	}
	return j.client.Run(ctx)
}

func (j *judge) ask(r mtm.RefereeRequest) {
	if j.client != nil {
		j.client.Ask(r)
	}
}

// pause stops or resumes asking the referee, a third process beside a two-node cluster, for permission to go on without the other node. A node that
// could not serve alone, as when its PostgreSQL is down, must leave that permission to its peer.
func (j *judge) pause(yes bool) {
	if j.client != nil {
		j.client.Pause(yes)
	}
}

// RefereeReport is what a node's status says of its referee.
type RefereeReport struct {
	Address   string `json:"address"`
	Reachable bool   `json:"reachable"`
	// Holder is the node of a two-node cluster that may serve without the other, or 0 if neither may. That is the last answer of the referee, the
	// third process that decides it.
	Holder int `json:"holder"`
	// Floor is the number of the last membership in which the referee, the tie-breaker of a two-node cluster, knows that both nodes were online, or
	// that an operator forced. It lets no node run alone under a number up to Floor, since that node may be out of date.
	Floor uint64 `json:"-"`
}

func (j *judge) report() *RefereeReport {
	if j == nil || j.client == nil {
		return nil
	}
	r := j.client.Reach()
	return &RefereeReport{Address: j.addr, Reachable: r.Reachable, Holder: int(r.Answer.Holder), Floor: r.Answer.Floor}
}
