// Package console serves the files of the console in the browser (console.md).
//
// The files are in the directory ui: plain ES modules with JSDoc types, served
// as they are. They use only the admin API, so this package knows nothing of
// the broker, and holds no secret.
//
// The life of a page: main.js reads the address behind "#", asks who the user
// is, and calls the function of the page. That builds its elements once and
// returns a function that refreshes them. main.js calls it every two seconds
// while the tab is visible, and reports its errors.
//
// Invariants:
//
//  1. No string becomes markup. Elements are made by dom.js, and the policy
//     makes the browser refuse innerHTML and its kin.
//  2. Every address is relative, so the console works under a path prefix.
//  3. Nothing is loaded from another origin.
package console
