package config

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
)

// readFile reads the keys of a JSON file. The key _comment is allowed at the
// top level with any value.
func (c *Config) readFile(path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("config: %w", err)
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	bad := func(err error) error { return fmt.Errorf("config: %s line %d: %w", path, badLine(data), err) }
	if t, err := dec.Token(); err != nil || t != json.Delim('{') {
		return fmt.Errorf("config: %s is not a JSON object", path)
	}
	seen := map[string]bool{}
	for dec.More() {
		t, err := dec.Token()
		if err != nil {
			return bad(err)
		}
		name, _ := t.(string)
		var v any
		if err := dec.Decode(&v); err != nil {
			return bad(fmt.Errorf("%s: %w", name, err))
		}
		if name == "_comment" {
			continue
		}
		if seen[name] {
			return fmt.Errorf("%s: appears twice in %s", name, path)
		}
		seen[name] = true
		if err := c.setFromFile(name, v); err != nil {
			return err
		}
	}
	if _, err := dec.Token(); err != nil {
		return bad(err)
	}
	if _, err := dec.Token(); err != io.EOF {
		return bad(errors.New("unexpected data after the JSON object"))
	}
	return nil
}

// badLine returns the line, from 1, where data stops being JSON.
func badLine(data []byte) int {
	var syntax *json.SyntaxError
	at := len(data)
	if err := json.Unmarshal(data, new(json.RawMessage)); errors.As(err, &syntax) {
		at = int(syntax.Offset) - 1
	}
	before := data[:at]
	if len(bytes.TrimSpace(data[at:])) == 0 { // the data ends too early
		before = bytes.TrimRight(before, "\n")
	}
	return 1 + bytes.Count(before, []byte{'\n'})
}

func (c *Config) setFromFile(name string, v any) error {
	k, ok := keyByName(name)
	if !ok {
		if l, ok := laterByName(name); ok {
			return l.check(v)
		}
		return unknownKey(name)
	}
	if k.kind == kindList {
		text, err := json.Marshal(v)
		if _, ok := v.([]any); !ok || err != nil {
			return fmt.Errorf("%s: must be a list", name)
		}
		c.values[name] = value{text: string(text), source: "file"}
		return nil
	}
	if b, ok := v.(bool); ok != (k.kind == kindBool) {
		if !ok {
			return fmt.Errorf("%s: must be true or false", name)
		}
		return fmt.Errorf("%s: must be a string or a number, not %v", name, b)
	}
	switch v := v.(type) {
	case bool:
		c.values[name] = value{text: strconv.FormatBool(v), source: "file"}
	case json.Number:
		if k.kind == kindText {
			return fmt.Errorf("%s: must be a string, not a number", name)
		}
		c.values[name] = value{text: v.String(), source: "file"}
	case string:
		if k.kind == kindInt && !k.isTime() && (!k.canBeOff || v != "off") {
			return fmt.Errorf("%s: must be a whole number, not a string", name)
		}
		c.values[name] = value{text: v, source: "file"}
	default:
		return fmt.Errorf("%s: must be a string or a number", name)
	}
	return nil
}

// readDigests reads a digest file: lower-case hex, one digest a line, blank
// lines and
// # comments allowed.
func readDigests(path string) ([][32]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("token_digest_file: %w", err)
	}
	var digests [][32]byte
	for i, line := range strings.Split(string(data), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		var d [32]byte
		if n, err := hex.Decode(d[:], []byte(line[:min(len(line), 64)])); err != nil || n != 32 || len(line) != 64 || strings.ToLower(line) != line {
			return nil, fmt.Errorf("token_digest_file: %s line %d is not a SHA-256 digest in lower-case hex; create one with mortarmq hash-token", path, i+1)
		}
		digests = append(digests, d)
	}
	if len(digests) == 0 {
		return nil, fmt.Errorf("token_digest_file: %s contains no digest", path)
	}
	return digests, nil
}
