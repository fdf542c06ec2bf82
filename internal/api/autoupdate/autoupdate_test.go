package autoupdate

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func annotated(value, window string) *metav1.ObjectMeta {
	return &metav1.ObjectMeta{Annotations: map[string]string{Follow: value, Window: window}}
}

func TestValues(t *testing.T) {
	for value, want := range map[string]bool{"false": false, "digest": true} {
		if p, errs := Of(annotated(value, "@daily for 1h")); p.Enabled != want || errs != nil {
			t.Errorf("%s: enabled %v, errors %v; want %v", value, p.Enabled, errs, want)
		}
	}
}

func TestInvalidAnnotationsAllowNoUpdate(t *testing.T) {
	tests := []struct{ value, window, want string }{
		{"true", "0 4 * * * for 2h", Follow + "]"},
		{"patch", "0 4 * * * for 2h", Follow + "]"},
		{"minor", "0 4 * * * for 2h", Follow + "]"},
		{"major", "0 4 * * * for 2h", Follow + "]"},
		{"", "0 4 * * * for 2h", Follow + "]"},
		{"digest", "", Window},
		{"digest", "0 4 * * *", Window},
		{"digest", "0 4 * * * for 1m", Window},
		{"digest", "0 4 * * * for 200h", Window},
		{"digest", "0 4 30 2 * for 2h", Window},
		{"digest", "@every 1h for 2h", Window},
		{"digest", "CRON_TZ=Nowhere 0 4 * * * for 2h", Window},
		{"digest", "CRON_TZ=UTC for 2h", Window},
	}
	for _, tt := range tests {
		p, errs := Of(annotated(tt.value, tt.window))
		if len(errs) != 1 || !strings.Contains(errs[0].Field, tt.want) || p.Enabled {
			t.Errorf("%q, %q: enabled %v, errors %v; want no update, and an error about %s", tt.value, tt.window, p.Enabled, errs, tt.want)
		}
	}
}

func TestWindow(t *testing.T) {
	p, errs := Of(annotated("digest", "CRON_TZ=Asia/Tokyo 0 23 * * 6 for 2h")) // 14:00 to 16:00 in UTC
	if errs != nil {
		t.Fatal(errs)
	}
	for text, want := range map[string]bool{
		"2026-01-03T13:59:59Z": false,
		"2026-01-03T14:00:00Z": true,
		"2026-01-03T15:59:59Z": true,
		"2026-01-03T16:00:00Z": false,
		"2026-01-04T14:30:00Z": false,
	} {
		at, err := time.Parse(time.RFC3339, text)
		if err != nil {
			t.Fatal(err)
		}
		if got := p.Open(at); got != want {
			t.Errorf("Open(%s) = %v, want %v", text, got, want)
		}
	}
	if !(Policy{}).Open(time.Now()) {
		t.Error("a policy without a window is closed")
	}
}
