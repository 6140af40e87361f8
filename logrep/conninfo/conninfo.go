// Package conninfo edits PostgreSQL connection strings, and keeps them out of error messages. It is a separate package so that mtm-referee
// can read its settings without linking logrep.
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
	if strings.HasPrefix(text, "failed to parse") { // The reason in parentheses may quote part of a password.
		text, _, _ = strings.Cut(text, " (")
		text += " (a value with spaces needs quotes; in a URL special characters are percent-encoded)"
	}
	return errors.New(text)
}
