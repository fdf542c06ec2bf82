package imagereport

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func TestWording(t *testing.T) {
	web := &wherryv1.Subject{Kind: "Deployment", Namespace: "a", Name: "web"}
	db := &wherryv1.Subject{Kind: "StatefulSet", Namespace: "a", Name: "db"}
	tests := []struct {
		update *wherryv1.ImageUpdate
		want   string
	}{
		{&wherryv1.ImageUpdate{Workload: web, Image: "app:1@sha256:0123456789abcdef", Digest: "d", Major: "2", AutoUpdate: "digest"},
			"app:1@sha256:0123456789ab|new digest, major 2|automatic (digest)"},
		{&wherryv1.ImageUpdate{Workload: web, Image: "app:1.0", Minor: "1.1", AutoUpdate: "digest", Held: "why"}, "app:1.0|minor 1.1|held"},
		{&wherryv1.ImageUpdate{Workload: db, Image: "db:1.0.0", Patch: "1.0.1", Manager: "Flux"}, "db:1.0.0|patch 1.0.1|through Flux"},
		{&wherryv1.ImageUpdate{Workload: db, Image: "x", Failure: "why"}, "x||by hand"},
	}
	var all []*wherryv1.ImageUpdate
	for _, tt := range tests {
		all = append(all, tt.update)
		if got := strings.Join([]string{Image(tt.update), Newer(tt.update), Handling(tt.update)}, "|"); got != tt.want {
			t.Errorf("%v: got %q, want %q", tt.update, got, tt.want)
		}
	}
	const want = "2 workloads with newer images, 1 workload with a held update, 1 workload not fully checked"
	if got := Summary(all); got != want || Summary(nil) != "" {
		t.Errorf("the summary is %q, and %q without updates; want %q and nothing", got, Summary(nil), want)
	}
}
