package overview

import (
	"regexp"
	"strings"
)

// gRPC passes on only the text of a failure to connect, so causes are told by their words.

var tlsFailure = regexp.MustCompile(`(x509: |cert: |tls: [a-z ]*certificate)(\\"|[^"])*|has a certificate of cluster.*|does not allow /.*`)

var expiredCertificate = regexp.MustCompile(`certificate of "(node-\d+|referee)": x509: certificate has expired`)

func isTLS(failure string) bool { return tlsFailure.MatchString(failure) }

// isRefused reports whether the machine has answered that nothing listens.
func isRefused(failure string) bool { return strings.Contains(failure, "connection refused") }

// reachHint says what to do about a node or referee that could not be called.
func reachHint(failure string) string {
	switch expired := expiredCertificate.FindStringSubmatch(unquote(failure)); {
	case expired != nil:
		return "Check the clocks of both sides. " + RenewalHint(expired[1])
	case isTLS(failure):
		return "Check the certificates of both sides, their authority, and the clocks."
	case isRefused(failure):
		return "Start mtmd. If it exits again, its log says why."
	}
	return "Check its machine and the network. If mtmd is down or hangs, restart it."
}

// refusedCertificate makes w a warning about a certificate, if failure is one.
func refusedCertificate(w Warning, failure string) Warning {
	if !isTLS(failure) {
		return w
	}
	w = tlsRefused.About(w.Node, w.Message, reachHint(failure))
	if strings.Contains(failure, "expired") {
		w.Severity = Critical // as it was just before
	}
	return w
}

// Cause says in an operator's words why a call to a node or referee has failed, given the text of its error.
func Cause(failure string) string {
	has := func(words ...string) bool {
		for _, w := range words {
			if strings.Contains(failure, w) {
				return true
			}
		}
		return false
	}
	switch {
	case isTLS(failure) && has("remote error: tls"):
		return "it refuses the caller's certificate (" + unquote(tlsFailure.FindString(failure)) + ")"
	case has("has a certificate of cluster", "does not allow /"):
		return Plain(failure)
	case isTLS(failure):
		return "its certificate is refused (" + unquote(tlsFailure.FindString(failure)) + ")"
	case isRefused(failure):
		return "the connection is refused: mtmd is not running, or listens on another address"
	case has("no such host", "server misbehaving"):
		return "its host name cannot be resolved"
	case has("no route to host", "network is unreachable"):
		return "there is no route to its machine"
	case has("deadline exceeded", "DeadlineExceeded", "i/o timeout"):
		return "no answer in time: its machine or the network is down, or mtmd hangs"
	case has("connection reset", "broken pipe", "EOF"):
		return "the connection was closed before an answer"
	}
	return Plain(failure)
}

var (
	rpcWrapping        = regexp.MustCompile(`rpc error: code = \w+ desc = |dmq: `)
	connectionWrapping = regexp.MustCompile(`connection error: desc = "(?:transport: (?:Error while dialing: )?)?((?:\\"|[^"])*)"`)
)

// Plain removes from the text of an error what the transport has wrapped it in.
func Plain(failure string) string {
	failure = unquote(connectionWrapping.ReplaceAllString(failure, "$1"))
	failure = strings.ReplaceAll(failure, "dmq: the node is temporarily unavailable", "the other node is drained, or its PostgreSQL is unavailable")
	return rpcWrapping.ReplaceAllString(failure, "")
}

// unquote undoes gRPC's quoting of an error's text.
func unquote(text string) string { return strings.ReplaceAll(text, `\"`, `"`) }
