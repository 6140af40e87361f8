package executor

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAWritersPathIsFoldedAsByPostgreSQL(t *testing.T) {
	path := `ÄrzTE, "Mixed ""x""", $user, MTM, pg_temp, Public`
	w := &writer{login: "anna", settings: map[string]*string{"search_path": &path}}
	require.Equal(t, []string{"Ärzte", `Mixed "x"`, "anna", "public"}, w.schemas())
}
