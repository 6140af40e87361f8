package movein

import (
	"fmt"
	"slices"
	"strings"

	"mtm/sql/gateway/hba"
)

// TLS says what the rules can rely on. The gateway itself always offers TLS.
type TLS struct {
	OnServer  bool // the server has ssl = on
	ClientCAs bool // the gateway has authorities for clients' certificates
}

// OpenRules admit whoever knows a role's password.
var OpenRules = []string{"host all all all password", "host replication all all password"}

// Derived is the gateway's counterpart of a server's rules.
type Derived struct {
	Lines []string // of hba_file
	Notes []string // what it could not translate

	scramOnly bool // a rule that keeps out MD5 passwords is missing, so the later ones must
}

// Derive translates the rules for TCP. The result admits no client that they keep out.
func Derive(rules []Rule, tls TLS) Derived {
	var d Derived
	for _, r := range rules {
		if r.Type != "local" {
			d.translate(r, tls)
		}
	}
	if _, err := hba.Parse(strings.Join(d.Lines, "\n")); err != nil { // it has no rule
		d.Lines = append(d.Lines, "host all all all reject")
	}
	return d
}

func (d *Derived) note(r Rule, format string, args ...any) {
	text := fmt.Sprintf("%s, line %d: ", r.File, r.Line) + fmt.Sprintf(format, args...)
	d.Notes, d.Lines = append(d.Notes, text), append(d.Lines, comment(text))
}

// comment cannot end before its line does, nor continue.
func comment(text string) string {
	return "# " + strings.TrimRight(strings.Join(strings.Fields(text), " "), `\`)
}

func (d *Derived) translate(r Rule, tls TLS) {
	if r.Type == "hostgssenc" {
		d.note(r, "left out, since the gateway has no GSSAPI encryption")
		return
	}
	clients, exact := matcherOf(r)
	method, known := methodOf(r, tls)
	switch {
	case !exact && r.asksForPassword():
		d.note(r, "left out, since the gateway takes no host names, patterns or ambiguous names: list these clients")
		d.scramOnly = d.scramOnly || r.Method == "scram-sha-256"
		return
	case !exact:
		d.note(r, "the gateway takes no host names, patterns or ambiguous names, so it refuses all in their place: list these clients")
		method = "reject"
	case !known:
		d.note(r, "the gateway cannot check the method %s with these options, so it refuses these clients", r.Method)
		method = "reject"
	case r.Method == "trust":
		d.note(r, "these clients now need a password")
	}
	if weak, options, _ := strings.Cut(method, " "); d.scramOnly && (weak == "md5" || weak == "password") {
		d.note(r, "asks for SCRAM, as a line before did that is left out")
		method = strings.TrimSpace("scram-sha-256 " + options)
	}
	kind := "host" // also for hostnossl on a server without TLS, where that line was for all clients
	if r.Type == "hostssl" || r.Type == "hostnossl" && tls.OnServer {
		kind = r.Type
	}
	d.Lines = append(d.Lines, kind+" "+clients+" "+method)
}

// matcherOf gives the fields for database, user and address. One that the gateway cannot express is "all", and then it is not exact.
func matcherOf(r Rule) (fields string, exact bool) {
	address := r.Address
	if network, is := r.network(); is {
		address = network.String()
	}
	own := [3]string{nameList(r.Databases), nameList(r.Users), address}
	exact = true
	for i, field := range own {
		trial := [3]string{"all", "all", "all"}
		trial[i] = field
		if !parses("host "+strings.Join(trial[:], " ")+" reject") || r.Ambiguous && (i < 2 || strings.HasPrefix(field, "same")) {
			own[i], exact = "all", false
		}
	}
	if own[0] == "all" && !exact && slices.Contains(r.Databases, "replication") {
		own[0] = "all,replication"
	}
	return strings.Join(own[:], " "), exact
}

// nameList quotes the names that need it. A pattern stays one when it is quoted.
func nameList(names []string) string {
	quoted := slices.Clone(names)
	for i, name := range names {
		group, isGroup := strings.CutPrefix(name, "+")
		if strings.ContainsAny(name, " \t\r,#\"@\\") {
			quoted[i] = `"` + strings.ReplaceAll(group, `"`, `""`) + `"`
			if isGroup {
				quoted[i] = "+" + quoted[i]
			}
		}
	}
	return strings.Join(quoted, ",")
}

// methodOf gives the method with its options. It is not known if the gateway would admit a client by another proof than PostgreSQL did.
func methodOf(r Rule, tls TLS) (method string, known bool) {
	method = r.Method
	if method == "trust" && len(r.Options) == 0 {
		return "password", true
	}
	method = strings.Join(append([]string{method}, r.Options...), " ")
	needsCAs := r.Method == "cert" || strings.Contains(method, "clientcert=")
	return method, parses("hostssl all all all "+method) && (tls.ClientCAs || !needsCAs)
}

func parses(line string) bool {
	rules, err := hba.Parse(line)
	return err == nil && len(rules) == 1
}
