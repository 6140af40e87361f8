package pgmonitor

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestLockedCatalogs(t *testing.T) {
	var did []string
	w := &pgWatch{
		suspend: func(error) { did = append(did, "suspend") }, resume: func() { did = append(did, "resume") },
		end: func(*mtm.Error) { did = append(did, "end") }, log: slog.New(slog.DiscardHandler),
	}
	for _, late := range []time.Duration{0, 11, 13, 14, 31, 32, 0, 0, 40, 41} { // the last two: mtmd itself stood still
		w.heed(late * time.Second)
	}
	require.Equal(t, []string{"suspend", "end", "resume", "suspend", "end"}, did)
}
