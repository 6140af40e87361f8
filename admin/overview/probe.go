package overview

// Probe is a node's attempt to connect to another node or to the referee.
type Probe struct {
	To      int     `json:"to"` // 0: the referee
	Address string  `json:"address"`
	Seconds float64 `json:"seconds"`         // to connect, authenticate and get an answer
	Error   string  `json:"error,omitempty"` // empty: it answered
}
