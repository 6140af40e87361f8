package proto

import (
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

func encodePace(p mtm.Pace) *mtmpb.Pace {
	if p == (mtm.Pace{}) {
		return nil
	}
	return &mtmpb.Pace{
		Measured: p.Measured, Usual: p.Usual, Peak: p.Peak, Symptom: uint32(p.Symptom), Loaded: p.Loaded, Blocked: p.Blocked,
		Late: uint32(p.Late), LateBy: p.LateBy, InTime: p.InTime, Suspects: uint64(p.Suspects), Lagging: uint32(p.Lagging), LagBy: p.LagBy,
		Busy: p.Busy, NoSlot: p.NoSlot, NoLogin: p.NoLogin, UserCode: p.UserCode, Outvoted: uint64(p.Outvoted), Overdue: uint64(p.Overdue),
	}
}

func (d *decoder) pace(p *mtmpb.Pace) mtm.Pace {
	if p == nil {
		return mtm.Pace{}
	}
	pace := mtm.Pace{
		Measured: p.Measured, Usual: p.Usual, Peak: p.Peak, Symptom: mtm.Symptom(min(p.Symptom, 255)), Loaded: p.Loaded, Blocked: p.Blocked,
		LateBy: p.LateBy, InTime: p.InTime, Suspects: d.nodes(p.Suspects), LagBy: p.LagBy,
		Busy: p.Busy, NoSlot: p.NoSlot, NoLogin: p.NoLogin, UserCode: p.UserCode, Outvoted: d.nodes(p.Outvoted), Overdue: d.nodes(p.Overdue),
	}
	if p.Late != 0 {
		pace.Late = d.node(p.Late)
	}
	if p.Lagging != 0 {
		pace.Lagging = d.node(p.Lagging)
	}
	return pace
}
