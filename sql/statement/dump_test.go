package statement

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzParseDumpCommand(f *testing.F) {
	for text, want := range map[string]struct {
		step DumpStep
		name string
	}{
		"-- first\nDROP DATABASE IF EXISTS a;\n\n":  {StepDatabase, "a"},
		`ALTER DATABASE "A b" OWNER TO c;`:          {StepOwner, "A b"},
		noTemplate + "'it''s';":                     {StepNoTemplate, "it's"},
		noTemplate + "'a' OR true":                  {},
		"DROP ROLE IF EXISTS mtm;":                  {StepRole, "mtm"},
		"DROP ROLE a, mtm":                          {StepDefine, ""},
		"ALTER ROLE a WITH LOGIN PASSWORD 'x'":      {StepRole, "a"},
		"GRANT a TO b WITH INHERIT TRUE":            {StepRoleDetail, ""},
		"GRANT CONNECT ON DATABASE a TO b":          {},
		"DROP TABLESPACE fast":                      {StepTablespace, ""},
		"COPY t (a) FROM stdin;":                    {StepCopy, ""},
		"ALTER DATABASE a OWNER TO b; SELECT f(1);": {},
	} {
		got := ParseDumpCommand(text)
		require.Equal(f, want.step, got.Step, text)
		require.Equal(f, want.name, got.Name, text)
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		c := ParseDumpCommand(text)
		require.Equal(t, c.Verb != 0, c.Step == StepDatabase)
	})
}

func FuzzWithoutSlot(f *testing.F) {
	const head = "CREATE SUBSCRIPTION s CONNECTION 'a=(b)' PUBLICATION p, q"
	for tail, want := range map[string]string{
		"; -- (":                              " WITH (create_slot = false)",
		" WITH (create_slot)":                 " WITH (create_slot = false)",
		` WITH (binary,"create_slot"=on,a=1)`: " WITH (binary,a=1,create_slot = false)",
	} {
		got, _ := WithoutSlot(head + tail)
		require.Equal(f, head+want, got)
		f.Add(head + tail)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got, ok := WithoutSlot(text); ok {
			require.Contains(t, got, "create_slot = false)")
		}
	})
}
