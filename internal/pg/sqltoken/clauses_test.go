package sqltoken

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestClausesDoNotDependOnSpelling(t *testing.T) {
	for text, want := range map[string]string{
		"CREATE TABLE t ( a text CHECK ( a LIKE '(like' ) , \"partition\" int )":             "",
		"CREATE TABLE t ( a int , LIKE u )":                                                  "like",
		"CREATE TABLE t PARTITION OF u DEFAULT":                                              "code",
		"CREATE EXTENSION cube":                                                              "code extension",
		"GRANT ALL ON SCHEMA s TO r":                                                         "",
		"GRANT SELECT ON ALL TABLES IN SCHEMA s TO r":                                        "many",
		"GRANT TEMP ON DATABASE d TO r":                                                      "database",
		"REASSIGN OWNED BY a TO b":                                                           "many",
		"ALTER DEFAULT PRIVILEGES GRANT ALL ON TYPES TO r":                                   "many",
		"ALTER TABLE t ADD a int , REPLICA IDENTITY FULL":                                    "code full casts",
		"ALTER TABLE t ALTER a SET DEFAULT 'replica identity full using'":                    "code casts keys",
		"ALTER TABLE IF EXISTS ONLY s . t ADD CONSTRAINT k PRIMARY KEY ( a , b )":            "code casts keys",
		"ALTER TABLE t ADD FOREIGN KEY ( a ) REFERENCES u , ADD CHECK ( f() )":               "code casts",
		"ALTER TABLE t ADD CONSTRAINT \"unique\" CHECK ( f() )":                              "code casts",
		"ALTER TABLE rename ADD b int UNIQUE DEFAULT f()":                                    "code casts",
		"ALTER TABLE t ADD a TEXT":                                                           "code casts keys",
		"ALTER TABLE t ADD COLUMN a character varying ( 9 ) DEFAULT '' NOT NULL":             "code casts keys",
		"ALTER TABLE t ADD COLUMN a timestamp ( 6 ) without time zone NOT NULL DEFAULT NULL": "code casts keys",
		"ALTER TABLE t DROP COLUMN a":                                                        "code casts keys",
		"ALTER TABLE t ADD a serial":                                                         "code casts",
		"ALTER TABLE t ADD a text . mine":                                                    "code casts",
		"ALTER TABLE t ADD a int DEFAULT 1 + f ( )":                                          "code casts",
		"ALTER TABLE t ADD a int CHECK ( f ( a ) )":                                          "code casts",
		"CREATE UNIQUE INDEX ON t USING btree ( a DESC , b ) INCLUDE ( c )":                  "code keys",
		"CREATE INDEX ON t ( f ( a ) )":                                                      "code",
		"CREATE INDEX ON t ( a ) WHERE t . f":                                                "code",
		"ALTER TABLE t ALTER a TYPE decimal(9,2) USING a :: decimal(9,2) , DROP b":           "code casts",
		"ALTER TABLE t ALTER a TYPE int USING a :: int + f()":                                "code",
		"ALTER TABLE t ALTER a TYPE int USING a :: regclass":                                 "code",
		"ALTER TABLE t ALTER a TYPE int USING b :: int":                                      "code",
		"ALTER TABLE t ALTER a SET DATA TYPE int USING DATA :: int":                          "code",
		"ALTER TABLE t OWNER TO r":                                                           "casts",
		"ALTER TABLE t ADD a int DEFAULT f() , OWNER TO r":                                   "code casts",
		"ALTER TABLE USING a b c d e":                                                        "code",
	} {
		for _, spelt := range []string{text, strings.ToLower(text), strings.ReplaceAll(text, " ", "/* using /* on all */ */"), strings.ReplaceAll(text, " ", "--, like\n")} {
			tokens, ok := Scan(spelt)
			require.True(t, ok, spelt)
			require.Equal(t, want, ReadClauses(Text{spelt, tokens}).String(), spelt)
		}
	}
}
