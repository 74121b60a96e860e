// Command palette makes a screenshot smaller: it copies a PNG from standard
// input to standard output, with its most frequent colours only.
package main

import (
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"log"
	"os"
	"slices"
)

func main() {
	in, err := png.Decode(os.Stdin)
	if err != nil {
		log.Fatal(err)
	}
	var palette color.Palette
	counts, bounds := map[color.Color]int{}, in.Bounds()
	for i := range bounds.Dx() * bounds.Dy() {
		c := in.At(i%bounds.Dx(), i/bounds.Dx())
		if counts[c]++; counts[c] == 1 {
			palette = append(palette, c)
		}
	}
	slices.SortStableFunc(palette, func(a, b color.Color) int { return counts[b] - counts[a] })
	out := image.NewPaletted(bounds, palette[:min(len(palette), 256)])
	draw.Draw(out, bounds, in, bounds.Min, draw.Src)
	if err := (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(os.Stdout, out); err != nil {
		log.Fatal(err)
	}
}
