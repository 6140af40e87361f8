package logrep

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"
)

// Stamps lets the daemon recognize an older copy of PostgreSQL. A stamp is a number that each end of a prepared transaction leaves in the position
// of a replication origin whose name begins with postgres.OriginPrefix(postgres.AppFinish).
type Stamps interface {
	// Admit fails unless the server of a new session may be stamped, and may get recovered transactions.
	Admit(ctx context.Context, conn *pgconn.PgConn) error
	// Stamp is the one for now. It never decreases, and must not block.
	Stamp() uint64
	// Waive is called before transactions are ended without a stamp. They are not ended if it fails.
	Waive() error
}

type noStamps struct{}

func (noStamps) Admit(context.Context, *pgconn.PgConn) error { return nil }
func (noStamps) Stamp() uint64                               { return 0 }
func (noStamps) Waive() error                                { return nil }
