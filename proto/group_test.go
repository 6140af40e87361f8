package proto

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestRecordsOfGroupsAndDatabasesAreReadBack(t *testing.T) {
	parts := mtm.Parts{First: 3, Mask: 0b11}
	for _, r := range []mtm.Record{
		mtm.RecVote{GID: gid}, mtm.RecDecide{GID: gid, Parts: parts}, mtm.RecDecide{GID: gid, Parts: mtm.Parts{First: 3, Mask: 1}},
		mtm.RecPrepare{GID: gid, Payload: mtm.Payload{Flags: mtm.PayloadOneTrip}}, mtm.RecGeneration{LongestLease: 800},
		mtm.RecPrepare{GID: gid, Payload: mtm.Payload{Parts: mtm.Parts{First: 3, Mask: 0b11, Gen: 1}, Database: 1 << 62}},
		mtm.RecRecover{GID: gid, Payload: mtm.Payload{Parts: parts, Database: 1}},
	} {
		data, err := AppendRecord(nil, r)
		require.NoError(t, err)
		require.EqualValues(t, RecordVersion, data[0])
		back, err := ParseRecord(data)
		require.NoError(t, err)
		require.Equal(t, r, back)
	}
}

func TestPaceLeasesAndFaultsCrossTheWire(t *testing.T) {
	pace := mtm.Pace{Measured: true, Usual: 1, Peak: 2, Symptom: mtm.SlowCommit, Loaded: true, Blocked: true, Late: 3, LateBy: 4, InTime: 5, Suspects: mtm.Nodes(3), Lagging: 2, LagBy: 10}
	for _, body := range []mtm.Body{
		mtm.Heartbeat{Pace: pace, Echo: 6, Lease: 7, StayOut: 8}, mtm.HeartbeatAck{Lease: 9}, mtm.Vote{GID: gid, Err: mtm.Interrupted("why")},
	} {
		back, err := DecodeMessage(EncodeMessage(mtm.Message{From: 1, To: 2, Body: body}))
		require.NoError(t, err)
		require.Equal(t, body, back.Body)
	}
}

func TestMalformedPartsAreRefused(t *testing.T) {
	for _, parts := range []mtm.Parts{{First: 0, Mask: 1}, {First: 1, Mask: 0b10}, {First: math.MaxUint64, Mask: 0b11}} {
		_, err := AppendRecord(nil, mtm.RecDecide{GID: gid, Parts: parts})
		require.ErrorContains(t, err, "parts of a group")
		_, err = DecodeMessage(EncodeMessage(mtm.Message{From: 1, To: 2, Body: mtm.Prepare{GID: gid, Payload: mtm.Payload{Parts: parts}}}))
		require.ErrorContains(t, err, "parts of a group")
	}
}
