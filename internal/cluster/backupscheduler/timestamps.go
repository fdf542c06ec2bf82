package backupscheduler

import (
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// formatTime returns "" for the zero time.
func formatTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// parseTime returns the zero time for "".
func parseTime(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return t, apierr.BadRequest("at: %q: must be a time in RFC 3339", text)
	}
	return t, nil
}
