// Package config is the broker's configuration: a JSON file, and a variable and
// a flag for each key. Variables override the file, and flags override both
// (configuration.md).
//
// Applications should not import it: it is machinery of MortarMQ.
//
// The life of a configuration: Load reads all three into the table of
// keys, checks each value's type and range, and checks the values against each
// other. It returns a complete and valid Config, or an error of one line that
// names the key and says what to write instead. After that nothing changes
// without a restart.
//
// Invariants:
//
//  1. Every key of the table has an effect. A key of a later version is
//     accepted with a value that needs nothing new, and refused with any other.
//  2. For each key it is known where the value comes from: default, file,
//     environment or flag; for node_id also the host name.
//  3. An unknown key, a wrong type, a value out of range and a repeated key
//     stop the start.
package config
