package executor

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/logrep/nodestate"
)

// This file tracks whether a transaction may run a user's code. Its failure or slowness is then no fault of this node (unable.go).

// anyCode stands for code that no table's facts list.
var anyCode = &nodestate.UserCode{}

// userCode is nodestate.TableFacts.Code. The input of a type such as regclass counts: it looks up names and OIDs, which differ between healthy nodes.
func userCode(table string, f *nodestate.TableFacts) *nodestate.UserCode {
	names, casts := slices.Clone(f.Rights.Code), false
	for _, fk := range f.ForeignKeys {
		names, casts = append(names, fk.Rights.Code...), casts || fk.Casts
	}
	if len(names) == 0 && !casts && len(f.Aliases) == 0 {
		return nil
	}
	slices.Sort(names)
	return &nodestate.UserCode{Table: table, Names: slices.Compact(names)}
}

// mayRun notes that the transaction's next statements may run code, which may be nil.
func (t *applyTxn) mayRun(code *nodestate.UserCode) {
	if code != nil && (t.job.code.Load() != code || t.code.Load() != code) { // it is called for each row
		t.job.code.Store(code)
		t.code.Store(code)
	}
}

// RunsUserCode reports whether the job's rows have reached a user's code in any attempt. It is safe for concurrent use.
func (j *Job) RunsUserCode() bool { return j.code.Load() != nil }

// Defines reports whether the job has begun to replay DDL. mtm.PayloadDDL is also set for a user's prepared transaction that has none.
func (j *Job) Defines() bool { return j.ddl.Load() }

// mostNames bounds the functions that an error lists.
const mostNames = 5

// InUserCode adds to err, with which the job has failed, the user's code that may be the cause. It gives nil if there is none.
func (j *Job) InUserCode(err error) error { return inUserCode(j.code.Load(), err) }

// InUserCode is Job.InUserCode for the group that recovery applies, which may also be held up. It is safe for concurrent use.
func (s *RecoverSession) InUserCode(err error) error { return inUserCode(s.code.Load(), err) }

func inUserCode(code *nodestate.UserCode, err error) error {
	if _, missing := missingRow(err); missing {
		return nil
	}
	if st, is := errors.AsType[*stmtError](err); is && st.rel != nil && st.rel.facts != nil {
		code = st.rel.facts.Code
	}
	if code == nil || len(code.Names) == 0 {
		return nil
	}
	names := code.Names
	if pg, is := errors.AsType[*pgconn.PgError](err); is {
		if pg.Where == "" {
			return nil
		}
		if called := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !isCalledIn(pg.Where, name) }); len(called) > 0 {
			names = called
		}
	}
	return fmt.Errorf("table %s runs %s: %w", code.Table, strings.Join(names[:min(len(names), mostNames)], " or "), err)
}

// isCalledIn reports whether an error's context seems to name a function. The context only chooses among names from the catalog: a function
// can put any text there.
func isCalledIn(context, name string) bool {
	name, _, _ = strings.Cut(name, "(")
	name = strings.Trim(name[strings.LastIndexAny(name, ". ")+1:], `"`)
	return strings.Contains(context, name+"(") || strings.Contains(context, `"`+name+`"`)
}
