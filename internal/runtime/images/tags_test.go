package images

import (
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

func TestResolveTag(t *testing.T) {
	b := newBench(t)
	name := b.host + "/app:1"
	push := func(own, foreign string) string {
		build := func(user, arch string) *testimage.Image {
			return must(testimage.Build(testimage.Spec{Layers: []testimage.Layer{{{Name: "file"}}}, User: user, Arch: arch}))(t)
		}
		byArch := map[string]*testimage.Image{runtime.GOARCH: build(own, ""), "s390x": build(foreign, "s390x")}
		return must(b.reg.PushIndex("app:1", byArch))(t)
	}
	check := func(step, running string, want Tag, wantGets int) {
		t.Helper()
		gets := func() int {
			return len(slices.DeleteFunc(b.reg.Requests("/manifests/"), func(r string) bool { return !strings.HasPrefix(r, "GET") }))
		}
		before := gets()
		got, err := b.ResolveTag(t.Context(), name, running)
		if err != nil || got != want || gets()-before != wantGets {
			t.Errorf("%s: got %+v, %v after %d GET requests; want %+v after %d", step, got, err, gets()-before, want, wantGets)
		}
	}
	first := push("a", "a")
	running := must(b.Pull(t.Context(), name))(t).PinnedName(name)
	check("unchanged", running, Tag{Digest: first}, 0)
	second := push("a", "b")
	check("another platform has changed", running, Tag{Digest: second}, 1)
	third := push("b", "b")
	check("moved", running, Tag{Digest: third, Moved: true, Running: first}, 1)
	check("moved, on the next day", running, Tag{Digest: third, Moved: true, Running: first}, 0)
	check("nothing runs", "", Tag{Digest: third}, 0)
	check("a digest that the node lacks", b.host+"/app@"+second, Tag{Digest: third, Moved: true, Running: second}, 0)
	check("another repository", b.host+"/other@"+second, Tag{Digest: third, Moved: true}, 0)

	if tag, err := b.ResolveTag(t.Context(), name+"@"+first, ""); err != nil || tag.Digest != first {
		t.Errorf("by an old digest: got %+v, %v; want %s", tag, err, first)
	}
	_, err := b.ResolveTag(t.Context(), name+"@"+digestOf(nil), "")
	failsWith(t, err, apierr.ErrNotFound)

	b.reg.RequireLogin("me", "pass")
	_, err = b.ResolveTag(t.Context(), name, running)
	failsWith(t, err, apierr.ErrUnauthorized, "imagePullSecrets")
	if tag, err := b.ResolveTag(t.Context(), name, running, Auth{Username: "me", Password: "pass"}); err != nil || !tag.Moved {
		t.Errorf("with the login: got %+v, %v; want a moved tag", tag, err)
	}
}

func TestNoRegistryIsAskedAboutAnImportedImage(t *testing.T) {
	b := newBench(t)
	name := b.host + "/app:1"
	must(b.Import(t.Context(), archiveOf(t, name, must(testimage.Build(two()))(t))))(t)
	if _, err := b.ResolveTag(t.Context(), name, ""); !errors.Is(err, ErrLocal) || len(b.reg.Requests("/v2")) > 0 {
		t.Errorf("got %v after the requests %q, want ErrLocal and no request", err, b.reg.Requests("/v2"))
	}
}

func TestListTags(t *testing.T) {
	me := Auth{Username: "me", Password: "pass"}
	other := serve(t, false, func(http.ResponseWriter, *http.Request) {})
	tests := []struct {
		name          string
		answer        http.HandlerFunc
		wantTags      int
		wantTruncated bool
		wantErr       error
		wantWait      time.Duration
	}{
		{name: "pages, with a link to another host", wantTags: 3, answer: func(w http.ResponseWriter, r *http.Request) {
			if r.FormValue("last") == "2" {
				fmt.Fprint(w, `{"tags":["3"]}`)
				return
			}
			w.Header().Set("Link", "<"+other.URL+`/v2/app/tags/list?last=2&n=2>; rel="next"`)
			fmt.Fprint(w, `{"tags":["1","2"]}`)
		}},
		{name: "endless pages", wantTags: maxTagPages, wantTruncated: true, answer: func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Link", `<?last=1>; rel="next"`)
			fmt.Fprint(w, `{"tags":["1"]}`)
		}},
		{name: "too many tags", wantTags: maxTags, wantTruncated: true, answer: func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, `{"tags":[`+strings.Repeat(`"1",`, maxTags)+`"1"]}`)
		}},
		{name: "too large a page", wantErr: apierr.ErrInternal, answer: func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, `{"tags":["`+strings.Repeat("1", maxDocument)+`"]}`)
		}},
		{name: "rate limit", wantErr: apierr.ErrTooManyRequests, wantWait: time.Hour, answer: func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "3600")
			w.WriteHeader(http.StatusTooManyRequests)
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := newBench(t)
			mirror := serve(t, false, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNotFound) })
			registry := serve(t, false, func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Authorization") != me.basic() {
					w.Header().Set("WWW-Authenticate", `Basic realm="home"`)
					w.WriteHeader(http.StatusUnauthorized)
					return
				}
				tt.answer(w, r)
			})
			b.cfg.Registries = map[string]Registry{registry.host: {Mirrors: []string{mirror.URL}}, other.host: {}}
			tags := 0
			truncated, err := b.ListTags(t.Context(), registry.host+"/app", func(page []string) { tags += len(page) }, me)
			if tags != tt.wantTags || truncated != tt.wantTruncated || !errors.Is(err, tt.wantErr) || RetryAfter(err) != tt.wantWait {
				t.Errorf("got %d tags, truncated %v, error %v, wait %v; want %+v", tags, truncated, err, RetryAfter(err), tt)
			}
			if got := mirror.logins(); !slices.Equal(got, []string{""}) || len(other.logins()) > 0 {
				t.Errorf("the mirror got the logins %q, and the other host %q; want only a request without a login", got, other.logins())
			}
		})
	}
}

func TestImageRemembersItsFormerTag(t *testing.T) {
	b := newBench(t)
	load := func(user string) Image {
		spec := two()
		spec.User = user
		must(b.Import(t.Context(), archiveOf(t, "app:1", must(testimage.Build(spec))(t))))(t)
		img, _ := b.Lookup("app:1")
		return img
	}
	first := load("a")
	load("b")
	if img, _ := b.Lookup(first.ID); img.Called("app:1") || !img.HasHad("app:1") || img.HasHad("app:2") {
		t.Errorf("the first image has the tags %q and the former tags %q, want only the former tag app:1", img.RepoTags, img.FormerTags)
	}
}

func TestAttemptsShareTheLimitsOfAList(t *testing.T) {
	for tag, want := range map[string]int{"1": maxTags, strings.Repeat("1", 128): maxTagBytes / 128} {
		b := newBench(t)
		page := `{"tags":["` + tag + strings.Repeat(`","`+tag, 9999) + `"]}`
		registry := serve(t, false, func(w http.ResponseWriter, r *http.Request) {
			last := r.FormValue("last")
			if r.Header.Get("Authorization") == "" || len(last) == 10 { // each attempt fails after ten pages
				w.Header().Set("WWW-Authenticate", `Basic realm="home"`)
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			w.Header().Set("Link", `<?last=x`+last+`>; rel="next"`)
			fmt.Fprint(w, page)
		})
		b.cfg.Registries = map[string]Registry{registry.host: {}}
		var logins []Auth
		for i := range 5 {
			logins = append(logins, Auth{Username: "me", Password: fmt.Sprint(i)})
		}
		tags := 0
		truncated, err := b.ListTags(t.Context(), registry.host+"/app", func(page []string) { tags += len(page) }, logins...)
		if tags != want || !truncated || err != nil {
			t.Errorf("got %d tags, truncated %v, error %v; want %d", tags, truncated, err, want)
		}
	}
}
