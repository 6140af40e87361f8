package damage

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

func TestTheSourceOfAnErrorDecides(t *testing.T) {
	for _, c := range []struct {
		code, file string
		want       Evidence
		corrupt    bool
	}{
		{"XX001", "bufmgr.c", Certain, false},
		{"XX002", "nbtinsert.c", Certain, true},
		{"XX000", "nbtpage.c", Certain, false},
		{"XX000", "bufmgr.c", Possible, false}, // no buffer is free
		{"XX002", "pl_exec.c", Possible, false},
		{"57014", "postgres.c", None, false},
	} {
		err := &pgconn.PgError{Code: c.code, File: c.file}
		evidence, _ := Of(err)
		_, corrupt := CorruptIndex(err)
		require.Equal(t, c.want, evidence, "%v", c)
		require.Equal(t, c.corrupt, corrupt, "%v", c)
	}
}
