//go:build linux || darwin

package console_test

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

var (
	screenshots = flag.String("screenshots", "", "write the screenshots of the manual into this directory")
	warmUp      = flag.Duration("warm-up", 5*time.Minute, "how long the cluster of the screenshots works before")
)

// shot is a screenshot of a page, after a click on an element if one is named.
type shot struct {
	name, page, click, theme string
	width, height            int
}

var shots = []shot{
	{"readme", "", "", "light", 1280, 644},
	{"overview", "", "", "dark", 1280, 1060},
	{"topic", "topic?topic=orders", "", "light", 1280, 676},
	{"messages", "messages?topic=orders&text=lisbon&start=-1m", "", "light", 1280, 520},
	{"dead-letters", "dead?topic=payments", "button.letter", "light", 1280, 760},
	{"narrow", "", "", "dark", 390, 760},
}

// Goal: the screenshots of the manual come from a real cluster (console.md,
// "Working on it").
func TestScreenshots(t *testing.T) {
	if *screenshots == "" {
		t.Skip("needs -screenshots DIR")
	}
	p, n := newTab(t), openShop(t)
	time.Sleep(*warmUp)
	p.visit(n.url)
	for _, s := range shots {
		p.shoot(s, *screenshots)
	}
}

func (p *tab) shoot(s shot, dir string) {
	p.resize(s.width, s.height)
	p.call("Emulation.setEmulatedMedia", object{"features": []object{{"name": "prefers-color-scheme", "value": s.theme}}}, nil)
	p.open(s.page)
	p.wait(`!document.querySelector("[aria-busy]") && !document.body.innerText.includes("The chart begins")`)
	if s.click != "" {
		p.click(s.click, "")
	}
	time.Sleep(time.Second) // for the parts that come later
	var picture struct{ Data []byte }
	p.call("Page.captureScreenshot", object{}, &picture)
	must(0, os.WriteFile(filepath.Join(dir, s.name+".png"), withPalette(picture.Data), 0o644))
}

// withPalette makes a PNG smaller. It keeps the colours of areas exactly, and
// of the others the most frequent that differ enough.
func withPalette(data []byte) []byte {
	full := must(png.Decode(bytes.NewReader(data)))
	box := full.Bounds()
	pixels := map[color.RGBA]int{}
	for i := range box.Dx() * box.Dy() {
		pixels[color.RGBAModel.Convert(full.At(i%box.Dx(), i/box.Dx())).(color.RGBA)]++
	}
	var palette color.Palette
	for _, c := range slices.SortedFunc(maps.Keys(pixels), func(a, b color.RGBA) int { return pixels[b] - pixels[a] }) {
		near := slices.ContainsFunc(palette, func(other color.Color) bool {
			o := other.(color.RGBA)
			return max(c.R, o.R)-min(c.R, o.R) < 12 && max(c.G, o.G)-min(c.G, o.G) < 12 && max(c.B, o.B)-min(c.B, o.B) < 12
		})
		if len(palette) < 256 && (pixels[c] > 1000 || !near) {
			palette = append(palette, c)
		}
	}
	small := image.NewPaletted(box, palette)
	draw.Draw(small, box, full, box.Min, draw.Src)
	var out bytes.Buffer
	must(0, (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&out, small))
	return out.Bytes()
}

// openShop starts a cluster that a shop uses on a day with some trouble.
func openShop(t *testing.T) *node {
	n := openCluster(t)[0].dial("")
	working := func(d time.Duration, failures ...string) client.Handler {
		return func(_ context.Context, m *client.Delivery) error {
			time.Sleep(d)
			if len(failures) == 0 || rand.N(25) > 0 {
				return nil
			}
			text := failures[int(math.Pow(rand.Float64(), 2)*float64(len(failures)))]
			return client.Reject(errors.New(os.Expand(text, func(string) string { return fmt.Sprint(880000 + m.Sequence) })))
		}
	}
	n.consume("orders", "billing", working(0))
	n.consume("orders", "warehouse", working(70*time.Millisecond))
	n.consume("payments", "ledger", working(20*time.Millisecond,
		"card declined: insufficient funds (charge $id)", "gateway answered 503 Service Unavailable", "unknown currency \"XBT\"", "customer $id not found"))
	n.consume("emails.outbound", "mailer", working(300*time.Millisecond))
	n.consume("invoices.pdf", "renderer", hang)
	n.consume("search.index", "indexer", acknowledge)()
	n.consume("reminders", "notifier", working(0))

	for topic, perSecond := range map[string]float64{
		"orders": 48, "payments": 30, "emails.outbound": 13, "invoices.pdf": 0.5, "search.index": 2, "reminders": 1, "audit.log": 6,
	} {
		p := must(n.client.Producer(t.Context(), topic, client.ProducerOptions{}))
		go func() {
			due := 0.0
			for i, began := 0, time.Now(); t.Context().Err() == nil; time.Sleep(250 * time.Millisecond) {
				s := time.Since(began).Seconds()
				for due += perSecond / 4 * (1 + 0.45*math.Sin(s/28) + 0.2*math.Sin(s/7)); due >= 1; due-- {
					i++
					_ = p.PublishAsync(t.Context(), purchase(topic, i), nil) // it fails only at the end
				}
			}
		}()
	}
	return n
}

func purchase(topic string, i int) client.Message {
	name := []string{"anna", "bert", "chen", "dara", "emil", "fatima", "goran", "hana", "ines", "jun", "kofi"}[rand.N(11)]
	city := []string{"Lisbon", "Oslo", "Kyoto", "Accra", "Lima", "Graz"}[rand.N(6)]
	m := client.Message{
		Key: []byte(name),
		Value: fmt.Appendf(nil, `{"order":%d,"customer":%q,"total":%.2f,"currency":"EUR","ship_to":{"city":%q,"express":%t}}`,
			48000+i, name, 5+200*rand.Float64(), city, rand.N(3) == 0),
		Headers: client.Headers{{Name: "content-type", Value: "application/json"}, {Name: "trace-id", Value: fmt.Sprintf("%016x", rand.Uint64())}},
	}
	if topic == "reminders" {
		m.Delay = time.Hour
	}
	return m
}
