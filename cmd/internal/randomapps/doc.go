// Package randomapps has only tests. They generate random applications from a
// seed, run them with real brokers and workers in all three languages, inject
// faults, and check the outcome against the guarantees of the manual. Run them
// with `bash .ci/clients random_apps`. See docs/design/random-apps.md.
package randomapps
