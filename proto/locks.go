package proto

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// This file maps the messages of the lock manager.

func encodeLockReport(r mtm.LockReport) *mtmpb.Message_LockReport {
	p := &mtmpb.LockReport{Epoch: encodeLockEpoch(r.Epoch), Seq: r.Seq, Full: r.Full, Probe: r.Probe, Dropped: convert[uint64](r.Dropped)}
	for _, c := range r.Claims {
		a := c.Key.Advisory
		p.Claims = append(p.Claims, &mtmpb.LockClaim{
			Ticket: uint64(c.Ticket), Pid: c.PID, Mode: uint32(c.Mode), Try: c.Try, Held: c.Held, Database: uint64(c.Key.Database),
			ClassId: a.ClassID, ObjId: a.ObjID, ObjSubId: uint32(a.ObjSubID), Schema: []byte(c.Key.Table.Schema), Table: encodeLockedName(c.Key),
		})
	}
	return &mtmpb.Message_LockReport{LockReport: p}
}

// encodeLockedName puts a row behind the name of its table and a zero byte, which no name has.
func encodeLockedName(k mtm.LockKey) []byte {
	if k.Row == 0 {
		return []byte(k.Table.Name)
	}
	return binary.BigEndian.AppendUint64(append([]byte(k.Table.Name), 0), uint64(k.Row))
}

func decodeLockedName(b []byte) (string, mtm.RowID) {
	name, row, _ := bytes.Cut(b, []byte{0})
	if len(row) != 8 || binary.BigEndian.Uint64(row) == 0 {
		return string(b), 0
	}
	return string(name), mtm.RowID(binary.BigEndian.Uint64(row))
}

func encodeLockReply(r mtm.LockReply) *mtmpb.Message_LockReply {
	p := &mtmpb.LockReply{
		Epoch: encodeLockEpoch(r.Epoch), Seq: r.Seq, Poll: r.Poll, Probe: r.Probe, Granted: convert[uint64](r.Granted), Denied: convert[uint64](r.Denied),
		MarksSeq: r.MarksSeq,
	}
	for _, m := range r.Marks {
		p.Marks = append(p.Marks, &mtmpb.TableMark{
			Database: uint64(m.Database), Table: []byte(m.Table), Kind: uint32(m.Kind), Nodes: uint64(m.Nodes), Pid: m.PID, Newest: m.Newest,
		})
	}
	return &mtmpb.Message_LockReply{LockReply: p}
}

func encodeLockEpoch(e mtm.LockEpoch) *mtmpb.LockEpoch {
	return &mtmpb.LockEpoch{Gen: e.Gen, Master: e.Master, Member: e.Member}
}

func decodeLockEpoch(p *mtmpb.LockEpoch) mtm.LockEpoch {
	return mtm.LockEpoch{Gen: p.GetGen(), Master: p.GetMaster(), Member: p.GetMember()}
}

func (d *decoder) lockReport(p *mtmpb.LockReport) mtm.LockReport {
	r := mtm.LockReport{
		Epoch: decodeLockEpoch(p.GetEpoch()), Seq: p.GetSeq(), Full: p.GetFull(), Probe: p.GetProbe(), Dropped: convert[mtm.LockTicket](p.GetDropped()),
	}
	if r.Epoch.Member == 0 {
		d.note(fmt.Errorf("incarnation: %w", errMissing))
	}
	for _, c := range p.GetClaims() {
		r.Claims = append(r.Claims, d.lockClaim(c))
	}
	return r
}

func (d *decoder) lockClaim(p *mtmpb.LockClaim) mtm.LockClaim {
	if p.GetMode() < uint32(mtm.LockAccessShare) || p.GetMode() > uint32(mtm.LockAccessExclusive) || p.GetObjSubId() > 2 {
		d.note(fmt.Errorf("lock with mode %d and objsubid %d", p.GetMode(), p.GetObjSubId()))
	}
	name, row := decodeLockedName(p.GetTable())
	return mtm.LockClaim{
		Ticket: mtm.LockTicket(p.GetTicket()), PID: p.GetPid(), Mode: mtm.LockMode(p.GetMode()), Try: p.GetTry(), Held: p.GetHeld(),
		Key: mtm.LockKey{
			Advisory: mtm.AdvisoryKey{ClassID: p.GetClassId(), ObjID: p.GetObjId(), ObjSubID: uint8(p.GetObjSubId())},
			Table:    mtm.TableName{Schema: string(p.GetSchema()), Name: name},
			Row:      row,
			Database: mtm.DatabaseID(p.GetDatabase()),
		},
	}
}

func (d *decoder) lockReply(p *mtmpb.LockReply) mtm.LockReply {
	r := mtm.LockReply{
		Epoch: decodeLockEpoch(p.GetEpoch()), Seq: p.GetSeq(), Poll: p.GetPoll(), Probe: p.GetProbe(), MarksSeq: p.GetMarksSeq(),
		Granted: convert[mtm.LockTicket](p.GetGranted()), Denied: convert[mtm.LockTicket](p.GetDenied()),
	}
	for _, m := range p.GetMarks() {
		if m.GetKind() < uint32(mtm.MarkResumed) || m.GetKind() > uint32(mtm.MarkUnkeyed) {
			d.note(fmt.Errorf("mark of kind %d", m.GetKind()))
		}
		r.Marks = append(r.Marks, mtm.Mark{
			Database: mtm.DatabaseID(m.GetDatabase()), Table: string(m.GetTable()), Kind: mtm.MarkKind(m.GetKind()), Nodes: mtm.NodeSet(m.GetNodes()),
			PID: m.GetPid(), Newest: m.GetNewest(),
		})
	}
	return r
}

func convert[To, From ~uint64](from []From) (to []To) {
	for _, v := range from {
		to = append(to, To(v))
	}
	return to
}
