package overview

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/internal/text/public"
	"mtm/proto"
)

// This file recognizes a node that is too old to work beside this release. Such a node still answers for its status.

// releaseNumber matches the version of a release. A build between two releases has a commit's hash instead, or as a suffix.
var releaseNumber = regexp.MustCompile(`^v?(\d+)\.(\d+)\.\d+$`)

// precedesOldestPeer reports whether version is the number of a release before proto.OldestPeer.
func precedesOldestPeer(version string) bool {
	byValue := func(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) }
	number := releaseNumber.FindStringSubmatch(version)
	return number != nil && slices.CompareFunc(number[1:], releaseNumber.FindStringSubmatch(proto.OldestPeer)[1:], byValue) < 0
}

// outline is the part of a status that means the same in every release.
type outline struct {
	ID           int    `json:"node_id"` // 0: a referee
	Cluster      string `json:"cluster"`
	Version      string `json:"version"`
	Status       string `json:"status"`
	Gen          uint64 `json:"gen_num"`
	Members      []int  `json:"gen_members"`
	Online       []int  `json:"gen_members_online"`
	Configured   []int  `json:"gen_configured"`
	Connected    []int  `json:"connected"`
	Detail       string `json:"detail"`
	PublicErrors bool   `json:"public_errors"` // no text of the status, and no event of the node, quotes a value
}

// standsBy reports whether the mtmd runs no member. It then sends only an outline, and says why in Detail.
func (o outline) standsBy() bool {
	return !o.PublicErrors && o.Status == string(mtm.StatusDisabled) && o.Gen == 0 && o.Detail != ""
}

// Public gives what anybody may read of a node's status, and reports whether anybody may read its events.
func Public(status json.RawMessage) (_ json.RawMessage, events bool) {
	var o outline
	if json.Unmarshal(status, &o) != nil {
		return nil, false
	}
	if o.PublicErrors {
		return status, true
	}
	o.Detail = public.Older(o.Detail)
	status, _ = json.Marshal(o) // strings and numbers always encode
	return status, false
}

// isOlder reports whether the status of a node, or the refusal of a link to it, shows that it is too old.
func (c *cluster) isOlder(s source) bool {
	if r := s.report; r != nil && (precedesOldestPeer(r.Version) || !r.PublicErrors && !r.standsBy()) {
		return true
	}
	refusal := fmt.Sprintf("node %d %s", s.ID, proto.TooOld) // of dmq, which both ends of the link report
	refuses := func(p Peer) bool { return !p.Connected && strings.Contains(p.Error, refusal) }
	return slices.ContainsFunc(c.reports(), func(r *report) bool { return slices.ContainsFunc(r.Peers, refuses) })
}
