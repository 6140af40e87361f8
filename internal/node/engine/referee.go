package engine

import (
	"context"

	"mtm"
	"mtm/referee"
)

// judge is a node's side of its referee; without one it does nothing.
type judge struct {
	addr   string
	client *referee.Client // nil: no referee
}

// newJudge prepares to ask the referee, if the node has one.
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

// pause, with true: this node could not serve alone, for its PostgreSQL is away.
func (j *judge) pause(yes bool) {
	if j.client != nil {
		j.client.Pause(yes)
	}
}

// RefereeReport is what a node's status says of its referee.
type RefereeReport struct {
	Address   string `json:"address"`
	Reachable bool   `json:"reachable"`
	Holder    int    `json:"holder"` // who may go on alone, by its last answer; 0: nobody
	Floor     uint64 `json:"-"`      // of its last answer
}

func (j *judge) report() *RefereeReport {
	if j == nil || j.client == nil {
		return nil
	}
	r := j.client.Reach()
	return &RefereeReport{Address: j.addr, Reachable: r.Reachable, Holder: int(r.Answer.Holder), Floor: r.Answer.Floor}
}
