package engine

import (
	"context"
	"runtime"
	"slices"
	"time"

	"mtm/coordinator"
	"mtm/daemon/fault"
	"mtm/internal/mtm"
)

// This file carries out the state machine's output (coordinator.Ready): it writes the journal records, and then releases the messages, actions
// and replies that waited for them.

// carryOut takes the state machine's queued output in batches until ctx ends or the journal fails. For each batch it writes the journal records
// with one sync, and only then releases the messages, actions and replies that depend on them.
func (l *loop) carryOut(ctx context.Context) error {
	var batch []coordinator.Ready
	for {
		batch = batch[:0]
		select {
		case <-ctx.Done():
			return ctx.Err()
		case r := <-l.ready:
			batch = append(batch, r)
		}
		yieldToSenders()
		for more := true; more && len(batch) < 256; {
			select {
			case r := <-l.ready:
				batch = append(batch, r)
			default:
				more = false
			}
		}
		if err := l.carry(batch); err != nil {
			return err
		}
		for _, r := range batch {
			l.unsaid.Add(-generationsOf(r) - leavingBeats(r))
		}
		l.queued.Add(-int64(len(batch)))
	}
}

// yieldToSenders is called before a journal sync blocks the thread. It lets the goroutines that were just handed messages for peers, or work
// for PostgreSQL, write to their sockets first, so that the peers and PostgreSQL work during the sync. It yields twice, because gRPC's writer
// yields once before it flushes.
func yieldToSenders() {
	runtime.Gosched()
	runtime.Gosched()
}

// carry carries out a batch of the state machine's outputs. It writes their journal records, and only then sends their messages to peers, starts their
// actions, and answers their clients. The outputs ahead of the first one that needs a sync do not depend on that sync, and are carried out before it.
func (l *loop) carry(batch []coordinator.Ready) error {
	if n := slices.IndexFunc(batch, needsSync); n > 0 {
		if err := l.carry(batch[:n]); err != nil {
			return err
		}
		batch = batch[n:]
		yieldToSenders()
	}
	if err := l.write(batch); err != nil {
		return err
	}
	for i := range batch {
		l.release(&batch[i])
	}
	return nil
}

func (l *loop) write(batch []coordinator.Ready) error {
	var recs []mtm.Record
	sync := false
	for _, r := range batch {
		for _, rec := range r.Persist {
			recs = append(recs, rec)
			sync = sync || rec.Sync()
		}
	}
	if len(recs) == 0 {
		return nil
	}
	fault.Point("before-persist")
	began := time.Now()
	first, err := l.journal.Append(recs, sync)
	if err != nil {
		return err // The records may not be durable, so no message or action that relies on them may follow.
	}
	if sync {
		l.metrics.Phase("journal", time.Since(began))
	}
	fault.Point("after-persist")
	persistFaultPoints(recs)
	l.count(first, recs)
	return nil
}

// count counts the written records recs, so that a checkpoint (a dump of the state machine) is written after enough of them, and hands a checkpoint
// among them to shorten. first is the journal index of recs[0].
func (l *loop) count(first uint64, recs []mtm.Record) {
	l.records.Add(int64(len(recs)))
	if !l.marking.Load() {
		return
	}
	for i, r := range recs {
		if _, ok := r.(mtm.RecCheckpoint); ok {
			l.due.Store(max(checkpointEvery, checkpointShare*int64(len(recs)-i)))
			l.records.Store(0)
			l.written <- first + uint64(i)
			return
		}
	}
}

// shorten makes later replays start at each checkpoint, once PostgreSQL has a note that covers it. Until then, the records before the checkpoint
// are needed to recognize an older copy of PostgreSQL.
func (l *loop) shorten(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case index := <-l.written:
			if err := l.awaitNote(ctx, l.journal.Durable()); err != nil {
				return err
			}
			if err := l.journal.Checkpoint(index); err != nil {
				return err
			}
			l.marking.Store(false)
		}
	}
}

func persistFaultPoints(recs []mtm.Record) {
	if !fault.Armed() {
		return
	}
	for _, r := range recs {
		switch r.(type) {
		case mtm.RecAccept:
			fault.Point("accept-persisted")
		case mtm.RecDecide:
			fault.Point("decide-appended")
		}
	}
}

func (l *loop) release(r *coordinator.Ready) {
	for _, m := range r.Send {
		failSend(m)
		l.hands.send(m)
	}
	if len(r.Send) > 0 {
		fault.Point("after-send")
	}
	for _, a := range r.Do {
		switch a := a.(type) {
		case outcomeAnswer:
			a.to <- a
		case surveyAnswer:
			a.to <- a
		default:
			l.hands.act(a)
		}
	}
	if len(r.Do) > 0 {
		fault.Point("after-do")
	}
	l.answer(r.Reply)
}

func (l *loop) answer(replies []coordinator.Reply) {
	for _, rep := range replies {
		fault.Point("before-reply")
		l.hands.reply(rep)
	}
}

func failSend(m mtm.Message) {
	if !fault.Armed() {
		return
	}
	switch m.Body.(type) {
	case mtm.Vote:
		fault.Point("vote-persisted")
	case mtm.Accept, mtm.Offer:
		fault.Point("before-accept-send")
	case mtm.Finished:
		fault.Point("finish-sent")
	}
}
