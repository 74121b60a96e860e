// Package testkit has the helpers that the tests of several packages need. Only
// tests import it.
package testkit
