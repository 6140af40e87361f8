// Package anybytes lets text that is not UTF-8, as a database in SQL_ASCII stores it, pass through JSON and protobuf unchanged.
//
// encoding/json replaces such bytes, and protobuf refuses them. So each is exchanged for a stand-in, a character of the last private
// plane, while those libraries see it. A stand-in that a text has by itself is exchanged too, byte by byte.
//
// Invariants:
//
//   - Decoding gives back the bytes that were encoded.
//   - A type that decodes itself into unexported fields would keep the stand-ins, so none may be given such text.
//   - A value whose texts are all UTF-8 is encoded as the library would.
package anybytes
