// Package combined has only tests. They draw whole applications from a seed,
// run them with real brokers and workers in all three languages, disturb them,
// and judge the outcome by the promises of the manual. Run them with
// `bash .ci/clients combined`. See docs/design/combined.md.
package combined
