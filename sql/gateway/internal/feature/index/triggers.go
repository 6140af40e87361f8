package index

import (
	"fmt"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/feature/ddl"
	"mtm/sql/gateway/internal/plan"
)

// triggers says how users' event triggers concern a statement. It is empty if none does.
type triggers string

const (
	triggersFire   triggers = "fire"   // they fire for the statement, which therefore runs on a stand-in (sql/schema, standin.sql)
	triggersAlways triggers = "always" // they would fire for the hidden index too
)

var (
	replaceStandIn = plan.Declare("replace_stand_in", "SELECT mtm.replace_stand_in()")

	warnAlways = blocksWriters("An event trigger is enabled ALWAYS or REPLICA.")
	warnDDL    = blocksWriters("An event trigger has run DDL.")
)

func blocksWriters(why string) *mtm.Error {
	return &mtm.Error{
		Code: mtm.CodeWarning, Msg: "CONCURRENTLY is ignored, so writers of the table wait", Detail: why,
		Hint: "Disable the event trigger during the statement.",
	}
}

// runOnStandIn begins the publishing transaction, and has users' event triggers see the statement in it.
func (j *indexJob) runOnStandIn(c plan.Conn) *mtm.Error {
	state := c.State()
	announce := ddl.Begin(&state, j.text, fmt.Sprintf("stand_in:%s:%d", j.ID, j.Target))
	_, e := c.Ask(state.BeginStep(), announce, plan.Once(j.text).Flagged(plan.UsersCode), ddl.End)
	replaced := "t"
	if e == nil && !j.index.Drop {
		replaced, e = c.Ask(replaceStandIn)
	}
	switch {
	case e != nil && !api.RejectsDefinition(e.Code):
		return e
	case e != nil:
		return plan.ErrDeclined
	case replaced != "t":
		c.Warn(warnDDL)
		return plan.ErrDeclined
	}
	return nil
}
