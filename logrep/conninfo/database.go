package conninfo

import (
	"net/url"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// WithDatabase returns the connection string address, in URL or keyword form, changed to name database. An empty database changes nothing.
func WithDatabase(address, database string) (string, error) {
	if _, err := pgx.ParseConfig(address); err != nil {
		return "", Hide(err)
	}
	if database == "" {
		return address, nil
	}
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "postgres" && u.Scheme != "postgresql" {
		return address + " dbname=" + Quote(database), nil
	}
	u.Path, u.RawPath = "/"+database, "/"+url.PathEscape(database)
	u.RawQuery = strings.Join(slices.DeleteFunc(strings.Split(u.RawQuery, "&"), func(p string) bool { return strings.HasPrefix(p, "dbname=") }), "&")
	return u.String(), nil
}

// Quote returns value quoted for a keyword=value connection string, or unchanged if it needs no quotes.
func Quote(value string) string {
	if value != "" && !strings.ContainsAny(value, " \t\n\r\v\f'\\") {
		return value
	}
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
}
