package api

import (
	"bytes"
	"encoding/json"
)

// A broker that sends sequences as JSON numbers also sends every key and value
// in base64, and does not say so. The spelling of "next" tells such an answer.

// UnmarshalJSON also reads the answer of an older broker.
func (t *Tail) UnmarshalJSON(b []byte) error {
	type plain Tail // without this method
	body := struct {
		*plain
		Next nextField `json:"next"`
	}{(*plain)(t), nextField{to: &t.Next}}
	err := json.Unmarshal(b, &body)
	for i := 0; body.Next.numbers && i < len(t.Items); i++ {
		t.Items[i].markBase64()
	}
	return err
}

// UnmarshalJSON also reads the answer of an older broker.
func (d *DeadLetters) UnmarshalJSON(b []byte) error {
	type plain DeadLetters // without this method
	body := struct {
		*plain
		Next nextField `json:"next"`
	}{(*plain)(d), nextField{to: &d.Next}}
	err := json.Unmarshal(b, &body)
	for i := 0; body.Next.numbers && i < len(d.Items); i++ {
		d.Items[i].markBase64()
	}
	return err
}

// nextField reads a list of sequences, and notes how they were spelled.
type nextField struct {
	to      *[]Uint64
	numbers bool
}

func (n *nextField) UnmarshalJSON(b []byte) error {
	err := json.Unmarshal(b, n.to)
	n.numbers = len(*n.to) > 0 && !bytes.ContainsRune(b, '"')
	return err
}

func (c *Content) markBase64() {
	if c != nil {
		c.KeyEncoding = EncodingBase64
		c.ValueEncoding = EncodingBase64
	}
}
