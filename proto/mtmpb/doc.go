// Package mtmpb is the protobuf and gRPC code that make proto generates from the .proto files of [mtm/proto].
package mtmpb
