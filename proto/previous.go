package proto

import "mtm/proto/mtmpb"

// This file serves peers of the previous release.

// FeatureDeals is the deals of sequences (package seqhead). The next release makes it a part of Required.
const FeatureDeals Features = 1 << 13

// noQuotedRows says that the detail of an error with this valid code quotes no row. The previous release else hides the detail of these
// classes from ordinary roles.
func noQuotedRows(code string) *mtmpb.QuotedRows {
	if code[:2] == "23" || code[:2] == "44" {
		return &mtmpb.QuotedRows{}
	}
	return nil
}
