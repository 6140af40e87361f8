package admission

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/network/cert"
)

// server is what PostgreSQL's settings for TLS say, with the files that they name. mtmd's system user usually may not read those, so
// PostgreSQL reads them. A server does not change once it has been read.
type server struct {
	on         bool
	files      cert.Files // all empty unless on
	listFile   string
	listDir    string
	onlyTLS13  bool
	ownCiphers bool

	lists    []string // the paths of revocation lists: listFile, and the files in listDir
	contents map[string]content
}

// content is a file of the server's, or why it cannot be had.
type content struct {
	stamp string // changes with the file
	text  []byte
	err   error
}

// maxLists bounds the files in ssl_crl_dir.
const maxLists = 1000

const (
	// settingsSQL avoids pg_settings, which computes all settings. The two lists of ciphers are PostgreSQL's default, and its value if built
	// without TLS. With ssl_sni, PostgreSQL takes its authorities from pg_hosts.conf, and may not trust those of ssl_ca_file.
	settingsSQL = `SELECT pg_catalog.current_setting('ssl') = 'on', pg_catalog.current_setting('ssl_cert_file'), pg_catalog.current_setting('ssl_key_file'),
		CASE pg_catalog.current_setting('ssl_sni', true) WHEN 'on' THEN '' ELSE pg_catalog.current_setting('ssl_ca_file') END,
		pg_catalog.current_setting('ssl_crl_file'), pg_catalog.current_setting('ssl_crl_dir'),
		pg_catalog.current_setting('ssl_min_protocol_version') = 'TLSv1.3',
		pg_catalog.current_setting('ssl_ciphers') <> ALL ('{HIGH:MEDIUM:+3DES:!aNULL,none}')`

	// listsSQL finds the files that OpenSSL reads in a directory: those that openssl rehash has named.
	listsSQL = `SELECT pg_catalog.concat($1::text, '/', name) FROM pg_catalog.pg_ls_dir($1, true, false) name
		WHERE name ~ '^[0-9a-f]{8}[.]r[0-9]+$' ORDER BY 1 LIMIT $2`

	// stampSQL returns no stamp for a file that is missing. A file's times are in whole seconds, so a young file has a new stamp each time.
	stampSQL = `SELECT pg_catalog.concat_ws(' ', size, modification, change, CASE WHEN now - change BETWEEN '-2 s' AND '2 s' THEN now END), coalesce(size, 0)
		FROM pg_catalog.pg_stat_file($1, true), pg_catalog.clock_timestamp() now`
)

// readServer reads only the files that have changed since last, which may be nil. It leaves out the key unless withKey.
func readServer(ctx context.Context, conn *pgx.Conn, last *server, withKey bool) (*server, error) {
	s := &server{contents: map[string]content{}}
	err := conn.QueryRow(ctx, settingsSQL).Scan(&s.on, &s.files.Cert, &s.files.Key, &s.files.CA, &s.listFile, &s.listDir, &s.onlyTLS13, &s.ownCiphers)
	if err != nil {
		return nil, err
	}
	if !s.on {
		s.files = cert.Files{}
	}
	if err := s.findLists(ctx, conn); err != nil {
		return nil, err
	}
	wanted := append([]string{s.files.CA}, s.lists...)
	switch {
	case !withKey || !s.on:
	case isPrivate(conn.PgConn().Conn()):
		wanted = append(wanted, s.files.Cert, s.files.Key)
	default:
		s.contents[s.files.Cert] = content{err: errors.New("its key would cross the network in clear text: add sslmode=require to the setting postgres")}
	}
	for _, path := range wanted {
		if _, known := s.contents[path]; known || path == "" {
			continue
		}
		if s.contents[path], err = readContent(ctx, conn, path, last.content(path)); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (s *server) findLists(ctx context.Context, conn *pgx.Conn) (err error) {
	if s.listDir != "" {
		rows, _ := conn.Query(ctx, listsSQL, s.listDir, maxLists+1)
		s.lists, err = pgx.CollectRows(rows, pgx.RowTo[string])
		if isAboutFile(err) || len(s.lists) > maxLists {
			s.lists = []string{s.listDir + "/"}
			s.contents[s.lists[0]] = content{err: fmt.Errorf("it must be a readable directory with at most %d revocation lists", maxLists)}
		} else if err != nil {
			return err
		}
	}
	if s.listFile != "" {
		s.lists = append(s.lists, s.listFile)
	}
	return nil
}

// readContent returns last if the file has not changed. Its error is about the connection.
func readContent(ctx context.Context, conn *pgx.Conn, path string, last content) (c content, _ error) {
	var size int64
	err := conn.QueryRow(ctx, stampSQL, path).Scan(&c.stamp, &size)
	switch {
	case err != nil:
	case c.stamp == "":
		c.err = fs.ErrNotExist
	case c.stamp == last.stamp:
		return last, nil
	case size > cert.MaxFileSize:
		c.err = fmt.Errorf("it is larger than %d bytes", cert.MaxFileSize)
	default:
		err = conn.QueryRow(ctx, "SELECT pg_catalog.pg_read_binary_file($1, 0, $2)", path, cert.MaxFileSize).Scan(&c.text)
	}
	if isAboutFile(err) {
		return content{stamp: c.stamp, err: err}, nil
	}
	return c, err
}

// isAboutFile reports whether PostgreSQL could not read a file: for lack of a privilege, because it is none, or by a system error.
func isAboutFile(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (e.Code == "42501" || e.Code == "42809" || e.Code == "XX000" || strings.HasPrefix(e.Code, "58"))
}

// isPrivate reports whether nobody on the network can read what conn carries.
func isPrivate(conn net.Conn) bool {
	_, secure := conn.(*tls.Conn)
	remote, tcp := conn.RemoteAddr().(*net.TCPAddr)
	local, _ := conn.LocalAddr().(*net.TCPAddr)
	return secure || !tcp || remote.IP.IsLoopback() || remote.IP.Equal(local.IP)
}

func (s *server) content(path string) content {
	if s == nil {
		return content{}
	}
	return s.contents[path]
}

// read is the cert.Reader of the server's files.
func (s *server) read(path string) ([]byte, error) {
	c := s.contents[path]
	if c.err != nil {
		return nil, fmt.Errorf("%s: %w", path, c.err)
	}
	return c.text, nil
}
