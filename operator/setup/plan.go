package setup

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// stepTimeout bounds the inspection and each change. The longest is a restart of PostgreSQL, with its checkpoint.
const stepTimeout = 10 * time.Minute

// Errors of Inspect and PlanBundles. Nothing was changed.
var (
	// ErrRefused means that the machine is not in a state that setup can complete.
	ErrRefused = errors.New("nothing was changed")
	// ErrConnect means that PostgreSQL did not accept the superuser's connection.
	ErrConnect = errors.New("cannot connect to PostgreSQL")
)

func refuse(format string, args ...any) error {
	return fmt.Errorf("%w (%w)", fmt.Errorf(format, args...), ErrRefused)
}

// Kind says what a change acts on.
type Kind string

// The kinds of changes.
const (
	KindUser    Kind = "user"
	KindFile    Kind = "file"
	KindSQL     Kind = "sql"
	KindHBA     Kind = "hba"
	KindRestart Kind = "restart"
	KindService Kind = "service"
)

// Change is one step of a plan.
type Change struct {
	Kind   Kind     `json:"kind"`
	Target string   `json:"target"`
	Detail string   `json:"detail"`
	Lines  []string `json:"lines,omitempty"` // added to the file Target, without secrets
	Done   bool     `json:"done"`

	apply action
}

type action func(context.Context) error

func plain(f func() error) action { return func(context.Context) error { return f() } }

// Plan is what a machine lacks.
type Plan struct {
	Changes []Change `json:"changes"`
	Kept    []string `json:"kept"` // the operator's choices that differ from what setup would have made
	Todo    []string `json:"todo"` // what is left to the operator

	Differences []string `json:"differences,omitempty"` // what the server's clients will find otherwise in the cluster

	// checks run before mtmd is started, also if nothing was changed.
	checks []action
}

func newPlan() *Plan { return &Plan{Changes: []Change{}, Kept: []string{}, Todo: []string{}} }

func (p *Plan) add(kind Kind, target, detail string, apply action, lines ...string) {
	p.Changes = append(p.Changes, Change{Kind: kind, Target: target, Detail: detail, Lines: lines, apply: apply})
}

func (p *Plan) keep(format string, args ...any) {
	p.Kept = append(p.Kept, fmt.Sprintf(format, args...))
}

func (p *Plan) leave(format string, args ...any) {
	p.Todo = append(p.Todo, fmt.Sprintf(format, args...))
}

// Disrupts reports whether the plan affects PostgreSQL's present clients.
func (p *Plan) Disrupts() bool {
	for _, c := range p.Changes {
		if c.Kind == KindHBA || c.Kind == KindRestart {
			return true
		}
	}
	return false
}

// Apply makes the changes in order, and stops at the first that fails. It calls progress before each one that may take long.
func (p *Plan) Apply(ctx context.Context, progress func(string)) error {
	if err := p.applyIf(ctx, progress, func(k Kind) bool { return k != KindService }); err != nil {
		return err
	}
	for _, check := range p.checks {
		if err := check.run(ctx); err != nil {
			return err
		}
	}
	return p.applyIf(ctx, progress, func(k Kind) bool { return k == KindService })
}

func (p *Plan) applyIf(ctx context.Context, progress func(string), selected func(Kind) bool) error {
	for i := range p.Changes {
		c := &p.Changes[i]
		if !selected(c.Kind) {
			continue
		}
		if c.Kind == KindRestart || c.Kind == KindService {
			progress("running " + c.Detail)
		}
		if err := c.apply.run(ctx); err != nil {
			return fmt.Errorf("%s: %s: %w. Correct that, and repeat the command", c.Target, c.Detail, err)
		}
		c.Done = true
	}
	return nil
}

func (a action) run(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return a(ctx)
}
