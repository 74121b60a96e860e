package units

import (
	"fmt"
	"strconv"
	"strings"
)

// ratePeriods are the periods of a rate, and how many of each an hour has.
var ratePeriods = [...]struct {
	name    string
	perHour int64
}{{"s", 3600}, {"m", 60}, {"h", 1}}

// PerHour reads a rate such as 10/s, 600/m or 5000/h.
func PerHour(text string) (int64, error) {
	number, period, _ := strings.Cut(text, "/")
	n, err := strconv.ParseUint(strings.TrimSpace(number), 10, 48)
	for _, p := range ratePeriods {
		if err == nil && strings.TrimSpace(period) == p.name {
			return int64(n) * p.perHour, nil
		}
	}
	return 0, fmt.Errorf("%.40q is not a rate: write a whole number per second, minute or hour, such as 10/s, 600/m or 5000/h", text)
}

// FormatRate writes a rate with the shortest period that is exact. No rate is
// "0".
func FormatRate(perHour uint64) string {
	for _, p := range ratePeriods {
		if n := uint64(p.perHour); perHour > 0 && perHour%n == 0 {
			return fmt.Sprintf("%d/%s", perHour/n, p.name)
		}
	}
	return "0"
}
