package verify

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheQueryGivesTheNamedKinds(t *testing.T) {
	for _, kind := range []string{
		KindRole, kindMembership, kindRoleSetting, kindDatabase, kindDatabaseSetting, KindServerSetting, kindComment, KindColumn, KindConstraint,
	} {
		require.Contains(t, catalogSQL, "SELECT '"+kind+"',")
	}
}
