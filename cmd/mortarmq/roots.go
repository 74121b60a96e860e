package main

// The image has no certificate authorities, and a backup must be able to verify
// AWS. These are used only on a system that has none of its own.
import _ "golang.org/x/crypto/x509roots/fallback"
