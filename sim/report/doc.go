// Package report shows a run as one HTML file: a row (lane) per node and
// client, messages, faults, disks, epochs and the linearization.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// OfPlan makes the report of a simulated run. A test of real processes fills a
// Report itself, with Add, Set and AddHistory. WriteFile puts the events into
// page.html, and the scripts beside it draw them.
//
// Invariants:
//
//  1. The file loads nothing, and no text of a run is taken for markup.
//  2. The file has at most BytesMax bytes. Of each kind of event it keeps those
//     nearest to one instant, the focus, and it says what is missing.
//  3. Watching changes no run: OfPlan compares the hashes.
//
// The package judges nothing. Verdicts come from sim and checker.
package report
