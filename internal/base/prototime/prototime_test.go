package prototime

import (
	"testing"
	"time"
)

func TestStampIsAlwaysValid(t *testing.T) {
	for _, year := range []int{0, 10000} {
		if err := Stamp(time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)).CheckValid(); err != nil {
			t.Errorf("year %d: %v", year, err)
		}
	}
}

func TestConversions(t *testing.T) {
	berlin := time.FixedZone("CET", 3600)
	tests := []struct {
		name string
		in   time.Time
		text string
	}{
		{"zero", time.Time{}, ""},
		{"1970", time.Unix(0, 0), "1970-01-01T00:00:00Z"},
		{"fractions and a zone", time.Date(2030, 1, 2, 13, 0, 5, 999e6, berlin), "2030-01-02T12:00:05Z"},
	}
	for _, tt := range tests {
		stamp := Stamp(tt.in)
		if got := Text(stamp); got != tt.text {
			t.Errorf("%s: Text = %q, want %q", tt.name, got, tt.text)
		}
		if got, want := Time(stamp), tt.in.Truncate(time.Second); !got.Equal(want) {
			t.Errorf("%s: Time = %v, want %v", tt.name, got, want)
		}
	}
}
