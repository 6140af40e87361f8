// Package conninfo keeps connection strings out of errors. It is apart from logrep so that mtm-referee can read settings without linking that.
package conninfo

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// Hide returns err without the connection string that it may quote, which can hold a password.
func Hide(err error) error {
	parse := new(pgconn.ParseConfigError)
	if !errors.As(err, &parse) {
		return err
	}
	hidden := *parse
	hidden.ConnString = ""
	text := strings.TrimPrefix(hidden.Error(), "cannot parse ``: ")
	if strings.HasPrefix(text, "failed to parse") { // the reason may quote a piece of a password
		text, _, _ = strings.Cut(text, " (")
		text += " (a value with spaces needs quotes; in a URL special characters are percent-encoded)"
	}
	return errors.New(text)
}
