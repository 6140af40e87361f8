package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

var releaseTarget = target{direction: atLeast, required: 1}

// release compares small commits and CREATE TABLE with the same under an earlier mtmd.
func (l *lab) release(ctx context.Context) ([]goal, error) {
	contests := []contest{{title: "`CREATE TABLE`", rate: releaseTarget, turn: func(s *system) (sample, error) { return createTables(ctx, s, s.urls[0]) }}}
	for _, clients := range l.clientCounts(1, 16) {
		for _, key := range []string{"uuid DEFAULT gen_random_uuid()", "bigserial"} {
			contests = append(contests, contest{
				title: fmt.Sprintf("insert, key `%s`, %s", key, clientsText(clients)), rate: releaseTarget,
				turn: func(s *system) (sample, error) { return l.insertDefaults(ctx, s, key, clients) },
			})
		}
	}
	method := fmt.Sprintf("Single statements on one node, in runs of %d tables or %d s.", tablesPerTurn, l.turnSeconds(2))
	return l.besideEarlier(ctx, withoutTurns, func(systems []*system) ([]goal, error) {
		return l.runContests("Beside an earlier release", method, systems, contests)
	})
}

// insertDefaults is one turn, on a new table with such a key.
func (l *lab) insertDefaults(ctx context.Context, s *system, key string, clients int) (sample, error) {
	if err := execute(ctx, s.urls[0], "DROP TABLE IF EXISTS small", "CREATE TABLE small (id "+key+" PRIMARY KEY)"); err != nil {
		return sample{}, err
	}
	all, err := openSessions(ctx, s.urls[0], clients)
	if err != nil {
		return sample{}, err
	}
	defer all.close(ctx)
	insert := func(ctx context.Context, conn *pgx.Conn) error {
		return executeOn(ctx, conn, "INSERT INTO small DEFAULT VALUES")
	}
	if _, err := all.repeat(ctx, warmUp, insert); err != nil {
		return sample{}, err
	}
	return s.metered(func() (sample, error) { return all.repeat(ctx, time.Duration(l.turnSeconds(2))*time.Second, insert) })
}
