package ownport

import (
	"context"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/admin/movein"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
)

// Edit is the new content of a file of rules.
type Edit struct {
	File  string
	Added []string // the new rules

	text string
}

// Closing gives the edits that close the port. It leaves the openings that have KeepMark, or that the gateway may need.
func (p Port) Closing(ctx context.Context, conn *pgx.Conn) (edits []Edit, _ error) {
	changes := map[string]map[int]narrowing{}
	for _, r := range slices.DeleteFunc(p.Openings(), p.server.MayAdmitGateway) {
		if changes[r.File] == nil {
			changes[r.File] = map[int]narrowing{}
		}
		changes[r.File][r.Line] = p.narrow(r)
	}
	for _, file := range slices.Sorted(maps.Keys(changes)) {
		old, err := readFile(ctx, conn, file)
		if err != nil {
			return nil, err
		}
		if text, added := narrowed(old, changes[file]); text != old {
			edits = append(edits, Edit{File: file, Added: added, text: text})
		}
	}
	return edits, nil
}

// CloseIfPrepared closes the port of a prepared server. conn is a session of mtmd in the main database. adding is as for Read.
func CloseIfPrepared(ctx context.Context, conn *pgx.Conn, adding ...string) error {
	server, err := movein.Read(ctx, conn, pgpool.DatabaseOf(&conn.Config().Config), conn.Config().User)
	if err != nil {
		return err
	}
	p, err := Read(ctx, conn, server, adding...)
	if err != nil || !p.Prepared {
		return err
	}
	if err := p.Close(ctx, conn); err != nil {
		return fmt.Errorf("close PostgreSQL's own port to ordinary roles: %w. Remove the rules that admit them: %s", err, Describe(p.Openings()))
	}
	return nil
}

// Close makes the edits of Closing, and has PostgreSQL load them.
func (p Port) Close(ctx context.Context, conn *pgx.Conn) error {
	edits, err := p.Closing(ctx, conn)
	if err != nil || len(edits) == 0 {
		return err
	}
	for _, r := range p.server.Rules {
		if r.Problem != "" { // PostgreSQL would keep its present rules
			return fmt.Errorf("%s, line %d: %s", r.File, r.Line, r.Problem)
		}
	}
	return apply(ctx, conn, edits)
}

// filesSQL lists the files that have rules.
const filesSQL = `SELECT ARRAY(SELECT DISTINCT coalesce(pg_catalog.to_jsonb(r) ->> 'file_name', pg_catalog.current_setting('hba_file')) FROM pg_catalog.pg_hba_file_rules r)`

// Open restores the rules that Close has narrowed. conn is a superuser's session.
func Open(ctx context.Context, conn *pgx.Conn) error {
	var files []string
	if err := conn.QueryRow(ctx, filesSQL).Scan(&files); err != nil {
		return fmt.Errorf("read pg_hba.conf: %w", err)
	}
	var edits []Edit
	for _, file := range files {
		old, err := readFile(ctx, conn, file)
		if err != nil {
			return err
		}
		if text := restored(old); text != old {
			edits = append(edits, Edit{File: file, text: text})
		}
	}
	if len(edits) == 0 {
		return nil
	}
	if err := apply(ctx, conn, edits); err != nil {
		return fmt.Errorf("open PostgreSQL's own port: %w. Restore the rules that begin with %q yourself", err, originalMark)
	}
	return nil
}

func readFile(ctx context.Context, conn *pgx.Conn, file string) (string, error) {
	var text []byte
	if err := conn.QueryRow(ctx, "SELECT pg_catalog.pg_read_binary_file($1)", file).Scan(&text); err != nil {
		return "", fmt.Errorf("read %s: %w", file, err)
	}
	return string(text), nil
}

// replaceScript replaces the file that %s names with its input, in one step, and keeps the mode. It runs as PostgreSQL's user, since mtmd's
// cannot write the file.
const replaceScript = `f=$(readlink -f -- %s) && test -w "$f" && cp -p "$f" "$f.mtm" && base64 -d >"$f.mtm" && sync "$f.mtm" && mv "$f.mtm" "$f"`

func apply(ctx context.Context, conn *pgx.Conn, edits []Edit) error {
	for _, e := range edits {
		script := fmt.Sprintf(replaceScript, "'"+strings.ReplaceAll(e.File, "'", `'\''`)+"'")
		content := mtm.QuoteLiteral(base64.StdEncoding.EncodeToString([]byte(e.text)))
		if _, err := conn.Exec(ctx, "COPY (SELECT "+content+") TO PROGRAM "+mtm.QuoteLiteral(script)); err != nil {
			return fmt.Errorf("PostgreSQL's user could not replace %s: %w", e.File, err)
		}
	}
	_, err := conn.Exec(ctx, "SELECT pg_catalog.pg_reload_conf()")
	return err
}
