package schema

import _ "embed"

//go:embed advisory.sql
var advisorySQL string
