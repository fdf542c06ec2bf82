package deploy

import (
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/base/filter"
)

func TestWhichPodsUpReplaces(t *testing.T) {
	t.Parallel()
	const file = `
services:
	db: {image: app, restart: always, environment: {V: one}}
	follower: {image: app, restart: always, depends_on: {db: {condition: service_started, restart: true}}}
	web: {image: app, restart: always, depends_on: [db]}`
	changed := strings.Replace(file, "V: one", "V: two", 1)
	for _, c := range []struct {
		name, file string
		options    UpOptions
		want       []string
	}{
		{"depends_on with restart", changed, UpOptions{}, []string{"db", "follower"}},
		{"--dry-run", changed, UpOptions{DryRun: true}, nil},
		{"--force-recreate", file, UpOptions{ForceRecreate: true}, []string{"db", "follower", "web"}},
		{"--force-recreate of one service", file, UpOptions{ForceRecreate: true, Services: []string{"web"}}, []string{"web"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newFixture(t)
			w.up(file, UpOptions{})
			before := w.paths("pods/")
			log := w.up(c.file, c.options)
			replaced := filter.Slice([]string{"db", "follower", "web"}, func(service string) bool {
				pods := w.paths("pods/shop/" + service)
				return len(pods) != 1 || !slices.Contains(before, pods[0])
			})
			if !slices.Equal(replaced, c.want) || len(w.paths("pods/")) != len(before) || c.want == nil && len(log) > 0 {
				t.Errorf("the pods of %q were replaced, want %q; the writes are %q", replaced, c.want, log)
			}
		})
	}
}

func TestTimeoutOnlyShortensTheGracePeriod(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		timeout *int64
		want    int64
	}{
		{"no timeout", nil, 30},
		{"shorter", new(int64(5)), 5},
		{"longer", new(int64(60)), 30},
		{"0 would remove the pod while it still writes", new(int64(0)), 1},
	} {
		w := newFixture(t)
		w.put("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
		w.put(`{apiVersion: v1, kind: Pod,
			metadata: {name: p, namespace: shop, deletionTimestamp: "2030-01-01T00:00:00Z", deletionGracePeriodSeconds: 30}}`)
		w.must(w.project().watcher.shorten(t.Context(), w.pod("pods/shop/p"), c.timeout))
		if got := *w.pod("pods/shop/p").DeletionGracePeriodSeconds; got != c.want {
			t.Errorf("%s: the pod has %d seconds, want %d", c.name, got, c.want)
		}
	}
}
