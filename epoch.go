package mtm

// EpochSize is how many generation numbers an epoch has.
const EpochSize = 1_000_000_000

// Epoch is the part of a cluster's history that generation number gen belongs to. Elections stay within an epoch. Only a forced
// quorum begins the next, so its generations are above all that the lost nodes may have elected.
func Epoch(gen uint64) uint64 { return gen / EpochSize }

// FirstOfEpoch is the number of the forced generation that begins an epoch.
func FirstOfEpoch(epoch uint64) uint64 { return epoch * EpochSize }
