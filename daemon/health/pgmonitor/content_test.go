package pgmonitor

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestContentBearsOutTheJournal(t *testing.T) {
	var (
		own, part, group = mtm.GID{Origin: 1, Gen: 1, Seq: 5}, mtm.GID{Origin: 1, Gen: 1, Seq: 6}, mtm.GID{Origin: 1, Gen: 1, Seq: 7}
		other            = mtm.GID{Origin: 2, Gen: 1, Seq: 9}

		grouped  = mtm.RecPrepare{GID: group, Payload: mtm.Payload{Flags: mtm.PayloadOneTrip, Parts: mtm.Parts{First: 5, Mask: 3}}}
		open     = mtm.RecPrepare{GID: own, LSN: 800, Payload: mtm.Payload{Flags: mtm.PayloadStreamed}}
		received = mtm.RecPrepare{GID: other, Payload: mtm.Payload{Flags: mtm.PayloadOneTrip}}
		atMark   = mtm.RecPrepare{GID: other, Recovered: true}
		vote     = mtm.RecVote{GID: other}
		forget   = mtm.RecForget{Origin: 2, Upto: 9}
		begin    = mtm.RecCheckpoint{}
		end      = mtm.RecCheckpointEnd{}
	)
	commit := func(gid mtm.GID) mtm.Record { return mtm.RecDecide{GID: gid, Commit: true} }
	recovers := func(at uint64) mtm.Record {
		return mtm.RecRecover{GID: mtm.GID{Origin: 2, Gen: 1, Seq: 8 + at}, At: at}
	}
	type records = []mtm.Record
	type server struct {
		stamp, waived, recovered uint64
		prepared                 []mtm.GID
		ended                    []mtm.Ended
		status                   xactStatus
	}
	holds := func(stamp uint64, gids ...mtm.GID) server { return server{stamp: stamp, prepared: gids} }
	const nothing, recovered = "", "transactions that this node has recovered"
	lacksOwn, lacksOther := "transaction "+own.String(), "transaction "+other.String()

	for name, c := range map[string]struct {
		journal records // the first has index 1
		server  server
		want    string
	}{
		"received, not yet applied":          {records{received}, server{}, nothing},
		"voted and prepared":                 {records{received, vote}, holds(0, other), nothing},
		"voted and stamped":                  {records{received, vote}, server{stamp: 2}, nothing},
		"voted and missing":                  {records{received, vote}, server{stamp: 1}, lacksOther},
		"voted and aborted":                  {records{received, vote, mtm.RecDecide{GID: other}}, server{}, nothing},
		"ended by hand":                      {records{received, vote}, server{ended: []mtm.Ended{{GID: other}}}, nothing},
		"only the user's was ended":          {records{received, vote}, server{ended: []mtm.Ended{{GID: other, User: true}}}, lacksOther},
		"ended under a waiver":               {records{received, vote}, server{waived: 2}, nothing},
		"after the waiver":                   {records{received, vote}, server{waived: 1}, lacksOther},
		"precommitted and missing":           {records{received, mtm.RecAccept{GID: other, Commit: true}}, server{stamp: 1}, lacksOther},
		"abort accepted":                     {records{received, mtm.RecAccept{GID: other}}, server{}, nothing},
		"accepted without being a member":    {records{mtm.RecAccept{GID: other, Commit: true}}, server{}, nothing},
		"committed and missing":              {records{received, commit(other)}, server{stamp: 1}, lacksOther},
		"committed, a start finishes it":     {records{received, vote, commit(other)}, holds(2, other), nothing},
		"forgotten, still prepared":          {records{received, vote, commit(other), forget}, holds(3, other), lacksOther},
		"forgotten, rolled back by hand":     {records{received, vote, commit(other), forget}, server{stamp: 2, ended: []mtm.Ended{{GID: other}}}, lacksOther},
		"forgotten, at the second try":       {records{received, vote, commit(other), forget}, server{ended: []mtm.Ended{{GID: other}, {GID: other, Commit: true}}}, nothing},
		"forgotten, its end is long past":    {records{received, vote, commit(other), forget}, server{stamp: 2}, nothing},
		"forgotten by others before its end": {records{received, vote, forget, commit(other)}, holds(0, other), nothing},
		"checkpointed away, still prepared":  {records{received, vote, commit(other), begin, end}, holds(3, other), lacksOther},
		"repeated by a checkpoint":           {records{received, vote, begin, received, vote, end}, server{stamp: 2}, nothing},
		"aborted, in a torn checkpoint":      {records{grouped, mtm.RecDecide{GID: group}, begin, grouped}, server{}, nothing},
		"prepared and never journaled":       {records{forget}, holds(0, other), nothing},

		"own, prepared":           {records{mtm.RecPrepare{GID: own}}, holds(0, own), nothing},
		"own, missing":            {records{mtm.RecPrepare{GID: own}}, server{}, lacksOwn},
		"group, prepared":         {records{grouped, commit(group)}, holds(0, own, part), nothing},
		"group, half committed":   {records{grouped}, holds(1, part), nothing},
		"group, a part missing":   {records{grouped}, holds(0, own), lacksOwn},
		"group, forgotten":        {records{grouped, commit(group), mtm.RecForget{Origin: 1, Upto: 7}}, holds(1, part), lacksOwn},
		"open, its session lost":  {records{open}, server{status: xactAborted}, nothing},
		"open, still running":     {records{open}, server{status: xactInProgress}, nothing},
		"open, committed":         {records{open, commit(own)}, server{stamp: 1, status: xactCommitted}, nothing},
		"open, covered":           {records{open, commit(own)}, server{stamp: 2}, nothing},
		"open, ID not reached":    {records{open}, server{}, lacksOwn},
		"open, ID used again":     {records{open}, server{status: xactCommitted}, lacksOwn},
		"decided, ID used again":  {records{open, commit(own)}, server{status: xactCommitted}, lacksOwn},
		"open, COMMIT is missing": {records{open, commit(own)}, server{stamp: 1, status: xactAborted}, lacksOwn},
		"open, prepared again":    {records{open, mtm.RecPrepare{GID: own, Recovered: true}, commit(own)}, holds(0, own), nothing},

		"from a donor, not yet applied":  {records{atMark, mtm.RecAccept{GID: other, Commit: true}}, server{}, nothing},
		"from a donor, committed":        {records{atMark, commit(other)}, server{stamp: 1}, lacksOther},
		"from a donor, then recovered":   {records{atMark, recovers(1), begin, commit(other), end}, server{recovered: 1}, nothing},
		"recovery under way":             {records{recovers(1), recovers(2)}, server{}, nothing},
		"recovered and online":           {records{recovers(1), recovers(2), mtm.RecMark{}}, server{recovered: 2}, nothing},
		"online without it":              {records{recovers(1), recovers(2), mtm.RecMark{}}, server{stamp: 2, recovered: 1}, recovered},
		"forgotten at the donor's mark":  {records{recovers(1), forget}, server{}, recovered},
		"forgotten before, and repeated": {records{forget, recovers(2), begin, forget, recovers(2), end}, server{}, nothing},
		"voided":                         {records{recovers(1), recovers(2), mtm.RecVoid{Above: 1}, mtm.RecMark{}}, server{recovered: 1}, nothing},
		"less than at the last start":    {records{recovers(1), recovers(2), mtm.RecVoid{Above: 1}}, server{}, recovered},
		"pending at a checkpoint":        {records{recovers(1), recovers(2), begin, recovers(2), end}, server{recovered: 1}, nothing},
		"applied before a checkpoint":    {records{recovers(1), recovers(2), begin, recovers(2), end}, server{}, recovered},
	} {
		t.Run(name, func(t *testing.T) {
			claims := newClaims(1)
			for i, r := range c.journal {
				require.NoError(t, claims.add(uint64(i+1), r))
			}
			s := c.server
			what, err := claims.lacking(content{
				stamp: s.stamp, prepared: s.prepared, recovered: s.recovered,
				ended:  func() []mtm.Ended { return s.ended },
				status: func(xid uint64) (xactStatus, error) { require.EqualValues(t, 800, xid); return s.status, nil },
			}, s.waived)
			require.NoError(t, err)
			require.Equal(t, c.want, what)
		})
	}
}
