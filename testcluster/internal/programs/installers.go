package programs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// PowerDNS is the authoritative name server. Its manual has psql load the schema.
var PowerDNS = Program{
	Name: "PowerDNS",
	installer: func(s *Site) [][]string {
		return [][]string{{"psql", "-v", "ON_ERROR_STOP=1", "-f", s.files("usr/share/pdns-backend-pgsql/schema/schema.pgsql.sql")}}
	},
}

// Bacula is the backup system. Its catalog is in SQL_ASCII, because a file's name may have any bytes.
var Bacula = Program{
	Name:     "Bacula",
	creation: "TEMPLATE template0 ENCODING 'SQL_ASCII' LC_COLLATE 'C' LC_CTYPE 'C'",
	installer: func(s *Site) [][]string {
		return [][]string{{"env", "db_name=" + s.Database(), s.files("usr/share/bacula-director/make_postgresql_tables"), "-v", "ON_ERROR_STOP=1"}}
	},
}

// Kea is ISC's DHCP server.
var Kea = Program{
	Name: "Kea",
	configure: func(s *Site) error {
		script, err := os.ReadFile(s.files("usr/sbin/kea-admin"))
		if err != nil {
			return err
		}
		s.env = append(s.env, "unpacked="+s.root)
		return s.write("kea-admin", strings.Replace(string(script), `prefix="/usr"`, `prefix="$unpacked/usr"`, 1))
	},
	installer: func(s *Site) [][]string {
		return [][]string{{"sh", "kea-admin", "db-init", "pgsql", "-h", s.host, "-P", s.port, "-u", s.Database(), "-p", "unused", "-n", s.Database()}}
	},
}

const (
	python         = "/usr/bin/python3"
	trytonPassword = "a-password-for-tests"
)

// Tryton is the business platform, with its module for parties.
var Tryton = Program{
	Name: "Tryton",
	configure: func(s *Site) error {
		s.env = append(s.env, "PYTHONPATH="+s.files("usr/lib/python3/dist-packages"), "PYTHONDONTWRITEBYTECODE=1", "TRYTONPASSFILE=password",
			fmt.Sprintf("TRYTOND_DATABASE__URI=postgresql://%s@%s:%s/", s.Database(), s.host, s.port), "TRYTOND_DATABASE__PATH="+s.dir)
		return s.write("password", trytonPassword)
	},
	installer: func(s *Site) [][]string {
		return [][]string{{python, s.files("usr/bin/trytond-admin"), "-d", s.Database(), "--email", "admin@localhost", "-u", "party", "--activate-dependencies"}}
	},
}

const ruby = "/usr/bin/ruby"

// Redmine is the project tracker, on Ruby on Rails. The installer is the one that Debian's package runs.
var Redmine = Program{
	Name:      "Redmine",
	configure: configureRedmine,
	installer: func(*Site) [][]string {
		return [][]string{{ruby, "bin/rake", "db:migrate"}, {ruby, "bin/rake", "redmine:load_default_data"}}
	},
}

// configureRedmine copies the program, which writes beside its code, and replaces the package's links into /etc and /var.
func configureRedmine(s *Site) error {
	if err := os.CopyFS(s.dir, os.DirFS(s.files("usr/share/redmine"))); err != nil {
		return err
	}
	for _, link := range []string{"Gemfile.lock", "instances", "config/database.yml"} {
		if err := os.Remove(filepath.Join(s.dir, link)); err != nil {
			return err
		}
	}
	s.env = append(s.env, "RAILS_ENV=production", "SECRET_KEY_BASE=for-tests", "SCHEMA=/dev/null", "REDMINE_LANG=en",
		// The last colon adds the machine's own gems.
		"GEM_PATH="+s.files("usr/share/rubygems-integration/*", "usr/lib/*/rubygems-integration/*")+":",
		"RUBYLIB="+s.files("usr/lib/ruby/vendor_ruby", "usr/lib/*/ruby/vendor_ruby/*"))
	return errors.Join(
		s.write("Gemfile.local", "gem 'pg', '~> 1.2'\ngem 'webrick'\n"),
		s.write("instances/default/log/production.log", ""),
		s.write("instances/default/config/database.yml", "production:\n  adapter: postgresql\n  database: "+s.Database()+"\n"))
}
