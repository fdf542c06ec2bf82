package statefile

import (
	"fmt"
	"strings"
	"time"
)

// ParseTime parses the flag --at, the time up to which backups count. A date or a minute stands for its end,
// and "" for no limit.
func ParseTime(text string, now time.Time) (time.Time, error) {
	if t, err := time.Parse(time.RFC3339, text); err == nil || text == "" {
		return t, nil
	}
	if ago, err := time.ParseDuration(text); err == nil && ago > 0 {
		return now.Add(-ago), nil
	}
	local := strings.Replace(text, "T", " ", 1)
	for _, end := range []string{"", ":59", " 23:59:59"} {
		if t, err := time.ParseInLocation(time.DateTime, local+end, now.Location()); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("--at %q: must be a local time such as 2030-01-02 or \"2030-01-02 15:04\", "+
		"or an age such as 36h", text)
}
