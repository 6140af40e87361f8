package reporting

import (
	"context"
	"sync"

	"mtm"
	"mtm/sql/schema"
)

// questions are those that sessions of PostgreSQL ask, while their answers are sought.
type questions struct {
	answer AnswerFunc
	desk   *schema.Desk
	ready  chan answered
	work   sync.WaitGroup
}

type answered struct {
	question schema.Question
	text     string
	failure  *mtm.Error
}

func newQuestions(answer AnswerFunc, desk *schema.Desk) *questions {
	return &questions{answer: answer, desk: desk, ready: make(chan answered, schema.MaxQuestions)}
}

// look begins to answer what is asked. The caller hands what comes out of ready to the desk, and calls wait at the end.
func (q *questions) look(ctx context.Context) error {
	fresh, err := q.desk.Look(ctx)
	for _, one := range fresh {
		q.work.Go(func() {
			a := answered{question: one}
			a.text, a.failure = q.answer(ctx, one)
			q.ready <- a // there is room: the desk bounds how many are open
		})
	}
	return err
}

func (q *questions) wait() { q.work.Wait() }
