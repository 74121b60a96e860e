package segment

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// Goal: the scrubber finds rot that the page cache hides, in a sealed segment
// and in the active one. It leaves no file open.
func TestScrubReadsTheDevice(t *testing.T) {
	for name, pick := range map[string]func([]segment) segment{
		"sealed": func(all []segment) segment { return all[0] },
		"active": func(all []segment) segment { return all[len(all)-1] },
	} {
		w, at := filled(t, smallOptions())
		w.recover(at)
		open := w.d.OpenFiles()
		p := w.s.topics.find(1, 0)
		w.until(EventScrubbed, nil)
		seg := pick(p.segments)
		path := p.path(seg.base, format.SegmentSuffix)
		if len(w.damages()) > 0 || !w.d.RotBelowCache(path, seg.size-10, 1) {
			t.Fatalf("%s: %+v", name, w.damages())
		}
		w.until(EventScrubbed, nil)
		if all := w.damages(); len(all) != 1 || all[0].Path != path {
			t.Errorf("%s: %s has rotted: %+v", name, path, all)
		}
		if w.settle(); w.d.OpenFiles() > open+4 { // the active segments and their indexes
			t.Errorf("%s: %d files are open, and %d were", name, w.d.OpenFiles(), open)
		}
		if w.d.Crash(simdisk.PowerLoss); !w.verify(at).Damaged() {
			t.Errorf("%s: the rot is not on the device", name)
		}
	}
}

// Goal: records that are appended while the scrubber is in the active segment,
// or that are not written yet, do not count as missing.
func TestScrubBesideAppends(t *testing.T) {
	w, at := filled(t, smallOptions())
	w.recover(at)
	for seq := w.s.Last(1, 0) + 1; seq < 900; seq++ {
		w.appendAll(seq, seq, 700)
		w.scrubbedAfter(w.o.ScrubPause / 100)
	}
	if w.until(EventScrubbed, nil); len(w.damages()) > 0 {
		t.Fatalf("%+v", w.damages())
	}
}
