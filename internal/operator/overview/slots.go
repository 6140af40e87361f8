package overview

// Causes that have to do with users' replication slots.
const (
	CodeSlotWAL     Code = "slot_wal"
	CodeSlotLost    Code = "slot_lost"
	CodeFeedRefused Code = "feed_refused"
)
