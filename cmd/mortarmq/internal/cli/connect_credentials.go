package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/keyword"
	"github.com/mortarmq/mortarmq/internal/textfile"
	"github.com/mortarmq/mortarmq/wire"
)

// credentials are the token and the TLS configuration of a command. Their files
// are read again for each connection, so they can be replaced while the command
// runs. If a file is missing or half written, its last good version stays in
// use.
type credentials struct {
	mu     sync.Mutex
	loaded bool
	files  map[string][]byte // the last good content, by path

	tokenPath string
	lastToken string
	tlsFlags  tlsFlags
	tls       *tls.Config // nil without TLS
}

// token returns the token of --token-file. It also loads TLS, so that no caller
// sends the token unencrypted by mistake.
func (c *call) token(ctx context.Context) (string, error) {
	if c.tokenFile == "" && c.tlsFlags == (tlsFlags{}) {
		return "", nil
	}
	return unlessInterrupted(ctx, func() (string, error) { // reading may block, because the files may be pipes
		if err := c.credentials.load(c.tokenFile, c.tlsFlags); err != nil {
			return "", err
		}
		return c.credentials.token(), nil
	})
}

// load reads the files for the first time.
func (cr *credentials) load(tokenPath string, flags tlsFlags) (err error) {
	cr.mu.Lock()
	defer cr.mu.Unlock()
	if cr.loaded {
		return nil
	}
	cr.files, cr.tokenPath, cr.tlsFlags = map[string][]byte{}, tokenPath, flags
	if flags != (tlsFlags{}) {
		if cr.tls, err = flags.config(cr.read); err != nil {
			return err
		}
	}
	if tokenPath != "" {
		data, err := cr.read(tokenPath)
		if err != nil {
			return usagef("--token-file: %v", err)
		}
		if cr.lastToken, err = textfile.Token(data); err != nil {
			return usagef("--token-file: %s %v", tokenPath, err)
		}
		if len(cr.lastToken) > wire.MaxTokenLen {
			return usagef("--token-file: the token is longer than %d bytes", wire.MaxTokenLen)
		}
	}
	cr.loaded = true
	return nil
}

// read returns the content of a file. A pipe is read only once.
func (cr *credentials) read(path string) ([]byte, error) {
	at := textfile.Path(path)
	last, known := cr.files[path]
	if info, err := os.Stat(at); known && (err != nil || !info.Mode().IsRegular()) {
		return last, nil
	}
	data, err := os.ReadFile(at)
	if known && (err != nil || len(data) == 0) {
		return last, nil
	}
	if err == nil {
		cr.files[path] = data
	}
	return data, err
}

// token returns the token for a new connection.
func (cr *credentials) token() string {
	cr.mu.Lock()
	defer cr.mu.Unlock()
	if cr.tokenPath == "" {
		return ""
	}
	data, _ := cr.read(cr.tokenPath) // only the first read can fail, and load has done that
	if token, err := textfile.Token(data); err == nil {
		cr.lastToken = token
	}
	return cr.lastToken
}

// tlsConfig returns the TLS configuration for a new connection, or nil without
// TLS.
func (cr *credentials) tlsConfig() *tls.Config {
	cr.mu.Lock()
	defer cr.mu.Unlock()
	if cr.tls == nil {
		return nil
	}
	if config, err := cr.tlsFlags.config(cr.read); err == nil {
		cr.tls = config
	}
	return cr.tls
}

// tlsFunc returns tlsConfig, or nil if there is no TLS.
func (cr *credentials) tlsFunc() func() *tls.Config {
	if cr.tlsFlags == (tlsFlags{}) {
		return nil
	}
	return cr.tlsConfig
}

// explain adds a hint to the error of a rejected token if the token file is not
// set, is empty or has several lines. It returns other errors unchanged.
func (cr *credentials) explain(err error) error {
	if !errors.Is(err, client.ErrUnauthorized) {
		return err
	}
	cr.mu.Lock()
	defer cr.mu.Unlock()
	switch token := cr.lastToken; {
	case cr.tokenPath == "":
		return errNoToken
	case token == "":
		return fmt.Errorf("%w; %s is empty", err, cr.tokenPath)
	case strings.Contains(token, "\n"):
		return fmt.Errorf("%w; %s has several lines, and all of them are the token", err, cr.tokenPath)
	}
	return err
}

// tlsFlags are the flags for TLS on both ports.
type tlsFlags struct {
	on                        bool
	ca, cert, key, serverName string
}

func (t *tlsFlags) define(f *pflag.FlagSet, getenv func(string) string) {
	// An unrecognized value turns TLS on, so that a typo cannot send the token
	// unencrypted.
	on, err := strconv.ParseBool(keyword.Fold(getenv("MORTARMQ_TLS")))
	on = on || err != nil && getenv("MORTARMQ_TLS") != ""
	f.BoolVar(&t.on, "tls", on, "use TLS; each of the other --tls flags implies it")
	f.StringVar(&t.ca, "tls-ca-file", getenv("MORTARMQ_TLS_CA_FILE"), "file with the CA certificates to trust, instead of the system's")
	f.StringVar(&t.cert, "tls-cert-file", getenv("MORTARMQ_TLS_CERT_FILE"), "file with the client certificate")
	f.StringVar(&t.key, "tls-key-file", getenv("MORTARMQ_TLS_KEY_FILE"), "file with the private key of the client certificate")
	f.StringVar(&t.serverName, "tls-server-name", getenv("MORTARMQ_TLS_SERVER_NAME"), "name in the broker's certificate, if not the host of its address")
}

// config builds the TLS configuration that the flags ask for. read returns a
// file's content.
func (t tlsFlags) config(read func(path string) ([]byte, error)) (*tls.Config, error) {
	readPEM := func(path string) ([]byte, error) {
		data, err := read(path)
		if err != nil {
			return nil, err
		}
		return textfile.PEM(path, data)
	}
	config := &tls.Config{ServerName: t.serverName}
	if t.ca != "" {
		text, err := readPEM(t.ca)
		if err != nil {
			return nil, usagef("--tls-ca-file: %v", err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, usagef("--tls-ca-file: %s %s", t.ca, textfile.NoCertificate)
		}
	}
	if (t.cert == "") != (t.key == "") {
		return nil, usagef("--tls-cert-file and --tls-key-file: set both, or none")
	}
	if t.cert != "" {
		certText, certErr := readPEM(t.cert)
		keyText, keyErr := readPEM(t.key)
		cert, err := textfile.KeyPair(certText, keyText)
		err = cmp.Or(certErr, keyErr, err)
		if err != nil {
			return nil, usagef("--tls-cert-file and --tls-key-file: %v", err)
		}
		config.Certificates = []tls.Certificate{cert}
	}
	return config, nil
}
