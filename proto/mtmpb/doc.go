// Package mtmpb is the protobuf and gRPC code that make proto generates from the .proto files of [mtm/proto].
package mtmpb

// A server need not embed its Unimplemented type, so that the compiler can report a method that it lacks.
//go:generate protoc -I.. --go_out=. --go_opt=paths=source_relative --go-grpc_out=. --go-grpc_opt=paths=source_relative,require_unimplemented_servers=false types.proto journal.proto peer.proto node.proto referee.proto
