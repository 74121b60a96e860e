package units

import (
	"fmt"
	"strconv"
	"strings"
)

// PerHour reads a rate such as 10/s, 600/m or 5000/h.
func PerHour(text string) (int64, error) {
	number, period, _ := strings.Cut(text, "/")
	n, err := strconv.ParseUint(strings.TrimSpace(number), 10, 48)
	periods, ok := map[string]int64{"s": 3600, "m": 60, "h": 1}[strings.TrimSpace(period)]
	if err != nil || !ok {
		return 0, fmt.Errorf("%.40q is not a rate: write a whole number per second, minute or hour, such as 10/s, 600/m or 5000/h", text)
	}
	return int64(n) * periods, nil
}
