package keyword

import "testing"

// Goal: a word loses its capitals and its spaces, and no other text changes.
func TestFold(t *testing.T) {
	for text, want := range map[string]string{
		"high": "high", "High": "high", " HIGH\r\n": "high", "\u00a0High\t": "high", "Base64": "base64", "Max_Rate": "max_rate",
		"": "", " ": " ", "1M": "1M", "-1M": "-1M", "Very High": "Very High", "H\u0130GH": "H\u0130GH", "Europe/Berlin": "Europe/Berlin",
	} {
		if got := Fold(text); got != want {
			t.Errorf("Fold(%q) = %q, want %q", text, got, want)
		}
	}
}
