package schema

import (
	"context"
	_ "embed"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// DirectRole is the role by which pg_hba.conf names the superusers and the roles with REPLICATION. A cluster need not have it.
const DirectRole = "mtm_direct"

//go:embed direct.sql
var directSQL string

// AlignDirectRole gives DirectRole its members on this server alone, if the role exists.
func AlignDirectRole(ctx context.Context, conn *pgx.Conn) error {
	if _, err := conn.Exec(ctx, "SELECT mtm.align_direct(true)"); err != nil {
		return fmt.Errorf("grant role %s: %w", DirectRole, err)
	}
	return nil
}
