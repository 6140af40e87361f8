// Package api declares the types that the gateway's internal packages share with the rest of mtmd: the interfaces that mtmd implements for
// gateway.Config, and the values that pass through them. It has no state.
package api
