package units

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
)

// Rate reads a whole number per period, such as 10/s, 300/15m or 1000/d.
func Rate(text string) (count, periodMillis uint64, err error) {
	number, period, _ := strings.Cut(text, "/")
	count, countErr := strconv.ParseUint(Whole(strings.TrimSpace(number)), 10, 48)
	period = strings.TrimSpace(period)
	if strings.IndexFunc(period, unicode.IsLetter) == 0 {
		period = "1" + period
	}
	millis, err := Millis(period)
	if countErr != nil || err != nil || millis <= 0 {
		return 0, 0, fmt.Errorf("%.40q is not a rate: write a whole number per period, such as 10/s, 300/15m or 1000/d", text)
	}
	return count, uint64(millis), nil
}
