package overview

import (
	"fmt"
	"strings"
	"time"
)

const (
	certificateWarn     = 30 * 24 * time.Hour
	certificateCritical = 7 * 24 * time.Hour
)

// Certificate is one that is in use.
type Certificate struct {
	What string    // such as "its certificate"
	End  time.Time // zero: there is none
	Hint string    // how to renew it

	Refused error // why its files, as they are now, are not in use; nil if they are
}

// RenewalHint says how to renew the certificate of an mtmd, given the name in it: "node-1", or "referee".
func RenewalHint(name string) string {
	flag := "--name " + name
	if id, isNode := strings.CutPrefix(name, "node-"); isNode {
		flag = "--node " + id
	}
	return fmt.Sprintf("Run mtmctl cert issue %s in the directory of ca.key. Copy %[2]s.crt and %[2]s.key to that machine, over its tls_cert and tls_key. "+
		"mtmd needs no restart.", flag, name)
}

// Warnings has one if the certificate expires soon, and one if its files were refused.
func (c Certificate) Warnings(now time.Time) []Warning {
	all := c.expiry(now)
	if c.Refused != nil {
		all = append(all, certificateRefused.New(fmt.Sprintf("cannot load %s: %v", c.What, c.Refused), c.Hint))
	}
	return all
}

var certificateRefused = DeclareCause(Declaration{
	Cause: "certificate_not_loaded", Page: "credentials.md#files-that-are-not-loaded",
	Excerpt: `"cannot load"`,
	Meaning: "A file with a certificate, a key or a revocation list is unusable. What was loaded before stays in use, until the next restart.",
	Remedy:  "Replace the named file. It is then loaded without a restart.",
})

func (c Certificate) expiry(now time.Time) []Warning {
	left := c.End.Sub(now)
	if c.End.IsZero() || left >= certificateWarn {
		return nil
	}
	w := certificateExpiry.New(c.What+" expires in "+Span(left), c.Hint)
	if left < certificateCritical {
		w.Severity = Critical
	}
	if left <= 0 {
		w.Message = c.What + " has expired: new connections that need it fail"
	}
	return []Warning{w}
}
