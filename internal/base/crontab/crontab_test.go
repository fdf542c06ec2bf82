package crontab

import (
	"testing"

	"github.com/robfig/cron/v3"
)

func TestParse(t *testing.T) {
	if s, err := Parse(", * * * *"); err != nil || s.(*cron.SpecSchedule).Month != 0 {
		t.Error(s, err)
	}
	if _, err := Parse("TZ=UTC"); err == nil {
		t.Error("a zone alone is accepted")
	}
}
