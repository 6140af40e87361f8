package admin

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mtm/admin/conffile"
	"mtm/internal/mtm"
)

// ParseNode reads "1=host:port", or, if no number is needed, "host:port".
func ParseNode(text string, needID bool) (Node, error) {
	var n Node
	first, rest, found := strings.Cut(text, "=")
	switch {
	case found:
		id, err := strconv.Atoi(first)
		if err != nil || !mtm.NodeID(id).Valid() {
			return n, fmt.Errorf("the node ID must be 1 to %d", mtm.MaxNodes)
		}
		n.ID, n.Peer = id, rest
	case needID:
		return n, errors.New("must be id=host:port")
	default:
		n.Peer = text
	}
	if err := conffile.CheckDialAddress(n.Peer); err != nil {
		return n, fmt.Errorf("the address %w", err)
	}
	return n, nil
}

// SplitNodes splits a list at commas and spaces.
func SplitNodes(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

// ParseNodes is ParseNode for several, of which no two have the same number or address. An error begins with the quoted text.
func ParseNodes(texts []string, needID bool) (nodes []Node, _ error) {
	for _, text := range texts {
		n, err := ParseNode(text, needID)
		if err == nil && slices.ContainsFunc(nodes, func(o Node) bool { return o.Peer == n.Peer || n.ID != 0 && o.ID == n.ID }) {
			err = errors.New("this node or address was given before")
		}
		if err != nil {
			return nil, fmt.Errorf("%q: %w", text, err)
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}
