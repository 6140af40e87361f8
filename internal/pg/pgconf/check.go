package pgconf

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
)

var errLockedOut = errors.New("mtmd might not reach its server any more. Change it by hand on a drained node, together with postgres in mtmd.toml")

// validSQL is for the setting of an extension: a starting server ignores a wrong value of it.
const validSQL = `SELECT CASE WHEN vartype = 'enum' THEN $2::text ILIKE ANY (enumvals) WHEN min_val IS NULL THEN true
	ELSE (SELECT $2::text)::float8 BETWEEN min_val::float8 AND max_val::float8 END FROM pg_settings WHERE name = $1`

// knownTexts are the server's settings of type string that the trial or a check covers, or with which no value stops a server. PostgreSQL can
// judge a number or a word by itself, but a text may name anything. Settings that any session may change are tried in one.
var knownTexts = regexp.MustCompile(`^(listen_addresses|unix_socket_(directories|group)|shared_preload_libraries|ssl_\w+|krb_server_keyfile|output_plugin_libraries|` +
	`log_(connections|destination|directory|filename|line_prefix|timezone)|lc_messages|syslog_ident|event_source|cluster_name|bonjour_name|external_pid_file|` +
	`(archive|archive_cleanup|restore|recovery_end)_command|primary_(conninfo|slot_name)|backtrace_functions|wal_consistency_checking|extension_control_path)$`)

// check finds what is wrong with the next value of a setting, and would pass the trial.
func (all Server) check(ctx context.Context, conn *pgx.Conn, name string) error {
	s := all[name]
	value := s.canonical(s.Next())
	switch {
	case all["allow_alter_system"].Value == "off":
		return errors.New("allow_alter_system is off: change the setting where this server's configuration is managed")
	case s.Auto == nil && (s.fixed() || s.Context == ""), s.Source == fromCommandLine && s.Has(s.Auto):
		return nil
	case s.Context == "" && !Custom(name):
		return fmt.Errorf("PostgreSQL %s has no such setting", all["server_version"].Value)
	case s.Source == fromCommandLine:
		return errors.New("the server's command line sets it: change it there")
	case s.fixed() || s.Context == "internal" || name == "allow_alter_system":
		return errors.New("it is read-only, or can only be changed by hand in postgresql.conf")
	case strings.HasPrefix(name, "mtm."):
		return errors.New("it is a setting of mtm: use ALTER DATABASE or ALTER ROLE through a gateway")
	case s.Context != "" && value == s.canonical(s.Value):
		return nil
	}
	if Custom(name) && s.Context != "" {
		var valid bool
		if err := conn.QueryRow(ctx, validSQL, s.Name, value).Scan(&valid); err != nil {
			return err
		} else if !valid {
			return errors.New("its extension does not accept that value: pg_settings has the range")
		}
	}
	switch name {
	case "session_replication_role":
		if value == "replica" {
			return errors.New("mtm needs its triggers to fire: set it in a session")
		}
	case "pre_auth_delay", "post_auth_delay":
		if value != "0" {
			return errors.New("mtmd could not open its sessions in time: leave it at 0")
		}
	case "exit_on_error":
		if value == "on" {
			return errors.New("errors that the gateway handles would end its clients' sessions: leave it off")
		}
	case "output_plugin_libraries":
		if !slices.Contains(pgname.Files(value), "pgoutput") {
			return errors.New("mtm needs pgoutput")
		}
	case "session_preload_libraries", "local_preload_libraries":
		return load(ctx, conn, name, pgname.Files(value))
	case "archive_library":
		return load(ctx, conn, name, pgname.Files(value))
	case "dynamic_library_path":
		return checkLibraryPath(ctx, conn, value)
	case "synchronous_standby_names":
		return checkStandbys(ctx, conn, value)
	}
	if s.Auto != nil && s.Type == "string" && s.Context != "user" && !Custom(name) && !knownTexts.MatchString(name) {
		return errors.New("mtm cannot tell whether the server would work with that value. Change it by hand on a drained node")
	}
	if s.Auto != nil && (s.Context == "" || s.Type == "string" && s.Context == "user") { // it may name an object, which only a session can look up
		_, err := conn.Exec(ctx, `SELECT set_config($1, $2, true) IS NULL`, name, value)
		return err
	}
	return checkAccess(ctx, conn, name, value)
}

// load tries libraries without which no session would start.
func load(ctx context.Context, conn *pgx.Conn, name string, libraries []string) error {
	for _, library := range libraries {
		if name == "local_preload_libraries" {
			library = "$libdir/plugins/" + strings.TrimPrefix(library, "$libdir/plugins/")
		}
		if _, err := conn.Exec(ctx, "LOAD "+mtm.QuoteLiteral(library)); err != nil {
			return err
		}
	}
	return nil
}

// checkLibraryPath looks for the libraries that mtm needs, and for those that each session loads. The trial does that for the server's.
func checkLibraryPath(ctx context.Context, conn *pgx.Conn, path string) error {
	var preloaded string
	if err := conn.QueryRow(ctx, `SELECT current_setting('session_preload_libraries') WHERE set_config('dynamic_library_path', $1, false) IS NOT NULL`, path).Scan(&preloaded); err != nil {
		return err
	}
	if err := load(ctx, conn, "", append(pgname.Files(preloaded), "plpgsql", "pgoutput")); err != nil {
		return fmt.Errorf("the path must include $libdir, and all that sessions preload: %w", plain(err))
	}
	return nil
}

const standbysSQL = `SELECT count(*) >= coalesce(substring($1::text FROM '([0-9]+) *[(]')::numeric, 1) OR $1 = '' FROM pg_stat_replication
	WHERE lower(application_name) IN (SELECT btrim(m[1], '"') FROM regexp_matches(lower($1), '"[^"]*"|[^ ,()"]+', 'g') m)`

func checkStandbys(ctx context.Context, conn *pgx.Conn, names string) error {
	var enough bool
	if err := conn.QueryRow(ctx, standbysSQL, names).Scan(&enough); err != nil || enough {
		return err
	}
	return errors.New("too few standbys of those names are connected, so every commit would wait: start them first")
}

// checkAccess fails for a new value that closes the way by which conn has come.
func checkAccess(ctx context.Context, conn *pgx.Conn, name, value string) error {
	host, list := conn.Config().Host, pgname.Files(value)
	remote, tcp := conn.PgConn().Conn().RemoteAddr().(*net.TCPAddr)
	_, secure := conn.PgConn().Conn().(*tls.Conn)
	open := true
	switch name {
	case "port", "db_user_namespace":
		open = false
	case "ssl":
		open = !secure
	case "unix_socket_group", "unix_socket_permissions":
		open = tcp
	case "unix_socket_directories":
		open = tcp || slices.Contains(list, host)
	case "listen_addresses":
		addresses := bound(ctx, list)
		if len(list) > 0 && len(addresses) == 0 {
			return errors.New("this machine has none of those addresses")
		}
		open = !tcp || slices.ContainsFunc(addresses, func(ip net.IP) bool {
			return ip.Equal(remote.IP) || ip.IsUnspecified() && (ip.To4() == nil) == (remote.IP.To4() == nil)
		})
	}
	if !open {
		return errLockedOut
	}
	return nil
}

// bound gives the addresses of this machine that the items of listen_addresses stand for.
func bound(ctx context.Context, hosts []string) (all []net.IP) {
	for _, host := range hosts {
		if host == "*" {
			all = append(all, net.IPv4zero, net.IPv6zero)
			continue
		}
		found, _ := net.DefaultResolver.LookupIP(ctx, "ip", host) // the server skips an unknown name too
		for _, ip := range found {
			if socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: ip}); err == nil && socket.Close() == nil {
				all = append(all, ip)
			}
		}
	}
	return all
}

// OtherOrigins counts mtmd's replication origins that are not of apply workers: recovery's, and those of the sessions that end prepared transactions.
const OtherOrigins = 1 + 4
