// Package hangup asks the system whether the peer has closed a TCP connection.
// Only Linux reports that.
package hangup
