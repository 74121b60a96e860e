// Package format encodes and decodes every file of the data directory. It has
// pure functions from structs to bytes and back, in a file for each kind of
// file on disk, with the table of offsets above the code. The store, verify,
// dump and the simulator read files through this package alone.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// The life of a byte: the store encodes into a buffer of its own and the disk
// writes it. After a crash the store decodes it again; verify and dump do so
// without a broker. formats.md lists every magic number and is changed before a
// new one is written.
//
// Invariants:
//
//  1. Encoders append to the slice that they get, or fill it in, and allocate
//     nothing else. Decoders borrow from their input and allocate only an
//     error, which says the check that failed.
//  2. Decode(encode(x)) == x. Nothing that no version of encode could have
//     written decodes: fields that must be zero are zero, lengths add up,
//     checksums hold.
//  3. A decoder sizes nothing by a length that no checksum covers.
//  4. A version above Newest is a *VersionError. As long as the header's
//     checksum holds it is never taken for damage.
//  5. Golden files in testdata pin the bytes. A test that needs them changed
//     has found an incompatible change.
//
// Integers are big-endian and checksums CRC-32C, unless a table has something
// else. The package does no I/O and knows nothing of recovery.
package format
