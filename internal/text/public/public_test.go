package public_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/internal/mtm"
	"mtm/internal/text/public"
)

type rewordedError struct{ cause *pgconn.PgError }

func (e rewordedError) Error() string { return "it said " + e.cause.Message }
func (e rewordedError) Unwrap() error { return e.cause }

func TestTextShowsOnlyWhatIsListed(t *testing.T) {
	cast := &pgconn.PgError{Severity: "ERROR", Code: "22P02", Message: "invalid input:\n \"secret\"", File: "numutils.c"}
	const castText = "invalid_text_representation (SQLSTATE 22P02)"
	_, number := strconv.Atoi("secret")
	for want, errs := range map[string][]error{
		castText: {
			cast, rewordedError{cast}, errors.New("apply: " + cast.Error()), status.Error(codes.Unknown, cast.Error()),
			fmt.Errorf("%s, and then: %w", cast.Error(), context.Canceled), &mtm.Error{Code: "22P02", Msg: "secret", Detail: "secret"},
		},
		`function "f" fails: ` + castText: {fmt.Errorf("function %q fails: %w", "f", cast)},
		castText + " context canceled":    {errors.Join(cast, context.Canceled)},
		`unique_violation (SQLSTATE 23505), table "s"."t", constraint "c"`: {
			&pgconn.PgError{Code: "23505", Message: "secret", Detail: "secret", SchemaName: "s", TableName: "t", ConstraintName: "c", File: "nbtinsert.c"},
		},
		"undefined_file (SQLSTATE 58P01)": {
			&pgconn.PgError{Code: "58P01", Message: "could not open file secret", TableName: "secret", ConstraintName: "secret", File: "pl_exec.c"},
		},
		"undefined_table (SQLSTATE 42P01)":      {&pgconn.PgError{Code: "42P01", Message: "secret", File: "parse_relation.c", Where: "function f"}},
		"an error with a user-defined SQLSTATE": {&pgconn.PgError{Code: "SECRE"}},
		"an error of type *strconv.NumError":    {number},
		"its own text":                          {&mtm.Error{Code: "22P02", Msg: "secret", Public: "its own text"}},
	} {
		for _, err := range errs {
			require.Equal(t, want, public.Text(err))
			require.True(t, public.Hides(err), want)
		}
	}
}

func TestTextKeepsErrorsOfTheServerAndTheSystem(t *testing.T) {
	_, refused := pgconn.Connect(t.Context(), "host="+t.TempDir())
	for _, err := range []error{
		refused,
		fmt.Errorf("journal: %w", &fs.PathError{Op: "write", Path: "/data/1", Err: syscall.ENOSPC}),
		fmt.Errorf("node 2: %w", status.Error(codes.Unavailable, "connection refused")),
		fmt.Errorf("apply: %w", &pgconn.PgError{Severity: "ERROR", Code: "58P01", Message: `could not open file "base/5/1"`, File: "md.c", Where: "COPY t"}),
		&pgconn.PgError{Severity: "ERROR", Code: "2BP01", Message: `role "app" cannot be dropped`, File: "user.c", Where: "function mtm.replay"},
		&pgconn.PgError{Severity: "FATAL", Code: "28P01", Message: "password authentication failed"},
	} {
		require.False(t, public.Hides(err), public.Text(err))
	}
}

func TestOlderTextsLoseTheirErrors(t *testing.T) {
	const task, refused = "could not recover, for 5 s: ", "node 2 could not apply its commits, for this cause: "
	for text, want := range map[string]string{
		task + "ERROR: secret (SQLSTATE 22012). Remove the cause.":                    task + "division_by_zero (SQLSTATE 22012)",
		task + "secret (SQLSTATE 22012): secret":                                      task + "division_by_zero (SQLSTATE 22012)",
		"no longer true: " + refused + "FATAL: secret (SQLSTATE SECRE): Key (secret)": "no longer true: " + refused + "an error with a user-defined SQLSTATE",
		task + "a long secret.... Remove the cause.":                                  task + "an error that only the log of mtmd shows",
		"it cannot be decoded: its changes are on this node only. It has secret.":     "it cannot be decoded: its changes are on this node only.",
	} {
		require.Equal(t, want, public.Older(text))
	}
	for _, text := range []string{"generation 3: members 1,2", "PostgreSQL is unavailable: FATAL: it is shutting down (SQLSTATE 57P03)"} {
		require.Equal(t, text, public.Older(text))
	}
}
