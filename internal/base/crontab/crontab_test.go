package crontab

import (
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	if s, err := Parse(", * * * *"); err != nil || s.(Calendar).Month != 0 {
		t.Error(s, err)
	}
	if _, err := Parse("TZ=UTC"); err == nil {
		t.Error("a zone alone is accepted")
	}
}

func TestNextAlwaysAdvances(t *testing.T) {
	s, err := Parse("TZ=Pacific/Chatham */50 3 4 4 *")
	if err != nil {
		t.Fatal(err)
	}
	setBack := time.Date(2027, time.April, 3, 14, 0, 0, 0, time.UTC) // from 03:45 to 02:45
	want := setBack.Add(15 * time.Minute)
	for after := setBack; after.Before(want); after = after.Add(17 * time.Second) {
		if got := s.Next(after); !got.Equal(want) {
			t.Fatalf("after %v: got %v, want %v", after, got, want)
		}
	}
}
