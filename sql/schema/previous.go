package schema

import _ "embed"

// This file has what exists only so that release 0.7.0 can work beside this one.

//go:embed previous.sql
var previousSQL string
