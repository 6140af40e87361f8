package proto

//go:generate protoc --go_out=mtmpb --go_opt=paths=source_relative --go-grpc_out=mtmpb --go-grpc_opt=paths=source_relative definitions.proto
