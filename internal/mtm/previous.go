package mtm

// AllRows is the key by which a node of the previous release makes sure that no other runs statements with a locking clause. No table has its
// empty name.
var AllRows = LockKey{}
