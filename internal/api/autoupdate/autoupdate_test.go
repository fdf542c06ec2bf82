package autoupdate

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/imagetag"
)

func annotated(largest, window string) *metav1.ObjectMeta {
	return &metav1.ObjectMeta{Annotations: map[string]string{Range: largest, Window: window}}
}

func TestRange(t *testing.T) {
	steps := map[string]imagetag.Step{
		"false": imagetag.None, "digest": imagetag.Digest, "patch": imagetag.Patch, "minor": imagetag.Minor, "major": imagetag.Major,
	}
	for value, want := range steps {
		if p, errs := Of(annotated(value, "@daily for 1h")); p.Largest != want || errs != nil {
			t.Errorf("%s: step %v, errors %v; want step %v", value, p.Largest, errs, want)
		}
	}
}

func TestInvalidAnnotationsAllowNoUpdate(t *testing.T) {
	tests := []struct{ largest, window, want string }{
		{"true", "0 4 * * * for 2h", Range + "]"},
		{"", "0 4 * * * for 2h", Range + "]"},
		{"patch", "", Window},
		{"patch", "0 4 * * *", Window},
		{"patch", "0 4 * * * for 1m", Window},
		{"patch", "0 4 * * * for 200h", Window},
		{"patch", "0 4 30 2 * for 2h", Window},
		{"patch", "@every 1h for 2h", Window},
		{"patch", "CRON_TZ=Nowhere 0 4 * * * for 2h", Window},
		{"patch", "CRON_TZ=UTC for 2h", Window},
	}
	for _, tt := range tests {
		p, errs := Of(annotated(tt.largest, tt.window))
		if len(errs) != 1 || !strings.Contains(errs[0].Field, tt.want) || p.Largest != imagetag.None {
			t.Errorf("%q, %q: step %v, errors %v; want no step, and an error about %s", tt.largest, tt.window, p.Largest, errs, tt.want)
		}
	}
}

func TestWindow(t *testing.T) {
	p, errs := Of(annotated("patch", "CRON_TZ=Asia/Tokyo 0 23 * * 6 for 2h")) // 14:00 to 16:00 in UTC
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
