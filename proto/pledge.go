package proto

// FeaturePledges is mtm.Vote.Pledge, mtm.Recall and mtm.Recalled.
const FeaturePledges Features = 1 << 7
