// Package mosquittodb converts the mosquitto.db of mosquitto 2.0 into a backup. It reads the whole
// file into memory, as mosquitto does, and does no other I/O.
//
// # The format
//
// It was learned from files of mosquitto 2.0.11. The file begins with a magic text, four unused
// bytes, and the version 6. Chunks follow, each with its kind and its length in four bytes each. A
// chunk is a struct of C with its padding, followed by texts whose lengths are in the struct.
// Numbers of eight bytes have the byte order of the machine, and all others are big-endian. The
// file has no checksum and no mark at its end.
//
// Two faults of mosquitto show in it:
//
//   - Shared subscriptions and wills are missing.
//   - A client without a user name can have the name of another one, or arbitrary bytes.
package mosquittodb
