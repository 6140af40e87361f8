package movein

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// Rule is a row of pg_hba_file_rules.
type Rule struct {
	File             string
	Line             int
	Type             string
	Databases, Users []string
	Address, Netmask string
	Method           string
	Options          []string
	Problem          string
	Ambiguous        bool // what reads as a keyword may be a name: the view does not show quotes
}

// rulesSQL lists the rules in the order in which they apply. From PostgreSQL 16 on they can be in included files. It leaves out one that is
// valid and can never match, such as hostssl without SSL.
const rulesSQL = `SELECT coalesce(pg_catalog.to_jsonb(r) ->> 'file_name', pg_catalog.current_setting('hba_file')), coalesce(line_number, 0), coalesce(type, ''),
		database, user_name, coalesce(address, ''), coalesce(netmask, ''), coalesce(auth_method, ''), options,
		coalesce(error, CASE WHEN type IS NULL THEN 'invalid rule' END, ''),
		EXISTS (SELECT FROM pg_catalog.pg_database WHERE datname::text = ANY (database) AND datname::text ~ '^(all|replication|same(user|role|group))$')
			OR EXISTS (SELECT FROM pg_catalog.pg_authid WHERE rolname::text = ANY (user_name) AND rolname::text ~ '^(all$|[+])')
	FROM pg_catalog.pg_hba_file_rules r WHERE error IS NULL OR type IS NULL
	ORDER BY coalesce((pg_catalog.to_jsonb(r) ->> 'rule_number')::int, line_number)`

// anybody stands for the roles that no rule names.
var anybody = Role{Name: "all"}

// Covers reports whether the rule names that database and that role. The name "all" asks whether it names every one.
func (r Rule) Covers(database string, role Role) bool {
	named := func(user string) bool {
		group, isGroup := strings.CutPrefix(user, "+")
		return user == "all" || user == role.Name || isGroup && slices.Contains(role.Groups, group)
	}
	return (slices.Contains(r.Databases, "all") || slices.Contains(r.Databases, database)) && slices.ContainsFunc(r.Users, named)
}

// network gives the rule's address, unless that is a keyword or a host name.
func (r Rule) network() (netip.Prefix, bool) {
	address, err := netip.ParseAddr(r.Address)
	mask, _ := netip.ParseAddr(r.Netmask)
	ones, bits := net.IPMask(mask.AsSlice()).Size()
	return netip.PrefixFrom(address, ones), err == nil && address.Zone() == "" && bits == address.BitLen()
}

// contains reports whether the rule is certainly for all those clients.
func (r Rule) contains(clients netip.Prefix) bool {
	if network, is := r.network(); is {
		return network.Bits() <= clients.Bits() && network.Contains(clients.Addr())
	}
	return r.Address == "all" || (r.Address == "samehost" || r.Address == "samenet") && clients.Addr().IsLoopback()
}

// asksForPassword reports whether the rule admits whoever knows the role's password, or demands less.
func (r Rule) asksForPassword() bool {
	return slices.Contains([]string{"trust", "password", "md5", "scram-sha-256"}, r.Method) && len(r.Options) == 0
}

// What the view hides of a line: quotes that make a keyword a name, and the option clientname.
var (
	quotedKeyword = regexp.MustCompile(`"(all"|replication"|same(user|role|group|host|net)"|\+)`)
	clientName    = regexp.MustCompile(`clientname="?DN`)
)

// ReadFiles completes the rules from the text of their files, as Derive needs it.
func (s *Server) ReadFiles(ctx context.Context, conn *pgx.Conn) error {
	files := map[string][]string{}
	for i := range s.Rules {
		r := &s.Rules[i]
		if files[r.File] == nil {
			var text []byte
			if err := conn.QueryRow(ctx, "SELECT pg_catalog.pg_read_binary_file($1)", r.File).Scan(&text); err != nil {
				return fmt.Errorf("read %s: %w", r.File, err)
			}
			files[r.File] = strings.Split(string(text), "\n")
		}
		r.complete(files[r.File])
	}
	return nil
}

func (r *Rule) complete(file []string) {
	var lines []string
	for n, continued := r.Line, true; continued && n >= 1 && n <= len(file); n++ {
		var line string
		line, continued = strings.CutSuffix(strings.TrimRight(file[n-1], "\r"), `\`)
		lines = append(lines, line)
	}
	text := strings.Join(lines, "")
	r.Ambiguous = r.Ambiguous || quotedKeyword.MatchString(text)
	if clientName.MatchString(text) {
		r.Options = append(r.Options, "clientname=DN")
	}
}
