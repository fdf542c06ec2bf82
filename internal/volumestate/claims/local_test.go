package claims

import "testing"

func TestFormatRoom(t *testing.T) {
	for bytes, want := range map[int64]string{-1 << 30: "0", 200: "200", 503316479: "479Mi", 9<<30 + 1: "9Gi"} {
		if got := FormatRoom(bytes); got != want {
			t.Errorf("FormatRoom(%d) = %q, want %q", bytes, got, want)
		}
	}
}
