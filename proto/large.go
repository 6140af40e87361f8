package proto

// FeatureLargeObjects is the frames of large objects in a payload.
const FeatureLargeObjects Features = 1 << 4
