package peer

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/wire/msgtrans"
)

var rewrite = flag.Bool("rewrite", false, "write the golden dialogue")

// field is a part of a packet: its name and its length, 0 for the rest.
type field struct {
	name  string
	bytes int
}

var layouts = map[uint8][]field{
	kindOpen:         {{"challenge", 32}, {"channel", 1}},
	kindChallenge:    {{"challenge", 32}},
	kindIntroduction: {{"proof", 32}, {"version", 2}, {"verdict", 1}, {"number of ids", 1}, {"instance", 16}, {"ids", 0}},
	kindMessage:      {{"message", 0}},
	kindPing:         {},
}

// describe returns a packet as text, one field in a line.
func describe(b []byte) string {
	fields := append([]field{
		{"header: msgtrans version", 1}, {"compression", 1}, {"OneWay", 1}, {"kind", 1}, {"message id", 4},
		{"ext header length", 2}, {"payload length", 4}, {"flags", 2},
		{"ext header: cluster id", 16}, {"sender", 2}, {"receiver", 2}, {"CRC-32C of the payload", 4},
	}, layouts[b[3]]...)
	var text strings.Builder
	for _, f := range fields {
		n := f.bytes
		if n == 0 {
			n = len(b)
		}
		fmt.Fprintf(&text, "    %-66x %s\n", b[:n], f.name)
		b = b[n:]
	}
	if len(b) > 0 {
		fmt.Fprintf(&text, "    %x is left\n", b)
	}
	return text.String()
}

// record keeps what is under way on a stream, then lets it arrive, until
// nothing is.
func (s *stream) record() (packets [][]byte, sides []int) {
	for moved := true; moved; {
		moved = false
		for _, side := range []int{1, 0} {
			for len(s.ways[side]) > 0 {
				r := reader{payloadMax: MessageBytes, input: append([]byte(nil), s.ways[side][0].data...)}
				for left := r.input; len(left) > 0; left = r.input {
					var p msgtrans.Packet
					if ok, fault := r.next(&p); !ok {
						panic(fault)
					}
					packets, sides = append(packets, left[:len(left)-len(r.input)]), append(sides, side)
				}
				moved = s.step(side, 1<<30)
			}
		}
	}
	return packets, sides
}

// Goal: the bytes of the protocol change only on purpose.
func TestGolden(t *testing.T) {
	n := cluster(2)
	n.hosts[0].plane.SetIdentity([16]byte{0xC1, 0xD1})
	n.hosts[1].onUp = func(id uint16) { n.hosts[1].plane.Send(id, false, []byte("hello")) }
	n.hosts[0].turn(nil)
	var text strings.Builder
	for _, name := range []string{"control", "bulk"} {
		fmt.Fprintf(&text, "The %s connection.\n\n", name)
		packets, sides := n.streams[len(n.streams)-1].record()
		for i, b := range packets {
			fmt.Fprintf(&text, "node %d to node %d\n%s\n", 2-sides[i], 1+sides[i], describe(b))
		}
	}
	n.now = n.now.Add(pingInterval)
	n.hosts[0].turn(nil)
	packets, _ := n.streams[0].record()
	fmt.Fprintf(&text, "A second later.\n\nnode 1 to node 2\n%s", describe(packets[0]))
	expect(t, n.hosts[0].told()+n.hosts[1].told(), "up 2\nup 1\n")

	const file = "testdata/dialogue.txt"
	if *rewrite {
		if err := os.WriteFile(file, []byte(text.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	expect(t, text.String(), string(want))
}
