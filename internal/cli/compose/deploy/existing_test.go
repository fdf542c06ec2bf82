package deploy

import (
	"slices"
	"strings"
	"testing"
)

func TestNoRecreate(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	o := UpOptions{NoRecreate: true}
	w.up(shop, UpOptions{Services: []string{"db"}})
	changed := strings.NewReplacer("V: one", "V: two", "data:/data", "other:/data", "{data: {}}", "{other: {}}").Replace(shop)
	w.must(w.project().Stop(t.Context(), nil, nil))
	log := w.up(changed, o)
	w.inSequence(log, "patch deployments/shop/db", "healthy db", "create jobs/shop/migrate", "create jobs/shop/web")
	if slices.Contains(log, "update deployments/shop/db") {
		t.Errorf("db was replaced: %q", log)
	}
	if log := w.up(changed, o); len(log) > 0 {
		t.Errorf("with all services running, up has written %q", log)
	}
	w.refused(w.tryUp(changed, UpOptions{}), "--empty") // the record still has the former volume
	w.refused(w.tryUp(strings.Replace(shop, "\tweb:", "\tside: {image: app, network_mode: 'service:db'}\n\tweb:", 1), o),
		"leave out --no-recreate")
}

func TestNoStart(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	o := UpOptions{NoStart: true}
	w.up(shop, o)
	w.has("pods")
	w.must(w.project().Start(t.Context(), nil))
	w.inSequence(w.takeLog(), "healthy db", "ended migrate", "patch jobs/shop/web")
	if log := w.up(shop, o); len(log) > 0 {
		t.Errorf("an unchanged up has written %q", log)
	}
	changed := strings.Replace(shop, "V: one", "V: two", 1)
	w.up(changed, o)
	if got, want := w.states(), []string{"shop-db-1 exited", "shop-migrate-1 exited", "shop-web-1 running"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	w.up(changed, UpOptions{})
	w.printed("shop-db-1  Started")
}

func TestRecreateDeps(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(shop, UpOptions{})
	w.up(shop, UpOptions{Services: []string{"web"}, RecreateDeps: true})
	w.printed("shop-db-1  Recreate", "shop-web-1  Running")
}
