package cli

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	stdnet "net"
	"strconv"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/internal/textfile"
)

// tlsFlags are the flags for TLS on both ports.
type tlsFlags struct {
	on                        bool
	ca, cert, key, serverName string
}

func (t *tlsFlags) define(f *pflag.FlagSet, getenv func(string) string) {
	// A value that is not understood must not send the token in clear.
	on, err := strconv.ParseBool(getenv("MORTARMQ_TLS"))
	on = on || err != nil && getenv("MORTARMQ_TLS") != ""
	f.BoolVar(&t.on, "tls", on, "use TLS; each of the other --tls flags implies it")
	f.StringVar(&t.ca, "tls-ca-file", getenv("MORTARMQ_TLS_CA_FILE"), "file with the certificates to trust, in place of the system's")
	f.StringVar(&t.cert, "tls-cert-file", getenv("MORTARMQ_TLS_CERT_FILE"), "file with the client certificate")
	f.StringVar(&t.key, "tls-key-file", getenv("MORTARMQ_TLS_KEY_FILE"), "file with the private key of the client certificate")
	f.StringVar(&t.serverName, "tls-server-name", getenv("MORTARMQ_TLS_SERVER_NAME"), "name in the broker's certificate, if not the host of its address")
}

// config returns the TLS that the flags ask for. read returns a file's content.
func (t tlsFlags) config(read func(path string) ([]byte, error)) (*tls.Config, error) {
	config := &tls.Config{ServerName: t.serverName}
	if t.ca != "" {
		text, err := read(t.ca)
		if err != nil {
			return nil, usagef("--tls-ca-file: %v", err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(textfile.PEM(text)) {
			return nil, usagef("--tls-ca-file: %s has no certificate in PEM", t.ca)
		}
	}
	if (t.cert == "") != (t.key == "") {
		return nil, usagef("--tls-cert-file and --tls-key-file: set both, or none")
	}
	if t.cert != "" {
		certText, certErr := read(t.cert)
		keyText, keyErr := read(t.key)
		cert, err := tls.X509KeyPair(textfile.PEM(certText), textfile.PEM(keyText))
		err = cmp.Or(certErr, keyErr, err)
		if err != nil {
			return nil, usagef("--tls-cert-file and --tls-key-file: %v", err)
		}
		config.Certificates = []tls.Certificate{cert}
	}
	return config, nil
}

// noBrokerHint says what to try when no broker was reached at the addresses of
// flag.
func noBrokerHint(err error, flag string) string {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "check --tls-ca-file and --tls-server-name"
	}
	if alert, ok := errors.AsType[*stdnet.OpError](err); ok && alert.Op == "remote error" {
		return "check --tls-cert-file and --tls-key-file"
	}
	if knowsNoLeader(err) {
		return hintNoLeader
	}
	return "is mortarmqd running? Use " + flag + " to set another address"
}
