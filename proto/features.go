package proto

// Features has a bit for each change of the protocol that a daemon understands. It is told in Hello.
type Features uint64

const (
	// Required is the features of OldestPeer. A peer that lacks one is refused. They are still sent, because that release asks for each.
	Required Features = 0x1BFF
	// Supported is the features of this daemon.
	Supported = Required | FeatureDeals
)

// OldestPeer is the release beside which this daemon works.
const OldestPeer = "0.7.0"

// TooOld describes a node that lacks a Required feature, and what to do. It follows the name of that node.
const TooOld = "runs a release of mtm older than " + OldestPeer + ", which cannot work beside this one: " +
	"stop mtmd on all nodes and upgrade them together, or upgrade node by node to " + OldestPeer + " first (docs/upgrade.md)"

// Has reports whether f includes all of need.
func (f Features) Has(need Features) bool { return f&need == need }
