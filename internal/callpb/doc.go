// Package callpb is the gRPC service that takes every new call to a node, as make proto generates it from calls.proto. It is internal, so
// that a new method changes no released Go interface. A node of an older release answers such a method with codes.Unimplemented.
package callpb

//go:generate protoc --go_out=. --go_opt=paths=source_relative --go-grpc_out=. --go-grpc_opt=paths=source_relative,require_unimplemented_servers=false calls.proto
