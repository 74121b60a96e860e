package config

import (
	"bytes"

	"github.com/mortarmq/mortarmq/internal/textfile"
)

// secretOf returns the secret in a cluster_secret_file. Only white space around
// it is dropped. Nodes of earlier versions use all other bytes, so decoding
// them would split a cluster whose files are alike.
func (c *Config) secretOf(path string, data []byte) []byte {
	secret := bytes.TrimSpace(data)
	if quirk := textfile.Quirk(secret); quirk != "" {
		c.warnf("cluster_secret_file: %s %s; its bytes are the secret as they are, so every node needs the same bytes", path, quirk)
	}
	return secret
}
