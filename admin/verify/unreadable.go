package verify

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/compare/damage"
)

// RunRepair is the advice for all that mtmctl repair mends.
const RunRepair = "Run mtmctl repair"

// unsureReads is how often a read must fail before an error that need not be damage counts as that. DDL causes some such errors, once.
const unsureReads = 3

// errGarbledKey is what PostgreSQL would say if the key were sent back to it.
var errGarbledKey = &pgconn.PgError{Severity: "ERROR", Code: "22021", Message: "a key has an invalid byte sequence"}

// evidence is that of an error in a read of t.
func (t table) evidence(err error) (damage.Evidence, string) {
	evidence, message := damage.Of(err)
	if evidence == damage.Possible && !t.Plain {
		return damage.None, ""
	}
	return evidence, message
}

// readTable runs read with rights. If that fails on damaged data, it reports the nodes that cannot read the table's range, and succeeds.
func (v *verifier) readTable(ctx context.Context, t table, read func() error) (cause error) {
	var evidence damage.Evidence
	var message string
	for try := 0; try < unsureReads && evidence != damage.Certain; try++ {
		cause = v.withRights(ctx, read)
		if evidence, message = t.evidence(cause); evidence == damage.None {
			return cause
		}
	}
	f := Finding{Kind: Unreadable, Name: t.Name, Table: t.Name, On: make([]string, len(v.conns)), Repair: RunRepair}
	if first, is := errors.AsType[nodeError](cause); is {
		f.On[first.at] = message
	}
	err := v.withRights(ctx, func() error {
		return v.each(func(i int) error {
			if f.On[i] != "" {
				return nil
			}
			_, err := v.digests(ctx, i, t)
			if _, f.On[i] = t.evidence(err); f.On[i] != "" {
				return nil
			}
			return err
		})
	})
	if err != nil || f.empty() || evidence != damage.Certain && !slices.Contains(f.On, "") {
		return errors.Join(cause, err)
	}
	v.report(f)
	return nil
}
