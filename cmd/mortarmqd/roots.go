package main

// The image has no certificate authorities, and the broker must be able to
// verify an OIDC issuer. These are used only on a system that has none.
import _ "golang.org/x/crypto/x509roots/fallback"
