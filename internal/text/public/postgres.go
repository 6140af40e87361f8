package public

import (
	"cmp"
	_ "embed" // for the condition names
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// A user's function can raise any message, detail, hint, SQLSTATE, table and constraint. It cannot choose the source file and routine that
// PostgreSQL reports, so those decide what is shown.
var (
	// serverFiles report on storage, WAL, slots, memory and locks.
	serverFiles = strings.Fields(`md.c smgr.c fd.c buffile.c bufmgr.c bufpage.c localbuf.c nbtpage.c slru.c xlog.c xlogutils.c twophase.c
		walsender.c slot.c logical.c snapbuild.c reorderbuffer.c origin.c mcxt.c aset.c shmem.c dsm_impl.c lock.c deadlock.c proc.c varsup.c`)
	// serverRoutines report cancellations, timeouts, missing privileges and read-only transactions.
	serverRoutines = strings.Fields(`ProcessInterrupts aclcheck_error PreventCommandIfReadOnly PreventCommandDuringRecovery`)
	// nameFiles report the objects that a statement names and the server lacks. A function may have built its statement from a value.
	nameFiles = strings.Fields(`parse_relation.c parse_target.c extension.c tablespace.c dfmgr.c`)
	// catalogFiles name only objects of the catalogs in errors with catalogCodes: an object exists already, or others depend on it.
	catalogFiles = strings.Fields(`heap.c index.c tablecmds.c dependency.c user.c`)
	catalogCodes = strings.Fields(`2BP01 42P07 42710`)
	// constraintFiles take an error's table and constraint from the catalogs.
	constraintFiles = strings.Fields(`nbtinsert.c nbtutils.c execMain.c execIndexing.c execPartition.c execExprInterp.c domains.c
		ri_triggers.c tablecmds.c typecmds.c tuplesort.c tuplesortvariants.c`)
)

func postgresText(e *pgconn.PgError) string {
	if hasPublicMessage(e) {
		return oneLine(e.Error())
	}
	text := condition(e.Code)
	if table := Table(e); table != "" {
		text += ", table " + table
	}
	if e.ConstraintName != "" && slices.Contains(constraintFiles, e.File) {
		text += ", constraint " + pgx.Identifier{e.ConstraintName}.Sanitize()
	}
	return oneLine(text)
}

func hasPublicMessage(e *pgconn.PgError) bool {
	if slices.Contains(serverFiles, e.File) || slices.Contains(serverRoutines, e.Routine) {
		return true
	}
	if slices.Contains(catalogFiles, e.File) && slices.Contains(catalogCodes, e.Code) {
		return true
	}
	inFunction := e.Where != ""
	endsSession := cmp.Or(e.SeverityUnlocalized, e.Severity) == "FATAL" // as a refused login does
	return !inFunction && (endsSession || slices.Contains(nameFiles, e.File))
}

// Table is the quoted name of the table that e is about. It is empty if e names none, or if a user's function may have chosen the name.
func Table(e *pgconn.PgError) string {
	if e.TableName == "" || !slices.Contains(constraintFiles, e.File) {
		return ""
	}
	return pgx.Identifier{e.SchemaName, e.TableName}.Sanitize()
}

// conditions has a line for each error of appendix A of PostgreSQL's manual: the SQLSTATE and the condition name.
//
//go:embed conditions.txt
var conditions string

const sqlstateMark = "(SQLSTATE "

// conditionName is empty for a SQLSTATE that PostgreSQL does not define.
func conditionName(code string) string {
	for line := range strings.Lines(conditions) {
		if known, name, _ := strings.Cut(strings.TrimSpace(line), " "); known == code {
			return name
		}
	}
	return ""
}

// Code reports whether a SQLSTATE may be shown. One that PostgreSQL does not define is five characters of a user's choice.
func Code(code string) bool { return conditionName(code) != "" }

func condition(code string) string {
	if name := conditionName(code); name != "" {
		return name + " " + sqlstateMark + code + ")"
	}
	return "an error with a user-defined SQLSTATE"
}

var sqlstate = regexp.MustCompile(`\(SQLSTATE (\w{5})\)`)

// conditionIn names the first SQLSTATE in the text of an error.
func conditionIn(text string) string {
	if m := sqlstate.FindStringSubmatch(text); m != nil {
		return condition(m[1])
	}
	return "an error that only the log of mtmd shows"
}
