package schema

import _ "embed" // for initClusterSQL

//go:embed initcluster.sql
var initClusterSQL string
