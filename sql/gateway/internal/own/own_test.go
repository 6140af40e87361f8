package own_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/wire"
)

func TestASlowLookUpIsNotReportedAsTheClientsCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn := own.New(func(context.Context) (*pgx.Conn, error) {
			<-t.Context().Done()
			return nil, t.Context().Err()
		})
		_, err := conn.Holds("SELECT true")
		require.Equal(t, mtm.CodeSerialization, wire.AsError(err).Code)
	})
}
