package client

import "testing"

// Goal: a producer that publishes little takes little memory, one that
// publishes much gets whole chunks, and with nothing unfinished it has room for
// a message of any size.
func TestPublishBufferGrows(t *testing.T) {
	p := &Producer{opt: ProducerOptions{MaxBufferedMessages: 1000, MaxBufferedBytes: 1 << 20}}
	b, value := &p.buffer, make([]byte, 1000)
	c, _, _, _ := b.add(nil, value, nil)
	if b.release(c); b.bytes > 2*len(value) {
		t.Fatalf("one message takes %d bytes", b.bytes)
	}
	if !p.hasRoom(2 << 20) {
		t.Fatal("a large message waits though none is unfinished")
	}
	var chunks []*chunk
	for n := range 300 {
		c, _, _, _ := b.add(nil, make([]byte, 3000+n), nil)
		chunks = append(chunks, c)
	}
	for _, c := range chunks {
		b.release(c)
	}
	if b.bytes != chunkSize {
		t.Fatalf("%d bytes are in use without a message, want one chunk", b.bytes)
	}
}
