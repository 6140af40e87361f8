package initcopy

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// keywordPair matches one keyword=value pair of a connection string, as libpq reads it.
var keywordPair = regexp.MustCompile(`(?s)([^\s\v=]+)[\s\v]*=[\s\v]*(?:'(?:[^'\\]|\\.)*'|(?:[^\s\v\\]|\\.?)*)`)

// withoutPassword removes the password from a valid connection string, for use on a command line, which other users can see.
func withoutPassword(dsn string) string {
	for _, scheme := range []string{"postgres://", "postgresql://"} {
		if rest, found := strings.CutPrefix(dsn, scheme); found {
			return scheme + urlWithoutPassword(rest)
		}
	}
	return keywordPair.ReplaceAllStringFunc(dsn, func(pair string) string {
		if keywordPair.FindStringSubmatch(pair)[1] == "password" {
			return ""
		}
		return pair
	})
}

// urlWithoutPassword removes the password from the part of a connection URL after the scheme. It cannot use url.Parse, because libpq allows
// several hosts, and "#" and "?" in a password.
func urlWithoutPassword(rest string) string {
	user := ""
	if at := strings.IndexAny(rest, "@/"); at >= 0 && rest[at] == '@' {
		user, _, _ = strings.Cut(rest[:at], ":")
		user, rest = user+"@", rest[at+1:]
	}
	address, query, _ := strings.Cut(rest, "?")
	kept := slices.DeleteFunc(strings.Split(query, "&"), func(parameter string) bool {
		key, _, _ := strings.Cut(parameter, "=")
		key, err := url.PathUnescape(strings.TrimSpace(key))
		return parameter == "" || err == nil && key == "password"
	})
	if len(kept) == 0 {
		return user + address
	}
	return user + address + "?" + strings.Join(kept, "&")
}
