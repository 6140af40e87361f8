package setup

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"mtm/admin/movein"
)

const (
	hbaComment = "# mtmctl setup: clients of mtmd's gateway arrive on the local socket, and must give a password"
	hbaLine    = "local all all md5" // that is SCRAM, but for the roles with an MD5 password
)

// asksNothing reports whether the rule would judge the gateway instead of its client.
func asksNothing(r movein.Rule) bool {
	return slices.Contains([]string{"peer", "ident", "trust"}, r.Method)
}

func coversLocal(r movein.Rule, database, user string) bool {
	return r.Type == "local" && r.Covers(database, movein.Role{Name: user})
}

func (pg *postgres) planHBA(ctx context.Context) error {
	if !isSocket(pg.mtmd.Host) {
		pg.keep("pg_hba.conf: mtmd connects to %s, where it must ask all roles for a password, in all databases", pg.mtmd.Host)
		return nil
	}
	rules := pg.server.Rules
	var mainFile string
	if err := pg.conn.QueryRow(ctx, `SHOW hba_file`).Scan(&mainFile); err != nil {
		return err
	}
	// general is the rule for all local connections; no later one applies to them.
	general := movein.Rule{File: mainFile}
	if i := slices.IndexFunc(rules, func(r movein.Rule) bool { return coversLocal(r, "all", "all") }); i >= 0 {
		general, rules = rules[i], rules[:i]
	}
	for _, r := range rules {
		if asksNothing(r) && coversLocal(r, pg.mtmd.Database, pg.mtmd.User) {
			pg.leave("%s, line %d admits role %s without a password (%s), which does not work through the gateway: remove it", r.File, r.Line, pg.mtmd.User, r.Method)
		}
	}
	if general.Method == "scram-sha-256" && len(pg.server.MD5Roles) > 0 {
		return pg.planHBALines(general, rules)
	}
	if general.Line != 0 && !asksNothing(general) {
		if general.Method != "scram-sha-256" && general.Method != "md5" {
			pg.keep("%s, line %d: local connections use %s", general.File, general.Line, general.Method)
		}
		return pg.planPendingReload(ctx, general.File)
	}
	return pg.planHBALines(general, rules)
}

// planHBALines puts our line above the general rule, which follows the rules earlier.
func (pg *postgres) planHBALines(general movein.Rule, earlier []movein.Rule) error {
	lines, detail := []string{hbaComment, hbaLine}, "add at the end, and reload"
	if general.Line != 0 && !asksNothing(general) {
		detail = fmt.Sprintf("add above line %d, and reload, so that roles with MD5 passwords can log in", general.Line)
	} else if general.Line != 0 {
		detail = fmt.Sprintf("add above line %d, and reload; local logins that it admitted by %s then need a password", general.Line, general.Method)
		if !slices.ContainsFunc(earlier, func(r movein.Rule) bool { return coversLocal(r, "all", pg.superuser) }) {
			// The superuser may have no password, and must not be locked out.
			own := []string{"local all", quoteHBA(pg.superuser), general.Method}
			for _, option := range general.Options {
				name, value, _ := strings.Cut(option, "=")
				own = append(own, name+"="+quoteHBA(value))
			}
			lines = []string{hbaComment, strings.Join(own, " "), hbaLine}
		}
	}
	var old []byte
	err := pg.system.act(func() (err error) {
		if info, err := os.Stat(general.File); err == nil && os.Geteuid() != 0 && ownerOf(info).uid != os.Geteuid() {
			return fmt.Errorf("%s does not belong to PostgreSQL's user", general.File)
		}
		old, err = os.ReadFile(general.File)
		return err
	})
	if err != nil {
		return refuse("%w: add %q yourself, above the rule for all local connections, and repeat the command", err, lines[1:])
	}
	pg.add(KindHBA, general.File, detail, func(ctx context.Context) error {
		if err := pg.system.act(func() error { return editFile(general.File, old, insertLines(old, general.Line, lines)) }); err != nil {
			return err
		}
		return pg.exec("SELECT pg_reload_conf()")(ctx)
	}, lines...)
	return nil
}

// planPendingReload completes a run that was interrupted between editing the file and loading it.
func (pg *postgres) planPendingReload(ctx context.Context, file string) error {
	var pending bool
	err := pg.system.act(func() error {
		info, err := os.Stat(file)
		if err != nil {
			return nil // then we have not edited it
		}
		return pg.conn.QueryRow(ctx, `SELECT pg_conf_load_time() < $1`, info.ModTime()).Scan(&pending)
	})
	if pending {
		pg.add(KindHBA, file, "reload, since it has changed after PostgreSQL read it", pg.exec("SELECT pg_reload_conf()"))
	}
	return err
}

func quoteHBA(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// insertLines puts lines above the line with the given number, or at the end for 0.
func insertLines(text []byte, number int, lines []string) []byte {
	all := slices.Collect(strings.Lines(string(text)))
	added := strings.Join(lines, "\n") + "\n"
	if number == 0 || number > len(all) {
		return []byte(string(text) + "\n" + added)
	}
	return []byte(strings.Join(slices.Insert(all, number-1, added), ""))
}
