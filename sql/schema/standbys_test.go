package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCaptureMustNotBeASynchronousStandby(t *testing.T) {
	for names, fatal := range map[string]bool{
		"": false, "s1": false, "ANY 2 (s1, mtm_capture2)": false, `"a, *"`: false,
		"*": true, `"*"`: true, "s1,*": true, "FIRST 1(s1, *)": true, `2 (s1, "MTM_Capture")`: true,
	} {
		r := CheckStandbys(names)
		require.Equal(t, fatal, !r.OK && r.Severity == Fatal, names)
		require.Equal(t, names == "", r.OK, names)
	}
}
