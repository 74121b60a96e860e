// Package deploy has only tests. They check the packages, the image, the chart
// and the alerts in this directory.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// Most of them run what goreleaser has built, with the commands of the manual.
// Those need root and many programs, and are skipped without the flag -dist.
// ".ci/deploy nightly" installs the programs and runs them (packaging.md, "What
// is tested").
package deploy
