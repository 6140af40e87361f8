package engine

import (
	"context"

	"mtm"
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

// pause stops or resumes asking the referee for a grant. A node that could not serve alone, as when its PostgreSQL is down, must not ask.
func (j *judge) pause(yes bool) {
	if j.client != nil {
		j.client.Pause(yes)
	}
}

// RefereeReport is what a node's status says of its referee.
type RefereeReport struct {
	Address   string `json:"address"`
	Reachable bool   `json:"reachable"`
	Holder    int    `json:"holder"` // Holder is the node that may go on alone by the referee's last answer, or 0 if none may.
	// Floor is the generation number at or below which the referee lets no node go on alone, according to its last answer.
	Floor uint64 `json:"-"`
}

func (j *judge) report() *RefereeReport {
	if j == nil || j.client == nil {
		return nil
	}
	r := j.client.Reach()
	return &RefereeReport{Address: j.addr, Reachable: r.Reachable, Holder: int(r.Answer.Holder), Floor: r.Answer.Floor}
}
