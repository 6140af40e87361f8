package schema

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
)

// memberSQL leaves out mtm's own slots and senders: they are what the checks ask room for.
const memberSQL = `SELECT current_user::text, rolsuper, pg_is_in_recovery(),
	(SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'physical' OR ` + mtm.UsersSlot + `),
	(SELECT count(*) FROM pg_stat_replication WHERE application_name !~ '^mtm_'),
	(SELECT count(*) FROM pg_replication_origin),
	ARRAY(SELECT roname FROM pg_replication_origin WHERE roname ~ '^mtm([^a-z].*)?$')
	FROM pg_roles WHERE rolname = current_user`

// ReadMemberFacts reads what CheckMember needs.
func ReadMemberFacts(ctx context.Context, conn *pgx.Conn) (Facts, error) {
	f := Facts{ConnLimit: -1}
	err := conn.QueryRow(ctx, memberSQL).Scan(&f.User, &f.Superuser, &f.InRecovery, &f.SlotsUsed, &f.SendersUsed, &f.OriginsUsed, &f.MtmOrigins)
	if err == nil && f.Superuser {
		err = conn.QueryRow(ctx, loginSQL).Scan(&f.LoginMethod)
	}
	if err != nil {
		return f, fmt.Errorf("read the server's configuration: %w", err)
	}
	return f, nil
}

// CheckMember makes those checks of CheckFacts that a node must go on passing, under these settings. It returns the failed ones.
func CheckMember(f Facts, settings map[string]string, p CheckParams) []CheckResult {
	f.Settings = settings
	c := &checker{f: f, p: p}
	c.role()
	c.durability()
	c.capacity()
	c.slots()
	return slices.DeleteFunc(c.out, func(r CheckResult) bool { return r.OK })
}
