// Package proto maps the vocabulary (package mtm) to bytes and back: messages as nodes send them, records as the
// journal keeps them. The .proto files are the definition, package mtmpb what protoc makes of them.
//
// It owns the two format versions. WireVersion is told once per stream, in Hello and Welcome; RecordVersion is the
// first byte of every record. A field is only ever added, so that a daemon understands its predecessor; a change
// that it would not understand raises the version.
//
// Whatever DecodeMessage and ParseRecord accept is well formed: nodes exist, sizes lie within the bounds below,
// dependencies are sorted and bounded. Everything else is an error, never a panic, and needs memory in proportion
// to its input only.
package proto

// The versions that this daemon writes. It reads MinWireVersion and MinRecordVersion and everything up to its own.
// Version 2 of a record added groups and offers, 3 other databases than the home, and 4 carried parts and long leases.
const (
	WireVersion      = 1
	MinWireVersion   = 1
	RecordVersion    = 4
	MinRecordVersion = 1
)

// The bounds of what is accepted, and so of what may be given to EncodeMessage and AppendRecord.
const (
	MaxInline = 1 << 20   // bytes of Payload.Data; what is larger lies in a spill file
	MaxSpill  = 128       // bytes of the name of a spill file
	MaxExcept = 1 << 16   // exceptions in one Deps, all origins together
	MaxText   = 8 << 10   // bytes of each text of an error; longer ones are cut
	MaxRecord = 2<<20 - 1 // bytes of an encoded record, and of an encoded message
)
