package statement

import (
	"testing"

	"github.com/stretchr/testify/require"
)

var databaseCommands = map[string]DatabaseCommand{
	`create database Shop`: {Verb: CreateDatabase, Name: "shop"},
	`CREATE /* a */ DATABASE "A""b" WITH OWNER = dev TEMPLATE = 'it''s' CONNECTION LIMIT -1`: {
		Verb: CreateDatabase, Name: `A"b`, Template: "it's", Options: "OWNER = dev CONNECTION LIMIT - 1",
	},
	`create database a template default encoding 'UTF8' -- b`: {Verb: CreateDatabase, Name: "a", Options: "encoding 'UTF8'"},
	`create database a owner template`:                        {Verb: CreateDatabase, Name: "a", Options: "owner template"},
	`create database U&"\0061"`:                               {Verb: CreateDatabase, Unreadable: true},
	`create database a locale E'\103'`:                        {Verb: CreateDatabase, Name: "a", Options: `locale E'\103'`, Unreadable: true},
	`select 1; drop database if exists a with (force)`:        {Verb: DropDatabase, Name: "a", IfExists: true, Force: true},
	`drop database force`:                                     {Verb: DropDatabase, Name: "force"},
	`alter database a rename to "B"`:                          {Verb: RenameDatabase, Name: "a", NewName: "B"},
	`alter database a allow_connections = off`:                {Verb: CloseDatabase, Name: "a"},
	`alter database a allow_connections true`:                 {},
	`alter database a set work_mem = 1`:                       {},
	`select 'drop database a'`:                                {},
}

func TestParseDatabaseCommand(t *testing.T) {
	for text, want := range databaseCommands {
		got, found := ParseDatabaseCommand(text)
		require.Equal(t, want, got, text)
		require.Equal(t, want.Verb != 0, found, text)
	}
}

func FuzzParseDatabaseCommand(f *testing.F) {
	for text := range databaseCommands {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if c, found := ParseDatabaseCommand(text); found && !c.Unreadable {
			require.NotEmpty(t, c.Name)
		}
	})
}
