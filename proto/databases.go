package proto

// FeatureDatabases is payloads and locks of other databases than mtm.HomeDatabase.
const FeatureDatabases Features = 1 << 5

// DatabaseRecordVersion is the version of the records with such a payload, which a daemon without the feature would apply to its one
// database.
const DatabaseRecordVersion = 3
