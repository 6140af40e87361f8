package reporting

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/lockholders"
	"mtm/sql/channel"
)

// questions are those that sessions of PostgreSQL ask, while their answers are sought.
type questions struct {
	answer channel.AnswerFunc
	conn   *pgx.Conn
	desk   *channel.Desk
	ready  chan answered
	work   sync.WaitGroup
}

type answered struct {
	request channel.Request
	value   any
	failure *mtm.Error
}

func newQuestions(answer channel.AnswerFunc, conn *pgx.Conn) *questions {
	return &questions{answer: answer, conn: conn, desk: channel.NewDesk(conn), ready: make(chan answered, channel.MaxOpen)}
}

// look begins to answer what is asked. The caller hands what comes out of ready to the desk, and calls wait at the end. As it runs every
// second, it also ends sessions that keep mtm's tables locked.
func (q *questions) look(ctx context.Context) error {
	if err := lockholders.End(ctx, q.conn, lockholders.Lasting); err != nil {
		return err
	}
	fresh, err := q.desk.Look(ctx)
	for _, one := range fresh {
		q.work.Go(func() {
			a := answered{request: one}
			a.value, a.failure = q.answer(ctx, one)
			q.ready <- a // there is room: the desk bounds how many are open
		})
	}
	return err
}

func (q *questions) wait() { q.work.Wait() }
