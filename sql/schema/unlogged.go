package schema

import (
	_ "embed"
	"strings"

	"mtm/internal/pg/unlogged"
)

//go:embed unlogged.sql
var unloggedScript string

var unloggedSQL = strings.Replace(unloggedScript, ":route", unlogged.RouteSQL, 1)

// logExistingSQL makes the unlogged tables logged, unless the database has one writer by its own route or else by the cluster's, $1.
const logExistingSQL = `SELECT mtm.log_existing_tables() WHERE coalesce(mtm.database_route(), $1) <> 'leader'`
